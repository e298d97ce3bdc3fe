"""Check the objects and pod templates in cluster/kubernetes strictly, because an API server may drop a misspelt key."""

from pathlib import Path

import kubernetes_validate
import yaml

FOLDER = Path(__file__).parents[1] / "cluster" / "kubernetes"
OLDEST_VERSION = "1.30"


def main() -> None:
    """Raise an error that names the first invalid field."""
    objects = list(yaml.safe_load_all((FOLDER / "namespace.yaml").read_text()))
    job = yaml.safe_load((FOLDER / "rayjob.yaml").read_text())["spec"]
    cluster = job["rayClusterSpec"]
    groups = [cluster["headGroupSpec"], *cluster["workerGroupSpecs"]]
    templates = [job["submitterPodTemplate"], *(group["template"] for group in groups)]
    pods = [{"apiVersion": "v1", "kind": "Pod", **template} for template in templates]
    for one in objects + pods:
        kubernetes_validate.validate(one, OLDEST_VERSION, strict=True)


if __name__ == "__main__":
    main()
