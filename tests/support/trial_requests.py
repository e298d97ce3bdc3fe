"""Build the request of a Ray Tune trial without a searcher."""

from harness.launch.driver import TrialRequest
from harness.planning.gpus import Resources


def make_request(key: str, resources: Resources, updates: int = 0) -> TrialRequest:
    """Return the request for a run that is no part of a search, and may use any single node."""
    return TrialRequest(
        name="tiny",
        key=key,
        updates=updates,
        has_rivals=False,
        resources=resources,
        companions=[],
        avoided_nodes=[],
        one_node=True,
    )
