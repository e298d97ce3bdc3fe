"""Check compiled code before runs, with a CPU in place of a GPU, and execute the runs that read the verdict."""

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import pytest
import torch
from torch import Tensor, nn
from torch.fx import GraphModule

from harness.config.expansion.expand import expand_table
from harness.core import devices
from harness.core.errors import ConfigError
from harness.core.paths import PACKAGE_FOLDER
from harness.data.augmentation import augment
from harness.evaluation.linear.spec import LinearSpec
from harness.execution import compile_check
from harness.execution.compile_check import check_compilation, decide_compilation
from harness.execution.compiled_runs import describe_compiled_code, group_by_compiled_code
from harness.execution.context import RunContext
from harness.execution.run import execute_run
from harness.models.resnet import Stem
from harness.specs.base import Spec
from harness.specs.encoders import ImportedEncoderSpec
from harness.specs.pretraining import PretrainSpec
from harness.specs.run_key import run_key
from harness.tracking import code_version
from harness.tracking.records import COMPILE_CHECKS_FOLDER, RunsFolder, write_spec
from harness.training import compilation
from harness.training.state import TrainingState
from tests.support.compilers import compile_correctly, negate_outputs, refuse_to_compile, use_compiler
from tests.support.gpu import GPU
from tests.support.messages import raises_naming
from tests.support.ranks import run_on_two_ranks
from tests.support.runs.custom_methods import example_spec
from tests.support.runs.small_pretrainings import BYOL, MECHANISMS, mechanism_spec, pretrain_spec, supervised_spec
from tests.support.tiers import soak_except

pytestmark = pytest.mark.slow
Tiny = tuple[PretrainSpec, LinearSpec]


@pytest.fixture(autouse=True)
def _a_cpu_with_a_compiler(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compile_check, "can_compile_kernels", lambda _device: True)
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", (Stem,))  # tracing all blocks would take 15 s
    monkeypatch.setattr(compilation, "COMPARED_UPDATES", 1)


def check(key: str, run_context: RunContext, backend: Callable[..., Any] = compile_correctly) -> str | None:
    with use_compiler(backend):
        return check_compilation(key, run_context)


def list_verdicts(runs: RunsFolder) -> list[Path]:
    return list((runs.path.parent / COMPILE_CHECKS_FOLDER).glob("*"))


def write_evaluation(runs: RunsFolder, table: str, kind: str, **settings: Any) -> str:
    """Write the specs of a table's first evaluation of this kind and of its encoder, and return the former's key."""
    for cell_seed in expand_table(table, "laptop", seeds=1).cell_seeds:
        for spec in (*cell_seed.candidates, cell_seed.evaluation):
            if spec.kind == kind:
                write_spec(runs, cell_seed.encoder)
                return write_spec(runs, replace(spec, **settings))
    raise AssertionError(f"Table {table} has no {kind}")


@pytest.mark.usefixtures("few_images")
def test_runs_compile_after_a_check_and_compare_nothing(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = [write_spec(runs, spec) for spec in tiny_specs]
    assert [check(key, run_context) for key in keys] == [None, None]
    monkeypatch.setattr(compile_check, "_compare", None)
    for key in keys:
        assert check(key, run_context) is None
        backend = Mock(side_effect=compile_correctly)
        with use_compiler(backend.__call__):
            record = execute_run(key, run_context)
        assert backend.called
        assert (record.state, record.environment["compiled"], record.notes) == ("done", True, ())


@pytest.mark.usefixtures("few_images")
def test_wrong_numbers_are_reported_by_every_check_and_run(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny
) -> None:
    key = write_spec(runs, tiny_specs[0])
    note = check(key, run_context, negate_outputs)
    (verdict,) = list_verdicts(runs)
    assert str(verdict) in note
    assert check(key, run_context) == note
    with use_compiler(refuse_to_compile):
        record = execute_run(key, run_context)
    assert (record.state, record.environment["compiled"], record.notes) == ("done", False, (note,))


@pytest.mark.parametrize(
    ("table", "kind"),
    soak_except(
        [("5b", "linear"), ("2a", "finetune"), ("4a", "segmentation"), ("4b", "depth")],
        ("5b", "linear"),
        ("2a", "finetune"),
    ),
)
def test_evaluations_are_checked_before_their_encoder_is_trained(
    table: str, kind: str, runs: RunsFolder, run_context: RunContext
) -> None:
    key = write_evaluation(runs, table, kind)
    assert check(key, run_context, negate_outputs) is not None
    shutil.rmtree(list_verdicts(runs)[0].parent)
    assert check(key, run_context) is None


@pytest.mark.parametrize("kind", ["pretrain", "linear", "finetune"])
@pytest.mark.gpu
def test_the_check_keeps_its_tensors_on_the_device(kind: str, runs: RunsFolder, run_context: RunContext) -> None:
    torch.compiler.reset()
    if kind == "pretrain":
        key = write_spec(runs, pretrain_spec(BYOL))
    else:
        key = write_evaluation(runs, "5b" if kind == "linear" else "2a", kind)
    assert check_compilation(key, replace(run_context, device=str(GPU))) is None
    assert len(list_verdicts(runs)) == 1


def test_a_frozen_encoder_that_skips_its_norms_is_found(
    runs: RunsFolder, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compilation, "compile_blocks", lambda encoder: setattr(encoder, "bn1", nn.Identity()))
    assert check(write_evaluation(runs, "5b", "linear"), run_context) is not None


@pytest.mark.parametrize("precision", ["bfloat16", "float16"])
@pytest.mark.parametrize("sign", [1, -1])
def test_one_wrong_bias_is_found_in_fine_tuning(
    precision: str, sign: int, runs: RunsFolder, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    def compile_wrongly(state: TrainingState) -> None:
        state.method.encoder.bn1.bias.register_hook(lambda gradient: sign * gradient)

    monkeypatch.setattr(compilation, "compile_networks", compile_wrongly)
    note = check(write_evaluation(runs, "2a", "finetune", precision=precision), run_context)
    assert (note is None) == (sign == 1)


@pytest.mark.parametrize("name", soak_except(MECHANISMS, "least squares", "raft"))
def test_no_loss_or_learning_rate_spoils_the_verdict(
    name: str, runs: RunsFolder, run_context: RunContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", ())
    monkeypatch.setattr(compilation, "COMPARED_UPDATES", 2)
    spec = mechanism_spec(name, precision="bfloat16")
    spec = replace(spec, optimizer=replace(spec.optimizer, base_lr=1e12))
    assert check(write_spec(runs, spec), run_context) is None


@pytest.mark.parametrize(
    "build",
    [supervised_spec, pytest.param(lambda: example_spec("dino"), marks=pytest.mark.soak)],
    ids=["supervised", "dino"],
)
def test_other_pretraining_runs_pass_only_with_a_correct_compiler(
    build: Callable[[], PretrainSpec], runs: RunsFolder, run_context: RunContext
) -> None:
    key = write_spec(runs, build())
    assert check(key, run_context, negate_outputs) is not None
    shutil.rmtree(list_verdicts(runs)[0].parent)
    assert check(key, run_context) is None


@pytest.mark.usefixtures("few_images")
def test_a_failing_compiler_is_an_error_and_no_verdict(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny
) -> None:
    key = write_spec(runs, tiny_specs[0])
    with pytest.raises(ConfigError, match="HARNESS_COMPILE=0"):
        check(key, replace(run_context, compiled_hours={key: 25.0}), refuse_to_compile)
    assert list_verdicts(runs) == []
    with use_compiler(refuse_to_compile), pytest.raises(ConfigError, match="HARNESS_COMPILE=0"):
        execute_run(key, replace(run_context, compiles=True))
    assert execute_run(key, replace(run_context, compiles=False)).state == "done"


@pytest.mark.parametrize("failure", [torch.OutOfMemoryError("full"), None], ids=["memory", "no number"])
def test_a_check_that_cannot_be_completed_is_an_error_and_no_verdict(
    failure: Exception | None,
    runs: RunsFolder,
    run_context: RunContext,
    tiny_specs: Tiny,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", ())
    noise = [torch.full((16, 3, 16, 16), torch.nan)] * 2
    monkeypatch.setattr(compile_check, "_draw_noise", Mock(side_effect=failure, return_value=noise))
    key = write_spec(runs, tiny_specs[0])
    with pytest.raises(ConfigError, match="HARNESS_COMPILE=0"):
        check(key, replace(run_context, compiled_hours={key: 25.0}))
    assert list_verdicts(runs) == []


@pytest.mark.parametrize(
    "mistake",
    [
        pytest.param(None, id="correct"),
        pytest.param(lambda x: x + 1 / 255, id="one level too bright"),
        pytest.param(lambda x: x.index_fill(0, torch.tensor([5]), torch.nan), id="one image is NaN"),
    ],
)
def test_wrongly_compiled_colours_are_found(
    mistake: Callable[[Tensor], Tensor] | None,
    runs: RunsFolder,
    run_context: RunContext,
    tiny_specs: Tiny,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def compile_wrongly(graph: GraphModule, _inputs: list[Tensor]) -> Callable[..., Any]:
        return lambda *inputs: tuple(map(mistake, graph.forward(*inputs)))

    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", ())
    monkeypatch.setattr(augment, "can_compile_kernels", lambda _device: True)
    keys = [write_spec(runs, spec) for spec in tiny_specs]  # a linear probe can have colour jitter too
    with use_compiler(compile_wrongly if mistake else compile_correctly):
        notes = [check_compilation(key, run_context) for key in keys]
    assert [note is None for note in notes] == [mistake is None] * 2


def test_the_torchvision_colours_get_their_own_check(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    def compile_wrongly(x: Tensor, params: dict[str, Tensor], torchvision: bool) -> Tensor:
        is_wrong = torchvision and torch._dynamo.eval_frame._stance.stance != "force_eager"
        return augment.jitter_and_grayscale(x, params, torchvision) * (0.9 if is_wrong else 1)

    monkeypatch.setattr(compilation, "COMPILED_BLOCKS", ())
    monkeypatch.setattr(augment, "can_compile_kernels", lambda _device: True)
    monkeypatch.setattr(augment, "_compile_colours", lambda: compile_wrongly)
    usual = tiny_specs[0]
    other = replace(usual, data=replace(usual.data, augmentation_style="torchvision"))
    assert check(write_spec(runs, usual), run_context) is None
    assert check(write_spec(runs, other), run_context) is not None


@pytest.mark.usefixtures("few_images")
def test_colours_are_not_compiled_without_a_good_verdict(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.execution.run.is_accelerator", lambda _device: True)
    monkeypatch.setattr(augment, "can_compile_kernels", lambda _device: True)
    monkeypatch.setattr(augment, "_numba_make_views", lambda: None)
    # the run sets torch's stance, which would discard the backend of `use_compiler`
    compiled = torch.compile(augment.jitter_and_grayscale, backend=refuse_to_compile)
    monkeypatch.setattr(augment, "_compile_colours", lambda: compiled)
    with use_compiler(refuse_to_compile):
        assert execute_run(write_spec(runs, tiny_specs[0]), run_context).state == "done"


@pytest.mark.parametrize("file", ["models/resnet.py", "data/augmentation/augment.py", "execution/compile_check.py"])
def test_a_verdict_is_not_trusted_after_the_code_has_changed(
    file: str,
    runs: RunsFolder,
    run_context: RunContext,
    tiny_specs: Tiny,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    monkeypatch.setattr(compile_check, "_compare", lambda *_: {"loss": 0.0})
    monkeypatch.setattr(compile_check, "_compare_colours", lambda *_: 0.0)
    assert check(write_spec(runs, tiny_specs[0]), run_context) is None

    def compiles_after_adding(line: str, name: str) -> bool:
        package = shutil.copytree(PACKAGE_FOLDER, tmp_path / name, ignore=shutil.ignore_patterns("__pycache__"))
        (package / file).write_text((package / file).read_text() + line)
        monkeypatch.setattr(code_version, "PACKAGE_FOLDER", package)
        compiles, _ = decide_compilation(tiny_specs[0], run_context)
        return compiles

    assert compiles_after_adding("# a comment\n", "commented")
    assert not compiles_after_adding("SCALE = 2\n", "changed")


def test_colours_that_cannot_be_compiled_are_an_error(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(augment, "can_compile_kernels", lambda _device: True)
    monkeypatch.setattr(augment, "_numba_make_views", lambda: None)
    with use_compiler(refuse_to_compile), pytest.raises(ConfigError, match="HARNESS_COMPILE=0"):
        execute_run(write_spec(runs, tiny_specs[0]), run_context)


def test_a_smoke_test_stores_the_verdict_for_the_real_runs(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny
) -> None:
    real = replace(tiny_specs[0], seed=7, schedule=replace(tiny_specs[0].schedule, batch_size=256, bn_batch_size=128))
    compiles, note = decide_compilation(real, run_context)
    assert not compiles
    assert note is not None
    key = write_spec(runs.smoke_tests, tiny_specs[0].for_smoke_test())
    check(key, replace(run_context, runs=str(runs.smoke_tests.path), smoke_test=True))
    assert decide_compilation(real, run_context) == (True, None)
    with patch.object(compile_check, "device_name", return_value="another GPU"):
        assert not decide_compilation(real, run_context)[0]
    with patch.object(torch, "__version__", "3.0"):
        assert not decide_compilation(real, run_context)[0]


@pytest.mark.parametrize("switch", [True, False])
def test_the_switch_replaces_the_check(switch: bool, run_context: RunContext, tiny_specs: Tiny) -> None:
    run_context = replace(run_context, compiles=switch)
    assert decide_compilation(tiny_specs[0], run_context) == (switch, None)


def test_a_gpu_without_a_c_compiler_is_named_and_not_checked(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", "")
    monkeypatch.delenv("CC", raising=False)
    monkeypatch.setattr(devices, "compiler_warning", devices.compiler_warning.__wrapped__)
    monkeypatch.setattr(compile_check, "compiler_warning", devices.compiler_warning)
    monkeypatch.setattr(compile_check, "can_compile_kernels", devices.can_compile_kernels)
    run_context = replace(run_context, device="cuda:0")
    note = check(write_spec(runs, tiny_specs[0]), run_context)
    assert devices.COMPILER_REMEDY in note
    assert decide_compilation(tiny_specs[0], run_context) == (False, note)
    assert list_verdicts(runs) == []

    # the check may have passed on another node
    with raises_naming(ConfigError, devices.COMPILER_REMEDY, "HARNESS_COMPILE=0"):
        decide_compilation(tiny_specs[0], replace(run_context, compiled_hours={"one": 15.0, "other": 15.0}))


def test_wrong_numbers_refuse_a_configuration_only_if_its_runs_are_long(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compile_check, "_compare", lambda *_: {"gradient": 2.0})
    monkeypatch.setattr(compile_check, "_compare_colours", lambda *_: 0.0)
    key = write_spec(runs, tiny_specs[0])
    other = write_spec(runs, tiny_specs[1])
    run_context = replace(run_context, compiled_hours={key: 20.0, other: 25.0})
    with raises_naming(ConfigError, "gradient", "HARNESS_COMPILE=0"):
        check_compilation(other, run_context)
    assert "gradient" in check_compilation(key, run_context)
    assert not decide_compilation(tiny_specs[0], run_context)[0]


def test_short_work_runs_eagerly_after_an_exception_in_its_check(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compile_check, "_compare", Mock(side_effect=RuntimeError("no such kernel")))
    short, long = (write_spec(runs, spec) for spec in tiny_specs)
    run_context = replace(run_context, compiled_hours={short: 5.0, long: 1000.0})
    assert "no such kernel" in check_compilation(short, run_context)
    assert not decide_compilation(tiny_specs[0], run_context)[0]
    with raises_naming(ConfigError, "no such kernel"):
        check_compilation(long, run_context)


def test_long_work_does_not_run_slowly_on_a_type_of_gpu_that_was_not_checked(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny
) -> None:
    key = write_spec(runs, tiny_specs[0])
    is_compiled, note = decide_compilation(tiny_specs[0], replace(run_context, compiled_hours={key: 20.0}))
    assert not is_compiled
    assert "HARNESS_COMPILE=1" in note
    with raises_naming(ConfigError, "HARNESS_COMPILE=1", "HARNESS_COMPILE=0"):
        decide_compilation(tiny_specs[0], replace(run_context, compiled_hours={key: 30.0}))


def _decide_without_compiler_on_rank_1(rank: int, run_context: RunContext) -> tuple[bool, str | None]:
    with patch.multiple(
        compile_check,
        can_compile_kernels=lambda _device: rank == 0,
        compiler_warning=lambda _device: "no gcc" if rank == 1 else None,
        _read_verdict=lambda *_: None,
    ):
        return decide_compilation(pretrain_spec(BYOL), run_context)


def test_no_rank_compiles_if_one_cannot(run_context: RunContext) -> None:
    assert (
        run_on_two_ranks(_decide_without_compiler_on_rank_1, run_context)
        == [(False, "not compiled (slower): no gcc")] * 2
    )


@pytest.mark.soak
def test_a_process_compiles_for_any_number_of_runs(
    runs: RunsFolder, run_context: RunContext, tiny_specs: Tiny, monkeypatch: pytest.MonkeyPatch
) -> None:
    execute_run(write_spec(runs, tiny_specs[0]), run_context)
    monkeypatch.setattr(compilation, "RECOMPILE_LIMIT", 3)  # for the batches of training, validation and test
    backend = Mock(side_effect=compile_correctly)
    counts = []
    with use_compiler(backend.__call__), torch._dynamo.config.patch(recompile_limit=3, accumulated_recompile_limit=24):
        for seed, batch in enumerate((128, 64, 64)):
            execute_run(
                write_spec(runs, replace(tiny_specs[1], seed=seed, batch_size=batch)),
                replace(run_context, compiles=True),
            )
            counts.append(backend.call_count)
    assert counts[0] < counts[1] == counts[2]


def test_runs_share_a_check_only_if_they_compile_the_same_operations(tiny_specs: Tiny) -> None:
    byol, linear = tiny_specs
    same = [
        replace(byol, seed=1),
        replace(byol, objective=replace(byol.objective, tau_base=0.5, beta=1.0, temperature=0.1)),
        replace(byol, model=replace(byol.model, projector=(48, 24), width=2)),
        replace(linear, epochs=3),
    ]
    other = [
        replace(byol, precision="bfloat16"),
        replace(byol, data=replace(byol.data, image_size=24)),
        replace(byol, model=replace(byol.model, norm="group")),
        replace(byol, model=replace(byol.model, encoder="resnet18")),
        replace(byol, model=replace(byol.model, projector_norm=False)),
        replace(byol, model=replace(byol.model, head_bias=True)),
        replace(byol, objective=replace(byol.objective, target="online")),
    ]
    specs: dict[str, Spec] = {run_key(spec): spec for spec in (byol, linear, *same, *other)}
    groups = [[byol, *same[:3]], [linear, same[3]], *([spec] for spec in other)]
    assert group_by_compiled_code(specs, specs) == [list(map(run_key, group)) for group in groups]


@pytest.mark.parametrize("conventions", [{"mean": (0.5, 0.5, 0.5), "std": (1.0, 1.0, 1.0)}, {"inputs": "unit"}])
def test_weights_with_another_normalisation_do_not_share_compiled_code(
    conventions: dict[str, Any], tiny_specs: Tiny
) -> None:
    """A stem that torch has compiled without the hook for the normalisation would silently skip that hook."""
    byol, linear = tiny_specs
    usual = ImportedEncoderSpec(kind="imported", encoder="resnet_tiny", width=1, padding="torch", tensors_sha256="0")
    descriptions = []
    for weights in (usual, replace(usual, **conventions)):
        continued = replace(byol, model=replace(byol.model, weights=weights))
        descriptions.append(describe_compiled_code(linear, continued))
    assert descriptions[0] != descriptions[1]


def test_fine_tuning_does_not_share_the_check_of_a_segmentation_with_the_same_images() -> None:
    specs = expand_table("2a", "laptop", seeds=1).runs() | expand_table("4a", "laptop", seeds=1).runs()
    by_kind = {spec.kind: spec for spec in specs.values()}
    tuning = by_kind["finetune"]
    segmentation = replace(by_kind["segmentation"], subject=tuning.subject, crop=tuning.data.image_size)
    runs = {run_key(spec): spec for spec in (tuning, segmentation)}
    assert group_by_compiled_code(runs, specs | runs) == [[key] for key in runs]
