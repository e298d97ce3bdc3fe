"""Test the Kubernetes manifests: valid objects, pods without privileges, and PostgreSQL that only MLflow can reach."""

from __future__ import annotations

import copy
import json
import re
from pathlib import Path
from typing import Any

import jsonschema
import kubernetes_validate
import pytest

from harness.cli import main
from tests.support.cluster_files import (
    KUBERNETES_FOLDER,
    find_manifest,
    pod_templates,
    read_manifests,
    read_yaml_documents,
)

OLDEST, NEWEST = "1.30", "1.37"  # the oldest and the newest supported version of Kubernetes
TEMPLATES = pod_templates()


def _validate(document: dict[str, Any]) -> None:
    for version in (OLDEST, NEWEST):
        assert kubernetes_validate.validate(document, version, strict=True) == version


def _kuberay() -> jsonschema.Draft202012Validator:
    (schema,) = read_yaml_documents(Path(__file__).with_name("kuberay.yaml"))
    jsonschema.Draft202012Validator.check_schema(schema)
    return jsonschema.Draft202012Validator(schema)


def test_the_manifests_are_valid() -> None:
    """Check the manifests strictly, so that a key that an API server would silently drop is an error."""
    ours = [each for each in read_manifests() if not each["apiVersion"].startswith("ray.io/")]
    assert len(ours) >= 14
    for document in ours:
        _validate(document)
    broken = copy.deepcopy(find_manifest("StatefulSet", "postgresql"))
    broken["spec"]["template"]["spec"]["containers"][0]["volumeMount"] = []
    with pytest.raises(kubernetes_validate.ValidationError):
        _validate(broken)


def test_the_ray_objects_are_valid() -> None:
    """Check the Ray objects against the part of KubeRay's API that we use."""
    rays = [each for each in read_manifests() if each["apiVersion"].startswith("ray.io/")]
    assert {each["kind"] for each in rays} == {"RayCluster", "RayJob"}
    for document in rays:
        assert [error.message for error in _kuberay().iter_errors(document)] == []


@pytest.mark.variants
@pytest.mark.parametrize(
    ("path", "key", "value"),
    [
        (("spec",), "backofflimit", 3),
        (("spec",), "backoffLimit", "3"),
        (("spec", "rayClusterSpec"), "rayversion", "2.60.0"),
        (("spec", "rayClusterSpec", "headGroupSpec", "rayStartParams"), "num-cpus", 0),
        (("spec", "rayClusterSpec", "headGroupSpec", "rayStartParams"), "num_cpus", "0"),
        (("spec", "rayClusterSpec", "workerGroupSpecs", 0), "minreplicas", 1),
        (("metadata",), "name", "Table5b"),
    ],
)
def test_mistakes_in_ray_objects_are_found(path: tuple[str | int, ...], key: str, value: object) -> None:
    """Check that the schema finds mistakes that the KubeRay operator would ignore or refuse."""
    document = copy.deepcopy(find_manifest("RayJob", "table5b"))
    place: Any = document
    for step in path:
        place = place[step]
    place[key] = value
    assert list(_kuberay().iter_errors(document)) != []


@pytest.mark.parametrize("name", TEMPLATES)
def test_every_pod_template_is_valid_and_restricted(name: str) -> None:
    """Check that each pod template is valid and meets the `restricted` pod security standard."""
    spec = TEMPLATES[name]["spec"]
    _validate({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pod"}, "spec": spec})
    person = spec["securityContext"]
    assert person["runAsNonRoot"] is True
    assert person["runAsUser"] > 0
    assert person["seccompProfile"] == {"type": "RuntimeDefault"}
    assert spec["automountServiceAccountToken"] is False, "no pod needs access to the Kubernetes API"
    volumes = {volume["name"] for volume in spec.get("volumes", [])}
    assert not any("hostPath" in volume for volume in spec.get("volumes", []))
    for container in spec["containers"]:
        assert container["securityContext"]["allowPrivilegeEscalation"] is False
        assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
        assert container["resources"]["limits"].keys() >= {"cpu", "memory"}
        assert not container["image"].endswith(":latest")
        assert ":" in container["image"]
        # the volume `database` of a StatefulSet is defined in volumeClaimTemplates
        claimed = {"database"} if name.startswith("StatefulSet") else set()
        assert {mount["name"] for mount in container.get("volumeMounts", [])} <= volumes | claimed


def test_referenced_objects_exist() -> None:
    """Check that referenced volume claims, ConfigMaps and Services exist, and that no manifest contains a secret."""
    claims = {each["metadata"]["name"] for each in read_manifests() if each["kind"] == "PersistentVolumeClaim"}
    maps = {each["metadata"]["name"] for each in read_manifests() if each["kind"] == "ConfigMap"}
    services = {each["metadata"]["name"] for each in read_manifests() if each["kind"] == "Service"}
    for template in TEMPLATES.values():
        for volume in template["spec"].get("volumes", []):
            assert volume.get("persistentVolumeClaim", {"claimName": "home"})["claimName"] in claims
            assert volume.get("configMap", {"name": "site"})["name"] in maps
        for container in template["spec"]["containers"]:
            assert {
                source["configMapRef"]["name"] for source in container.get("envFrom", []) if "configMapRef" in source
            } <= maps
            for variable in container.get("env", []):
                if re.search(r"PASSWORD|SECRET|KEY|TOKEN", variable["name"]):
                    assert "secretKeyRef" in variable["valueFrom"], variable["name"]
                if variable["name"] == "PGHOST":
                    assert variable["value"] in services
    assert not any(each["kind"] == "Secret" for each in read_manifests())
    assert find_manifest("StatefulSet", "postgresql")["spec"]["serviceName"] in services


def test_all_objects_are_in_one_namespace() -> None:
    """Check that all objects are in one namespace, which enforces the `restricted` pod security standard."""
    (namespace,) = (each for each in read_manifests() if each["kind"] == "Namespace")
    assert namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] == "restricted"
    others = {each["metadata"]["namespace"] for each in read_manifests() if each["kind"] != "Namespace"}
    assert others == {namespace["metadata"]["name"]}


def test_kustomization() -> None:
    """Check that kustomization.yaml lists every manifest except those that start a job or a Ray cluster."""
    (kustomization,) = read_yaml_documents(KUBERNETES_FOLDER / "kustomization.yaml")
    files = {path.name for path in KUBERNETES_FOLDER.glob("*.yaml")} - {"kustomization.yaml"}
    assert set(kustomization["resources"]) == files - {"raycluster.yaml", "rayjob.yaml", "prepare.yaml"}


def test_only_mlflow_can_reach_postgresql() -> None:
    """Check that pods accept no connections by default, and that PostgreSQL accepts connections only from MLflow."""
    closed = find_manifest("NetworkPolicy", "nobody")["spec"]
    assert closed == {"podSelector": {}, "policyTypes": ["Ingress"]}
    selected = {each["metadata"]["name"]: each for each in read_manifests() if each["kind"] == "NetworkPolicy"}
    spec = selected["postgresql"]["spec"]
    assert spec["podSelector"] == {"matchLabels": TEMPLATES["StatefulSet/postgresql/template"]["metadata"]["labels"]}
    assert spec["ingress"] == [
        {
            "from": [{"podSelector": {"matchLabels": TEMPLATES["Deployment/mlflow/template"]["metadata"]["labels"]}}],
            "ports": [{"port": 5432}],
        }
    ]
    assert "Egress" in spec["policyTypes"]
    assert "egress" not in spec
    for name, template in TEMPLATES.items():
        matching = [
            policy["metadata"]["name"]
            for policy in selected.values()
            if policy["spec"]["podSelector"].get("matchLabels") == template["metadata"]["labels"]
        ]
        assert len(matching) == 1, f"{name} needs one network policy, but has {matching}"


@pytest.mark.slow
@pytest.mark.usefixtures("own_checkout")
def test_the_volumes_are_large_enough_for_all_tables(capsys: pytest.CaptureFixture[str]) -> None:
    """Check the volumes against the plan of all tables at the paper's scale, on the GPUs that the manifests request."""
    (cluster,) = (each for each in read_manifests() if each["kind"] == "RayCluster")
    (group,) = cluster["spec"]["workerGroupSpecs"]
    gpus = group["replicas"] * int(group["template"]["spec"]["containers"][0]["resources"]["limits"]["nvidia.com/gpu"])
    assert main(["plan", "--profile", "imagenet", "--gpus", str(gpus), "--json"]) == 0
    plan = json.loads(capsys.readouterr().out)
    needs = {"home": plan["disk"]["peak_bytes"], "data": sum(each["disk_bytes"] for each in plan["photographs"])}
    for name, needed in needs.items():
        size = find_manifest("PersistentVolumeClaim", name)["spec"]["resources"]["requests"]["storage"]
        assert 0 < needed <= int(size[:-2]) * {"Gi": 2**30, "Ti": 2**40}[size[-2:]], name
