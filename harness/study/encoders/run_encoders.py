"""Find the weights that the address of one of our runs names: its final encoder, or a snapshot."""

from dataclasses import replace

from harness.core.errors import ConfigError
from harness.core.files import shared_path_exists
from harness.core.text import join_words, print_notice
from harness.specs.base import ENCODER_FILE, EncoderSpec, find_encoder_key
from harness.specs.pretraining import PretrainSpec
from harness.study.encoders.addresses import resolve_run_key, suggest_missing_run
from harness.study.encoders.references import ALL_SNAPSHOTS, RunAddress
from harness.tracking.inputs import InputCheck
from harness.tracking.records import FINISHED_STATES, RunsFolder, read_spec, snapshot_file
from harness.tracking.snapshots import Snapshot, list_snapshots, suggest_training_again


def find_run_encoder(address: RunAddress, profile: str, store: RunsFolder) -> tuple[str, Snapshot | None]:
    """Return the key of an address's encoder, and the snapshot if it names one. The weights must exist."""
    if snapshot := find_snapshot(address, profile, store):
        return snapshot.key, snapshot
    key = find_encoder_run(address, profile, store)
    is_untrained = store.has_spec(key) and read_spec(store, key, EncoderSpec).initial_seed is not None
    if is_untrained or shared_path_exists(store.encoder_file(key)):  # an untrained encoder is built from its seed
        return key, None
    record = store.read(key)
    if record is not None and record.state == "diverged":
        raise ConfigError(f"{address} has no encoder, because its pretraining run {key} diverged")
    problem = f"{address} has no encoder yet with the {profile} profile"
    raise ConfigError(problem, suggest_missing_run(address, profile))


def find_encoder_run(address: RunAddress, profile: str, store: RunsFolder) -> str:
    """Return the run key of an address. The key of an evaluation is replaced by that of the evaluated encoder."""
    key = resolve_run_key(address, profile, store)
    if not store.has_spec(key):
        return key
    return find_encoder_key(read_spec(store, key)) or key


def find_snapshot(address: RunAddress, profile: str, store: RunsFolder) -> Snapshot | None:
    """Return the snapshot of an address such as `table5b:byol@100`; None if the address has no epoch."""
    if address.epoch is None:
        return None
    run = address.without_epoch()
    snapshots = _list_snapshots(run, profile, store)
    if address.epoch == ALL_SNAPSHOTS or address.epoch not in snapshots:
        raise ConfigError(f"{address}: name one epoch", f"{run} has snapshots at epochs {join_words(snapshots)}")
    return snapshots[address.epoch]


def expand_snapshots(address: RunAddress, profile: str, store: RunsFolder) -> list[RunAddress]:
    """Return the addresses that `RUN@all` stands for: of each snapshot, and of the final encoder if it exists."""
    epochs = _list_snapshots(address.without_epoch(), profile, store)
    return [replace(address, epoch=epoch) for epoch in epochs]


def _list_snapshots(run: RunAddress, profile: str, store: RunsFolder) -> dict[int, Snapshot]:
    """Return the snapshots of a run by epoch, with the final encoder last; raise ConfigError if it has no snapshots."""
    key = find_encoder_run(run, profile, store)
    if not store.has_spec(key):
        raise ConfigError(f"{run} was not trained with the {profile} profile", "run it with --snapshot-every N")
    spec = read_spec(store, key, EncoderSpec)
    if not isinstance(spec, PretrainSpec):
        raise ConfigError(f"{run} has no snapshots, because it is not a pretraining run", "leave out the @")
    attempt = store.attempt_folder(key)
    files = {epoch: snapshot_file(attempt, epoch) for epoch in list_snapshots(attempt)}
    if not files:
        record = store.read(key)
        if record is not None and record.state in FINISHED_STATES:
            raise ConfigError(f"{run} has finished without snapshots", suggest_training_again(key))
        raise ConfigError(f"{run} has no snapshots yet", "snapshots are only saved with --snapshot-every N")
    if shared_path_exists(attempt / ENCODER_FILE):
        files[spec.schedule.epochs] = attempt / ENCODER_FILE
    return {epoch: Snapshot(key, epoch, file) for epoch, file in files.items()}


def identify_training(key: str, store: RunsFolder) -> str:
    """Return a text that changes when a run is repeated, but not when it is resumed: the time of its start."""
    record = store.read(key)
    return str(record.started_unix_s) if record else ""


def warn_if_outdated(key: str, store: RunsFolder) -> None:
    """Warn if the user takes the weights of an outdated or retired run, which the tables exclude."""
    record = store.read(key)
    if record is None:
        return
    if record.state == "retired":
        print_notice(f"{key} is retired ({record.error}); `harness run` repeats it")
    elif InputCheck(store.read, store.datasets).is_outdated(record):
        print_notice(f"{key} is outdated because its inputs have changed; `harness run` repeats it")
