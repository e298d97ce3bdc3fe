"""Test that the lock file, container images, compose file, Kubernetes manifests and harness agree with each other."""

from __future__ import annotations

import re
from typing import Any

import pytest

from harness.core.driver_shutdown import GRACE_SECONDS
from harness.core.version import VERSION
from tests.support import CHECKOUT
from tests.support.cluster_files import (
    DOCKER_FOLDER,
    dockerfile_stages,
    find_manifest,
    locked_version,
    pod_templates,
    read_yaml_documents,
)

TEMPLATES = pod_templates()
SITE: dict[str, str] = find_manifest("ConfigMap", "site")["data"]
RAY_CLUSTERS: list[dict[str, Any]] = [
    find_manifest("RayCluster", "byol")["spec"],
    find_manifest("RayJob", "table5b")["spec"]["rayClusterSpec"],
]


def _container(name: str) -> dict[str, Any]:
    container: dict[str, Any] = TEMPLATES[name]["spec"]["containers"][0]
    return container


def _images() -> set[str]:
    """Return the container images that the Kubernetes manifests and the compose file use."""
    (compose,) = read_yaml_documents(DOCKER_FOLDER / "compose.yaml")
    used = {container["image"] for each in TEMPLATES.values() for container in each["spec"]["containers"]}
    return used | {service["image"] for service in compose["services"].values()}


def test_raycluster_and_rayjob_describe_the_same_cluster() -> None:
    """Check that the manifests of RayCluster and RayJob contain the same description of the cluster."""
    assert RAY_CLUSTERS[0] == RAY_CLUSTERS[1]


def test_the_manifests_name_the_locked_version_of_ray() -> None:
    """Check that the manifests name the locked version of Ray, since nodes of different versions cannot communicate."""
    assert RAY_CLUSTERS[0]["rayVersion"] == locked_version("ray")


def test_images_have_the_version_of_the_project() -> None:
    """Check that our container images have the project's version as tag, and that only one PostgreSQL image is used."""
    ours = {image for image in _images() if image.startswith("registry.example/")}
    names = {f"byol-harness:{VERSION}-cpu", f"byol-harness:{VERSION}-cuda", f"byol-mlflow:{VERSION}"}
    assert ours == {f"registry.example/{name}" for name in names}
    assert len(_images() - ours) == 1


def test_only_pods_with_gpus_use_the_cuda_image() -> None:
    """Check that only pods that request GPUs use the CUDA image.

    NVIDIA's runtime may show all GPUs of a node to every pod; the CPU image hides them.
    """
    for name, template in TEMPLATES.items():
        for container in template["spec"]["containers"]:
            if "byol-harness" in container["image"]:
                wants = "nvidia.com/gpu" in container["resources"]["limits"]
                assert container["image"].endswith("-cuda" if wants else "-cpu"), name


def test_compose_and_kubernetes_start_the_same_server() -> None:
    """Check that compose and Kubernetes start MLflow's server with the same arguments, port and accounts database."""
    (compose,) = read_yaml_documents(DOCKER_FOLDER / "compose.yaml")
    mlflow = _container("Deployment/mlflow/template")
    assert mlflow["args"] == compose["services"]["mlflow"]["command"]
    port = mlflow["ports"][0]["containerPort"]
    assert f"--port={port}" in mlflow["args"]
    assert find_manifest("Service", "mlflow")["spec"]["ports"][0]["port"] == port
    assert SITE["MLFLOW_TRACKING_URI"] == f"http://mlflow:{port}"
    assert find_manifest("NetworkPolicy", "mlflow")["spec"]["ingress"][0]["ports"] == [{"port": port}]
    environment = {variable["name"]: variable.get("value", "") for variable in mlflow["env"]}
    assert f"mlflow:{port}" in environment["MLFLOW_SERVER_ALLOWED_HOSTS"].split(","), (
        "the server must accept the host name that the harness uses"
    )
    assert environment.keys() == compose["services"]["mlflow"]["environment"].keys()
    (script,) = find_manifest("ConfigMap", "accounts-database")["data"].values()
    assert script == compose["configs"]["accounts_database"]["content"]
    database = script.removeprefix("CREATE DATABASE ").removesuffix(";")
    assert f"database_uri = postgresql+psycopg2:///{database}\n" in (DOCKER_FOLDER / "accounts.ini").read_text()


def test_the_user_id_of_the_image() -> None:
    """Check that pods run as the user of their image, and that the user's group may write to their volumes."""
    (user,) = (rest for word, rest in dockerfile_stages()["runtime"] if word == "USER")
    for template in TEMPLATES.values():
        if any("registry.example" in container["image"] for container in template["spec"]["containers"]):
            person = template["spec"]["securityContext"]
            assert f"{person['runAsUser']}:{person['runAsGroup']}" == user
            assert person.get("fsGroup", person["runAsGroup"]) == person["runAsGroup"]


def test_the_harness_reads_the_settings_of_the_site() -> None:
    """Check that the harness reads each HARNESS_ variable in site.yaml, and that each folder named there is mounted."""
    code = "".join(path.read_text() for path in (CHECKOUT / "harness").rglob("*.py"))
    for name in SITE:
        assert not name.startswith("HARNESS_") or f'"{name}"' in code, f"nothing reads {name}"
    for part in ("head", "gpu"):
        mounts = {mount["mountPath"] for mount in _container(f"RayJob/table5b/{part}")["volumeMounts"]}
        assert {SITE["HARNESS_HOME"], SITE["HARNESS_DATA"], "/dev/shm"} <= mounts
    assert SITE["HARNESS_SCRATCH"] in mounts, "the scratch folder must be mounted where runs are executed"
    image = dict(re.findall(r"(\w+)=(\S+)", dict(dockerfile_stages()["runtime"])["ENV"]))
    assert (image["HARNESS_HOME"], image["HARNESS_DATA"]) == (SITE["HARNESS_HOME"], SITE["HARNESS_DATA"])
    built = f"{image['HARNESS_ROOT']}/tables/built"
    kept = [mount for mount in _container("RayJob/table5b/head")["volumeMounts"] if mount["mountPath"] == built]
    assert [mount["name"] for mount in kept] == ["home"], "the tables must be kept when the pod is deleted"


def test_a_run_fits_on_a_worker_pod() -> None:
    """Check that a worker pod has HARNESS_WORKERS GPUs, which share all its cores, and the head pod no GPU."""
    limits = _container("RayJob/table5b/gpu")["resources"]["limits"]
    gpus = int(limits["nvidia.com/gpu"])
    assert gpus >= int(SITE["HARNESS_WORKERS"])
    assert int(limits["cpu"]) >= gpus
    assert "HARNESS_THREADS" not in SITE, "a fixed number leaves GPUs idle in a pod with fewer cores"
    head = RAY_CLUSTERS[0]["headGroupSpec"]
    assert (head["rayStartParams"]["num-cpus"], head["rayStartParams"]["num-gpus"]) == ("0", "0")
    assert "nvidia.com/gpu" not in _container("RayJob/table5b/head")["resources"]["limits"]
    for volume in TEMPLATES["RayJob/table5b/gpu"]["spec"]["volumes"]:
        if volume["name"] == "shm":
            assert volume["emptyDir"]["medium"] == "Memory"


@pytest.mark.parametrize("part", ["head", "gpu"])
def test_a_pod_has_enough_time_to_save(part: str) -> None:
    """Check that runs can be saved before their pod is killed: harness timeout < Ray's job timeout < grace period."""
    grace = TEMPLATES[f"RayJob/table5b/{part}"]["spec"]["terminationGracePeriodSeconds"]
    job = int(SITE["RAY_JOB_STOP_WAIT_TIME_S"])
    assert GRACE_SECONDS < job < grace
    command = _container("RayJob/table5b/gpu")["lifecycle"]["preStop"]["exec"]["command"]
    slept_s = int(command[-1].rpartition(" ")[-1])
    assert GRACE_SECONDS < slept_s < grace, "the worker must live until the sweep has saved its runs"


def test_the_head_stops_its_jobs() -> None:
    """Check that the program that stops Ray jobs is in the head pod's image and connects to the dashboard's port."""
    _, program, address = _container("RayJob/table5b/head")["lifecycle"]["preStop"]["exec"]["command"]
    copied = {rest for word, rest in dockerfile_stages()["build"] if word == "COPY"}
    inside = program.removeprefix("/opt/harness/")
    assert f"{inside} {inside}" in copied
    assert (CHECKOUT / inside).exists()
    ports = {port["name"]: port["containerPort"] for port in _container("RayJob/table5b/head")["ports"]}
    assert address == f"http://127.0.0.1:{ports['dashboard']}"


def test_a_failed_job_is_retried() -> None:
    """Check that a failed job is retried on a new Ray cluster, and that its entry point is a harness command."""
    job = find_manifest("RayJob", "table5b")["spec"]
    assert job["backoffLimit"] > 0
    assert job["shutdownAfterJobFinishes"] is True
    assert job["entrypoint"].startswith("harness run ")
