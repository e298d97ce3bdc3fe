"""Configure and run Ray Tune's Tuner: what a trial executes, and which resources Tune reserves for it."""

from pathlib import Path
from pickle import UnpicklingError
from typing import Any

from ray import tune

from harness.launch.driver import TrialRequest, TrialSetup, register_process
from harness.launch.native_output import redirect_output, restore_output
from harness.launch.ray_cluster import NODE_LABEL, avoid_nodes, find_own_node
from harness.launch.ray_tune.results import list_callbacks, name_experiment, read_request, replay_run
from harness.launch.ray_tune.searcher import InOrder, PlanSearcher
from harness.planning.plan import Plan


def fit_tuner(searcher: PlanSearcher, setup: TrialSetup, plan: Plan, storage: Path) -> None:
    """Run all trials, and leave Tune's results in a new folder in `storage`."""

    def run_or_replay(config: dict[str, Any]) -> None:
        if request := read_request(config):
            _run_trial(request, setup)
        else:
            replay_run(config["run"]["key"], config["run"]["updates"], setup.context.runs_folder)

    own_node = find_own_node()
    tuner = tune.Tuner(
        tune.with_resources(run_or_replay, lambda config: request_resources(read_request(config), own_node)),
        tune_config=tune.TuneConfig(
            search_alg=searcher,
            scheduler=InOrder(),
            num_samples=-1,  # the searcher says when there are no more runs
            reuse_actors=True,  # a new process needs many seconds to import torch and to compile the loader
            trial_name_creator=lambda trial: trial.config["run"]["name"],
            trial_dirname_creator=lambda trial: f"{trial.config['run']['name']}_{trial.trial_id}",
        ),
        run_config=tune.RunConfig(
            name=name_experiment(plan),
            storage_path=str(storage),
            callbacks=list_callbacks(plan),
            verbose=0,
        ),
    )
    try:
        tuner.fit()
    except EOFError, UnpicklingError:  # at the end, Tune reads back the errors of trials, which a full disk cuts off
        if not searcher.has_finished:
            raise


def _run_trial(request: TrialRequest, setup: TrialSetup) -> None:
    trial_id = tune.get_context().get_trial_id()
    with restore_output():
        if request.resources.workers == 1:
            redirect_output(setup.context.runs_folder.run_folder(request.key), trial_id, rank=0)
            register_process(setup, trial_id, rank=0)
        else:  # this process does not wait for resources either: Ray Train gives up after a minute
            register_process(setup, trial_id, rank=None)
        from harness.launch.ray_tune.trial import run_trial  # noqa: PLC0415  # imports torch, which the driver does not need

        run_trial(request, setup, trial_id)


def request_resources(request: TrialRequest | None, own_node: str) -> tune.PlacementGroupFactory:
    """Return what Tune reserves for a trial.

    Ray Train reserves its own workers. A multi-worker trial stays on the driver's node, as Ray's guide advises, so
    that Ray Train's controller survives the loss of any other node. So does a replay, which has no request.
    """
    if request and request.resources.workers == 1:
        bundle = {"CPU": request.resources.cpus, "GPU": request.resources.gpu}
        selector = avoid_nodes(request.avoided_nodes)
    else:
        bundle = {"memory": 2**20}
        selector = {NODE_LABEL: own_node}
    return tune.PlacementGroupFactory([bundle], bundle_label_selector=[selector] if selector else None)
