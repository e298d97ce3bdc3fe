"""Read from an MLflow server without the user's credentials.

MlflowClient sends the password, token or certificate in MLFLOW_TRACKING_* and ~/.mlflow/credentials to any server, and
has no option against that.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from mlflow.entities import Experiment, Metric, Run, ViewType
from mlflow.environment_variables import MLFLOW_TRACKING_INSECURE_TLS, MLFLOW_TRACKING_SERVER_CERT_PATH
from mlflow.exceptions import MlflowException
from mlflow.store.entities import PagedList
from mlflow.store.tracking.rest_store import RestStore
from mlflow.utils.rest_utils import MlflowHostCreds, http_request, verify_rest_response

ARTIFACTS_ENDPOINT = "/api/2.0/mlflow-artifacts/artifacts"
EXPERIMENTS_PER_PAGE = 1000
POINTS_PER_PAGE = 25_000


class AnonymousClient:
    """The reading methods of MlflowClient. The server gets only the user and password that `uri` itself contains."""

    def __init__(self, uri: str) -> None:
        self._host = MlflowHostCreds(
            uri,
            ignore_tls_verification=MLFLOW_TRACKING_INSECURE_TLS.get(),
            server_cert_path=MLFLOW_TRACKING_SERVER_CERT_PATH.get(),
        )
        self._store = RestStore(lambda: self._host)

    def search_experiments(self, order_by: list[str], page_token: str | None) -> PagedList[Experiment]:
        with _refuse_invalid_answer():
            return self._store.search_experiments(
                max_results=EXPERIMENTS_PER_PAGE, order_by=order_by, page_token=page_token
            )

    def search_runs(
        self, experiment_ids: list[str], condition: str, max_results: int, page_token: str | None
    ) -> PagedList[Run]:
        with _refuse_invalid_answer():
            return self._store.search_runs(
                experiment_ids, condition, ViewType.ACTIVE_ONLY, max_results, page_token=page_token
            )

    def get_metric_history(self, run_id: str, name: str) -> list[Metric]:
        points: list[Metric] = []
        token = None
        while True:
            with _refuse_invalid_answer():
                page = self._store.get_metric_history(run_id, name, POINTS_PER_PAGE, token)
            points += page
            token = page.token
            if not token:
                return points

    def read_artifact(self, path: str) -> bytes:
        """Return the content of the artifact `mlflow-artifacts:PATH`."""
        response = http_request(self._host, ARTIFACTS_ENDPOINT + path, "GET")
        if not response.ok:
            verify_rest_response(response, ARTIFACTS_ENDPOINT + path)
        return bytes(response.content)


@contextmanager
def _refuse_invalid_answer() -> Iterator[None]:
    try:
        yield
    except MlflowException:
        raise
    except Exception as error:  # protobuf and each of MLflow's entities raise their own types of errors
        raise MlflowException(f"its answer is invalid ({error})") from error
