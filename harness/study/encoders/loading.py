"""Load an encoder or a whole method as a torch module, for `harness.load_encoder` and `harness.load_method`."""

from harness.core.errors import ConfigError
from harness.core.files import shared_path_exists
from harness.execution.encoders import load_plain_encoder, load_plain_method
from harness.methods.base import Method
from harness.models.encoder import Encoder
from harness.planning.site import read_site
from harness.specs.pretraining import PretrainSpec
from harness.study.encoders.addresses import suggest_missing_run
from harness.study.encoders.import_cache import resolve_encoder
from harness.study.encoders.references import EncoderReference, RunAddress
from harness.study.encoders.run_encoders import find_encoder_run, find_run_encoder, warn_if_outdated
from harness.tracking.records import STATE_FILE, read_spec


def load_named_encoder(reference: EncoderReference, profile: str) -> Encoder:
    """Load the encoder that a reference names. Another project's encoder is imported first."""
    store = read_site().store
    if isinstance(reference, RunAddress):
        key, snapshot = find_run_encoder(reference, profile, store)
    else:
        key = resolve_encoder(reference, profile).key
        snapshot = None
    warn_if_outdated(key, store)
    return load_plain_encoder(store, key, snapshot.file if snapshot else None)


def load_named_method(address: EncoderReference, profile: str) -> Method:
    """Load all networks of a finished pretraining run."""
    if not isinstance(address, RunAddress):
        raise ConfigError(f"{address} is not a cell or a run key", "`harness.load_encoder` loads other encoders")
    if address.epoch is not None:
        raise ConfigError(f"{address} is a snapshot, which has only the encoder", "`harness.load_encoder` loads it")
    store = read_site().store
    key = find_encoder_run(address, profile, store)
    if store.has_spec(key) and not isinstance(read_spec(store, key), PretrainSpec):
        raise ConfigError(f"{address} was not pretrained here", "`harness.load_encoder` loads its encoder")
    record = store.read(key)
    if record is not None and record.state == "diverged":
        raise ConfigError(f"{address} has no trained method, because its pretraining diverged")
    if record is None or record.state != "done":
        raise ConfigError(f"{address} has no trained method yet", suggest_missing_run(address, profile))
    if not shared_path_exists(store.attempt_folder(key) / STATE_FILE):
        raise ConfigError(
            f"{address} has only its encoder: the final training state was deleted",
            f"to train it again, run `harness clean --retire {key} --reason 'no state'` and repeat the sweep",
        )
    warn_if_outdated(key, store)
    return load_plain_method(store, key)
