"""Read the Kubernetes manifests, the Dockerfile and the lock file for tests."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import yaml

from tests.support import CHECKOUT

DOCKER_FOLDER = CHECKOUT / "cluster" / "docker"
KUBERNETES_FOLDER = CHECKOUT / "cluster" / "kubernetes"


def read_yaml_documents(path: Path) -> list[dict[str, Any]]:
    """Return the documents of a YAML file."""
    return list(yaml.safe_load_all(path.read_text()))


def read_manifests() -> list[dict[str, Any]]:
    """Return all Kubernetes objects, including Ray's."""
    paths = sorted(KUBERNETES_FOLDER.glob("*.yaml"))
    return [document for path in paths if path.name != "kustomization.yaml" for document in read_yaml_documents(path)]


def find_manifest(kind: str, name: str) -> dict[str, Any]:
    """Return the Kubernetes object with the given kind and name."""
    (found,) = (each for each in read_manifests() if (each["kind"], each["metadata"]["name"]) == (kind, name))
    return found


def pod_templates() -> dict[str, dict[str, Any]]:
    """Return all pod templates by object and part: template, submitterPodTemplate, head, or a worker group."""
    found = {}
    for each in read_manifests():
        name = f"{each['kind']}/{each['metadata']['name']}"
        spec = each.get("spec", {})
        for part in ("template", "submitterPodTemplate"):
            if part in spec:
                found[f"{name}/{part}"] = spec[part]
        if each["apiVersion"].startswith("ray.io/"):
            cluster = spec.get("rayClusterSpec", spec)
            found[f"{name}/head"] = cluster["headGroupSpec"]["template"]
            found |= {f"{name}/{group['groupName']}": group["template"] for group in cluster["workerGroupSpecs"]}
    return found


def locked_version(name: str) -> str:
    """Return the version of a package in requirements.lock."""
    found = re.search(rf"^{re.escape(name)}==(\S+)", (CHECKOUT / "requirements.lock").read_text(), re.MULTILINE)
    assert found, f"{name} is not locked"
    return found[1]


def dockerfile_stages() -> dict[str, list[tuple[str, str]]]:
    """Return the stages of the Dockerfile by name; each stage is a list of instructions that begins with FROM."""
    text = re.sub(
        r"\\\n", " ", re.sub(r"^\s*#.*\n", "", (DOCKER_FOLDER / "Dockerfile").read_text(), flags=re.MULTILINE)
    )
    found: dict[str, list[tuple[str, str]]] = {}
    current: list[tuple[str, str]] = []
    for line in filter(None, map(str.strip, text.splitlines())):
        word, _, rest = line.partition(" ")
        if word == "FROM":
            base, name = rest.split(" AS ")
            current = found[name] = [("FROM", base)]
        else:
            current.append((word, re.sub(r"\s+", " ", rest)))
    return found
