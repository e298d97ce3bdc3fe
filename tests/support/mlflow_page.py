"""Look at MLflow with its own client, as the saved view of an experiment does."""

import json

from mlflow import MlflowClient
from mlflow.entities import Run


def list_shown_runs(client: MlflowClient, experiment_id: str) -> list[Run]:
    """Return the runs that pass the filter of the saved view, in the order of their names."""
    view = client.get_experiment(experiment_id).tags.get("mlflow.sharedViewState.harness", "{}")
    condition = json.loads(view).get("searchFilter", "")
    return list(client.search_runs([experiment_id], condition, max_results=50_000, order_by=["attributes.run_name"]))
