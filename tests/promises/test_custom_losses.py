"""A custom loss is never dead, incomparable, or trained with labels in silence."""

from pathlib import Path

import pandas as pd
import pytest
import torch

from harness.cli import main
from harness.data.readers.digits import read_digits
from harness.specs.metric_names import shown_name
from harness.specs.metrics import PRETRAINING_METRICS
from tests.support.messages import mentions
from tests.support.public_commands import SHORT, read_scores, read_table, read_weights, run_here, write_jpeg_digits
from tests.support.runs.custom_methods import write_documented_method, write_module_method

pytestmark = [pytest.mark.usefixtures("project"), pytest.mark.slow]
Capture = pytest.CaptureFixture[str]
LOSS = """import torch
from harness.methods import method, regression_loss

@method(predictor=True, target="ema"{})
def mine(batch, lam: float = 1.0):
    (p1, p2), (t1, t2) = batch.predictions, batch.targets
    byol = regression_loss(p1, t2) + regression_loss(p2, t1)
    return {}
"""
SPEEDS = ("pretrain.stalled_ms", "pretrain.images_per_s")
WITH_LABELS = LOSS.format(", labels=True", "byol + lam * regression_loss(p1, t2[batch.labels.argsort()])")


def test_a_term_without_a_gradient_is_refused_before_any_run(capsys: Capture) -> None:
    Path("mine.py").write_text(LOSS.format("", "{'byol': byol, 'spread': lam * t1.std()}"))
    assert main(["sweep", "mine.py", "--grid", "lam=0,10", *SHORT, "--debug"]) == 2
    assert mentions(capsys.readouterr().err, "mine.py", "spread")
    assert not list(Path("home").glob("runs/*"))


def test_a_weight_that_trains_nothing_is_named_but_trained(capsys: Capture) -> None:
    Path("mine.py").write_text(LOSS.format("", "byol + lam * t1.std()"))
    for name, seeds in (("dead", "2"), ("later", "3")):  # the second command finds the stored verdict
        run_here("mine.py", *SHORT, "--seeds", seeds, "--name", name)
        assert "".join(capsys.readouterr()).count("`lam`") == 1
        assert read_scores(name)
        notes = Path("home", "experiments", name, "supporting", f"{name}.notes.md").read_text()
        assert notes.replace("\\", "").count("`lam`") == 1


def test_byol_with_a_term_of_weight_0_equals_byol_in_every_column() -> None:
    write_documented_method("README.md", "my_loss.py", Path())
    metrics = [shown_name(metric.name) for metric in PRETRAINING_METRICS if metric.name not in SPEEDS]
    Path("both.yaml").write_text(f"recipe: byol_r50_300ep\nmethods: [my_loss.py, byol]\nmetrics: {metrics}\n")
    run_here("both.yaml", *SHORT, "--set", "weight=0", "--name", "both")
    table = read_table("both")
    mine, byol = (table[table["cell"] == cell].set_index("metric")["ours"].to_dict() for cell in ("my_loss", "byol"))
    assert mine == byol
    assert mine.keys() >= {"pretrain.effective_rank", "pretrain.align", "pretrain.online_top1"}
    assert read_weights("both:my_loss") == read_weights("both:byol")


def test_the_columns_of_missing_projections_stay_empty() -> None:
    write_module_method(Path())
    run_here("mine.py", "byol", "--set", "epochs=1", "--evaluate", "none", "--name", "both")
    shown = read_table("both").groupby("cell")["metric"].apply(set)
    assert shown["mine"] == {"pretrain.loss"}
    assert shown["byol"] == {"pretrain.loss", "pretrain.effective_rank", "pretrain.output_std"}


def test_a_loss_gets_only_labels_of_the_training_split(monkeypatch: pytest.MonkeyPatch) -> None:
    """Count the classes of one epoch, which is a single batch."""
    digits = read_digits()
    expected = torch.as_tensor(digits.labels[digits.splits["train"]]).bincount()
    seen = []
    monkeypatch.setattr(torch, "seen_labels", seen, raising=False)
    Path("mine.py").write_text(
        WITH_LABELS.replace("    return", "    torch.seen_labels.append(batch.labels)\n    return")
    )
    run_here("mine.py", *SHORT, "--set", f"batch_size={expected.sum()}", "--name", "mine")
    assert torch.equal(seen[-1].bincount(), expected)


def test_every_table_names_the_row_with_labels() -> None:
    Path("mine.py").write_text(WITH_LABELS)
    run_here("mine.py", "byol", *SHORT, "--grid", "lr=0.1,0.2", "--name", "both")
    run_here("--encoder", "both:mine", "--evaluate", "knn_imagenet", "--name", "later")
    files = [*Path("home/experiments").glob("*/*.md"), *Path("home/experiments").glob("*/*.tex")]
    assert {file.name for file in files} >= {"both.md", "both.best.md", "both.best.tex", "both.figure.tex", "later.md"}
    for file in files:
        (line,) = (line for line in file.read_text().splitlines() if "with labels" in line)
        assert mentions(line, "mine")
        assert not mentions(line, "BYOL")
    winners = pd.read_csv("home/experiments/both/both.best.csv")
    assert winners.query("pretrained_with_labels")["cell"].tolist() == ["mine"]
    run_here("byol", *SHORT, "--set", "model.weights=both:mine", "--name", "continued")
    assert "with labels: BYOL" in Path("home/experiments/continued/continued.md").read_text()


def test_a_table_of_the_paper_leaves_the_split_to_a_row_with_labels() -> None:
    Path("mine.py").write_text(WITH_LABELS)
    run_here("1a", "--method", "mine.py", "--cell", "custom*", "--seeds", "1", "--set", "epochs=1", "--name", "paper")
    assert "with labels: mine" in Path("home/experiments/paper/paper.tex").read_text()


def test_a_figure_of_the_paper_names_the_line_with_labels() -> None:
    Path("mine.py").write_text(WITH_LABELS)
    run_here("16", "--method", "mine.py", "--cell", "custom*", "--seeds", "1", "--set", "epochs=1", "--name", "paper")
    assert "with labels: mine" in Path("home/experiments/paper/figure3a-paper.tex").read_text()


@pytest.mark.parametrize(
    ("options", "named"), [("--set data.split=train+valid", "data.split"), ("--data photos", "labels=True")]
)
def test_labels_of_other_splits_and_missing_labels_are_refused(options: str, named: str, capsys: Capture) -> None:
    write_jpeg_digits(Path("digits"), most_per_split=100)
    Path("photos").mkdir()
    for image in Path("digits").rglob("*.jpg"):
        image.rename(f"photos/{image.name}")
    Path("mine.py").write_text(WITH_LABELS)
    assert main(["run", "mine.py", *options.split(), "--evaluate", "none", "--debug"]) == 2
    assert mentions(capsys.readouterr().err, named)


@pytest.mark.parametrize(("dataset", "is_refused"), [("imagenette", True), ("imagenet100", False)])
def test_imagenets_labels_are_refused_if_they_cover_the_test_images(
    dataset: str, is_refused: bool, capsys: Capture
) -> None:
    Path("mine.py").write_text(WITH_LABELS)
    code = main(["sweep", "mine.py", "--profile", "imagenet", "--evaluate-on", dataset, "--dry-run"])
    assert (code == 2, mentions(capsys.readouterr().err, "labels=True")) == (is_refused, is_refused)
