"""Test compose.yaml: valid syntax, no secrets in the file, and no port open to the network by default."""

from __future__ import annotations

import json
import re
from importlib.resources import files
from typing import Any

import jsonschema
import pytest

from tests.support import CHECKOUT
from tests.support.cluster_files import DOCKER_FOLDER, read_yaml_documents

SECRETS = {"POSTGRES_PASSWORD", "MLFLOW_ADMIN_PASSWORD", "MLFLOW_SECRET_KEY"}
REQUIRED = re.compile(r"\$\{(\w+):\?[^}]+\}")


@pytest.fixture(scope="module")
def compose() -> dict[str, Any]:
    (document,) = read_yaml_documents(DOCKER_FOLDER / "compose.yaml")
    return document


def test_the_file_is_valid(compose: dict[str, Any]) -> None:
    """Check the file against the schema of the Compose specification, which also finds misspelt keys."""
    schema = json.loads((files("check_jsonschema.builtin_schemas.vendor") / "compose-spec.json").read_text())
    validator = jsonschema.validators.validator_for(schema)(schema)
    assert list(validator.iter_errors(compose)) == []
    compose["services"]["mlflow"]["volume"] = []
    assert list(validator.iter_errors(compose)) != []
    del compose["services"]["mlflow"]["volume"]


def test_all_secrets_come_from_variables(compose: dict[str, Any]) -> None:
    """Check that all passwords and keys come from required variables, without which compose does not start."""
    asked = set()
    for service in compose["services"].values():
        for name, value in service["environment"].items():
            if re.search(r"PASSWORD|SECRET|TOKEN|KEY", name):
                required = REQUIRED.fullmatch(value)
                assert required, f"{name} is stored in the file"
                asked.add(required[1])
    assert asked == SECRETS
    command = " ".join(compose["services"]["mlflow"]["command"])
    assert not SECRETS & set(re.findall(r"\w+", command)), "every process can read a command line"
    assert not re.search(r"://[^/ ]*@", command + (DOCKER_FOLDER / "accounts.ini").read_text()), (
        "an address contains a password"
    )


def test_no_port_is_open_to_the_network(compose: dict[str, Any]) -> None:
    """Check that PostgreSQL has only an internal network, and that MLflow listens on loopback by default."""
    database, mlflow = compose["services"]["postgresql"], compose["services"]["mlflow"]
    assert "ports" not in database
    assert database["networks"] == ["database"]
    assert compose["networks"]["database"] == {"internal": True}
    (port,) = mlflow["ports"]
    assert port.startswith("${MLFLOW_BIND:-127.0.0.1}:")
    inside = port.rpartition(":")[2]
    assert f"--port={inside}" in mlflow["command"]


def test_services_restart_and_report_their_health(compose: dict[str, Any]) -> None:
    """Check that services restart, report their health, and use fixed image tags.

    With the tag `latest`, a restart could bring another version of MLflow, with another database schema.
    """
    for service in compose["services"].values():
        assert service["restart"] == "unless-stopped"
        name, _, tag = service["image"].rpartition(":")
        assert name
        assert tag != "latest"
        assert service["volumes"]
    assert "healthcheck" in compose["services"]["postgresql"]
    assert "HEALTHCHECK" in (DOCKER_FOLDER / "Dockerfile").read_text(), "the image of MLflow has its own health check"
    assert compose["services"]["mlflow"]["depends_on"]["postgresql"] == {"condition": "service_healthy"}
    used = {volume.partition(":")[0] for service in compose["services"].values() for volume in service["volumes"]}
    assert used == set(compose["volumes"])


def test_compose_builds_our_image(compose: dict[str, Any]) -> None:
    """Check that compose builds our image from the folder that the Dockerfile expects."""
    build = compose["services"]["mlflow"]["build"]
    assert (DOCKER_FOLDER / build["context"]).resolve() == CHECKOUT
    assert (CHECKOUT / build["dockerfile"]).resolve() == DOCKER_FOLDER / "Dockerfile"
    assert f" AS {build['target']}\n" in (DOCKER_FOLDER / "Dockerfile").read_text()
