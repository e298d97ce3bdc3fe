"""The figures of the papers: the cells that each needs, and the function that draws it.

Plans read this file for the cells, so it imports neither matplotlib nor pandas.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import TYPE_CHECKING

from harness.reporting.figures.colours import EXAMPLE_COLOURS, GREY, choose_colour
from harness.specs.metrics import REPRESENTATION_UNIFORMITY

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from harness.reporting.figures.plotter import Plotter

COLUMN_WIDTH_IN = 3.35
PAGE_WIDTH_IN = 6.9
PANEL_HEIGHT_IN = 2.2
BYOL_PAPER = "Grill et al. 2020 (arXiv 2006.07733v3)"
RAFT_PAPER = "Shi et al. 2020 (arXiv 2011.10944)"
TOP1 = "linear_imagenet.top1"
TIMES = "\N{MULTIPLICATION SIGN}"
# for series that are not methods
BLUE = choose_colour("BYOL")
YELLOW = EXAMPLE_COLOURS["Barlow Twins"]
PINK = EXAMPLE_COLOURS["DINO"]
BLACK = "#000000"


@dataclass(frozen=True, kw_only=True)
class PaperFigure:
    """A figure of the papers.

    Attributes:
        figure: its id, such as `3a`.
        dataset: the dataset of the published points; the caption does not name it, because ours may differ.
        cell_ids: the cells that it shows, by the id of their table.
        size: the width and height of its panels together, in inches.
        takes_rows: whether it has a line for each method or encoder that a user adds to its only table.
        experiments: for each of its tables, the id of the experiment that is drawn; `--set` changes this id.

    """

    figure: str
    caption: str
    dataset: str = "ImageNet"
    source: str
    draw: Callable[[Figure, Plotter], None]
    cell_ids: Mapping[str, Sequence[str]]
    size: tuple[float, float] = (COLUMN_WIDTH_IN, PANEL_HEIGHT_IN)
    notes: tuple[str, ...] = ()
    takes_rows: bool = False
    experiments: Mapping[str, str] = field(default_factory=dict)

    def table_ids(self) -> list[str]:
        """Return the ids of the experiments that are drawn."""
        return [self.experiments.get(table_id, table_id) for table_id in self.cell_ids]


def set_log_axis(axes: Axes, title: str, labels: Mapping[int, str]) -> None:
    """Make the x axis logarithmic, with these ticks and no others."""
    axes.set(xscale="log", xlabel=title)
    axes.set_xticks(list(labels), labels.values())
    axes.minorticks_off()


# Figures 1 and 6. The parameter counts, in millions, are from Tables 1b and 9.
PARAMETERS = {
    "50x1": 24,
    "101x1": 43,
    "152x1": 58,
    "200x1": 63,
    "50x2": 94,
    "101x2": 170,
    "50x3": 211,
    "152x2": 232,
    "200x2": 250,
    "50x4": 375,
    "101x3": 382,
    "152x3": 522,
}
PARAMETER_TICKS = {millions: f"{millions}M" for millions in (25, 50, 100, 200, 400)}
WIDTHS = ("50x1", "50x2", "50x4")
OTHER_METHODS = {
    "InfoMin": (24, "1a", "infomin"),
    "MoCo v2": (24, "1a", "moco_v2"),
    "CPC v2": (305, "1b", "cpc_v2_161"),
    "MoCo": (375, "1b", "moco_50x4"),
    "CMC": (94, "1b", "cmc_50x2"),
}


def list_networks(row: str, networks: Iterable[str]) -> dict[int, str]:
    """Return the cells of Table 9 by their millions of parameters."""
    return {PARAMETERS[network]: f"{row}_{network}" for network in networks}


def draw_state_of_the_art(figure: Figure, plot: Plotter) -> None:
    axes = figure.subplots()
    axes.set(ylabel="Top-1 (%)", xlim=(11, 700), ymargin=0.1)
    is_replaced = plot.read_setting("9", "byol_50x1", "model.encoder") != "resnet50"
    set_log_axis(axes, "Number of parameters in the paper" if is_replaced else "Number of parameters", PARAMETER_TICKS)
    plot.points(axes, "BYOL", "9", TOP1, list_networks("byol", WIDTHS))
    plot.points(axes, "BYOL", "9", TOP1, list_networks("byol", ["200x2"]))
    plot.points(axes, "Supervised", "9", "pretrain.top1", list_networks("supervised_simclr", WIDTHS))
    plot.points(axes, "Supervised", "9", "pretrain.top1", list_networks("supervised", ["200x2"]))
    plot.points(axes, "SimCLR", ["1a", "1b", "1b"], TOP1, {24: "simclr", 94: "simclr_50x2", 375: "simclr_50x4"})
    for name, (millions, table_id, cell_id) in OTHER_METHODS.items():
        plot.points(axes, "Other methods", table_id, TOP1, {millions: cell_id}, colour=GREY)
        plot.name_point(axes, name, millions, table_id, cell_id, TOP1)
    networks = axes.secondary_xaxis("top")
    labels = {24: f"ResNet-50\n1{TIMES}", 94: f"50\n2{TIMES}", 250: f"200\n2{TIMES}", 375: f"50\n4{TIMES}"}
    networks.set_xticks(list(labels), labels.values())
    networks.minorticks_off()


def draw_network_sizes(figure: Figure, plot: Plotter) -> None:
    """Space the networks evenly, because some have almost the same size, and their names would overlap."""
    axes = figure.subplots()
    axes.set(xlabel="ResNet: depth, width, millions of parameters", ylabel="Top-1 (%)", xmargin=0.03)
    names = [f"{network}{TIMES}\n{millions}".replace("x", "\n") for network, millions in PARAMETERS.items()]
    axes.set_xticks(range(len(names)), names)
    series = (
        ("BYOL", "byol", TOP1, ""),
        ("Supervised", "supervised", "pretrain.top1", ""),
        ("Supervised (SimCLR's paper)", "supervised_simclr", "pretrain.top1", BLACK),
    )
    for label, row, metric, colour in series:
        plot.points(axes, label, "9", metric, dict(enumerate(name_cells([row], PARAMETERS))), colour=colour)


# Figure 3. Table 16 also has a batch size of 64, and Table 17 nine more rows.
ABLATED_METHODS = {"BYOL": "byol", "SimCLR (repro)": "simclr"}
BATCH_SIZES = (4096, 2048, 1024, 512, 256, 128)
TRANSFORMATIONS = {
    "baseline": "Baseline",
    "remove_grayscale": "Remove\ngrayscale",
    "remove_color": "Remove\ncolor",
    "crop_and_blur_only": "Crop +\nblur only",
    "crop_only": "Crop\nonly",
}


def draw_batch_sizes(figure: Figure, plot: Plotter) -> None:
    axes = figure.subplots()
    axes.set_ylabel("Change of top-1 (points)")
    title = "Batch size"
    ticks = {size: str(size) for size in BATCH_SIZES}
    for size in BATCH_SIZES:
        used = plot.read_setting("16", f"byol_{size}", "schedule.bn_batch_size")
        if used != size:
            title = "Batch size in the paper (and here)"
            ticks[size] = f"{size}\n({used})"
    set_log_axis(axes, title, ticks)
    axes.invert_xaxis()
    for label, row in (ABLATED_METHODS | plot.list_custom_rows("16")).items():
        cells = {size: f"{row}_{size}" for size in BATCH_SIZES}
        plot.points(axes, label, "16", TOP1, cells, minus=f"{row}_4096")


def draw_transformations(figure: Figure, plot: Plotter) -> None:
    axes = figure.subplots()
    axes.set(xlabel="Transformations", ylabel="Change of top-1 (points)")
    axes.set_xticks(range(len(TRANSFORMATIONS)), TRANSFORMATIONS.values())
    for label, row in (ABLATED_METHODS | plot.list_custom_rows("17")).items():
        cells = {place: f"{row}_{views}" for place, views in enumerate(TRANSFORMATIONS)}
        plot.points(axes, label, "17", TOP1, cells, minus=f"{row}_baseline")


# Figures 4 and 5
FINE_TUNED_METHODS = {"Supervised": "supervised", "BYOL": "byol", "SimCLR (repro)": "simclr_repro"}
PERCENTS = (1, 2, 5, 10, 20, 50, 100)
WIDTH_COLOURS = {1: BLUE, 2: YELLOW, 3: PINK, 4: BLACK}
DEPTHS = (50, 101, 152, 200)


def draw_label_fractions(figure: Figure, plot: Plotter) -> None:
    rows = FINE_TUNED_METHODS | plot.list_custom_rows("fractions")
    for axes, top in zip(figure.subplots(1, 2), (1, 5), strict=True):
        axes.set(title=f"Top-{top}", ylabel=f"Top-{top} (%)")
        set_log_axis(axes, "Labels (%)", {percent: str(percent) for percent in PERCENTS})
        for label, row in rows.items():
            cells = {percent: f"{row}_{percent}" for percent in PERCENTS}
            plot.points(axes, label, "fractions", f"finetune.top{top}", cells)


def draw_label_fractions_by_network(figure: Figure, plot: Plotter) -> None:
    for axes, depth in zip(figure.subplots(1, len(DEPTHS), sharey=True), DEPTHS, strict=True):
        axes.set(title=f"ResNet-{depth}", ylabel="Top-1 (%)")
        set_log_axis(axes, "Labels (%)", {percent: str(percent) for percent in PERCENTS[1:]})
        for width, colour in WIDTH_COLOURS.items():
            if f"{depth}x{width}" in PARAMETERS:
                cells = {percent: f"byol_{depth}x{width}_{percent}" for percent in PERCENTS[1:]}
                plot.points(axes, f"Width {width}{TIMES}", "fractions_encoders", "finetune.top1", cells, colour=colour)
        axes.label_outer()


# Figure 7
NORMALIZATIONS = {"batch": ("Batch norm", BLUE), "layer": ("Layer norm", YELLOW), "none": ("No normalization", PINK)}
PUBLISHED_PROJECTION_NORM = {100 / 300: 3e6, 300 / 300: 3e6}  # Appendix F.6, by the fraction of the training


def draw_norms(figure: Figure, plot: Plotter) -> None:
    left, right = figure.subplots(1, 2)
    for axes, output in ((left, "representation"), (right, "projection")):
        axes.set(title=output.capitalize(), ylabel="Mean l2 norm", yscale="log")
        for cell_id, (label, colour) in NORMALIZATIONS.items():
            plot.curve(axes, label, "20", cell_id, f"pretrain.{output}_norm", colour)
    plot.published_curve(right, "No normalization", "20", "none", "pretrain.projection_norm", PUBLISHED_PROJECTION_NORM)


# The learning curves of Table 5b: the colour of each variant, and its cells without and with negatives
VARIANTS = {
    "Predictor and target network": (BLUE, "byol", "pred_ema_beta1"),
    "Target network only": (PINK, "nopred_ema_beta0", "nopred_ema_beta1"),
    "Predictor only": (BLACK, "pred_online_beta0", "pred_online_beta1"),
    "Neither": (choose_colour("SimCLR"), "nopred_online_beta0", "simclr"),
}


def draw_collapse(figure: Figure, plot: Plotter) -> None:
    losses, spreads = figure.subplots(2, 2)
    for axes in spreads:
        axes.update_datalim([(0, 0), (0, 1)])  # 0 is collapsed, 1 is healthy
    panels = ((losses, "loss", "Loss"), (spreads, "spread", "Output std"))
    for (left, right), metric, title in panels:
        left.set(title=f"{title} without negatives", ylabel=title)
        right.set(title=f"{title} with negatives", ylabel=title)
        for label, (colour, without_negatives, with_negatives) in VARIANTS.items():
            plot.curve(left, label, "5b", without_negatives, f"pretrain.{metric}", colour)
            plot.curve(right, label, "5b", with_negatives, f"pretrain.{metric}", colour)


# The figures of the RAFT paper
RING_MODELS = {
    "Supervised": ("raft_supervised", "supervised"),
    "BYOL": ("raft1", "byol"),
    "BYOL without predictor": ("raft1", "byol_np"),
    "BYOL'": ("raft1", "byol_prime"),
    "RAFT": ("raft1", "raft"),
}
PREDICTORS = {
    "byol": ("BYOL (MLP)", BLUE),
    "byol_lp": ("BYOL-LP (linear)", BLACK),
    "byol_lpi": ("BYOL-LPI (from identity)", YELLOW),
    "byol_np": ("BYOL-NP (none)", PINK),
}
BETA_COLOURS = {0.1: YELLOW, 1: BLUE, 10: PINK, 100: BLACK}
BETA_CELLS: dict[str, dict[float, str]] = {  # in Table 3 of that paper, RAFT has the weight -β
    "BYOL'-NP": {1: "byol_prime_np_1.0", 10: "byol_prime_np_10.0", 100: "byol_prime_np_100.0"},
    "RAFT-NP": {1: "raft_np_-1.0", 10: "raft_np_-10.0", 100: "raft_np_-100.0"},
    "RAFT-LP": {0.1: "raft_lp_-0.1", 1: "raft_lp_-1.0", 10: "raft_lp_-10.0"},
}


def draw_directions(figure: Figure, plot: Plotter) -> None:
    panels = figure.subplots(len(RING_MODELS))
    for axes, (title, (table_id, cell_id)) in zip(panels, RING_MODELS.items(), strict=True):
        axes.set_title(title)
        plot.rings(axes, table_id, cell_id, choose_colour("Supervised") if cell_id == "supervised" else BLUE)
    panels[-1].set_xlabel("Training epochs")


def draw_predictors(figure: Figure, plot: Plotter) -> None:
    loss, uniformity, accuracy = figure.subplots(1, 3)
    loss.set(title="Training loss", ylabel="Loss")
    uniformity.set(title="Uniformity", ylabel="Uniform loss")
    accuracy.set(title="Accuracy", ylabel="Top-1 (%)")
    for cell_id, (label, colour) in PREDICTORS.items():
        plot.curve(loss, label, "raft1", cell_id, "pretrain.loss", colour)
        plot.curve(
            uniformity, label, "raft1", cell_id, REPRESENTATION_UNIFORMITY, colour, end=REPRESENTATION_UNIFORMITY
        )
        plot.curve(accuracy, label, "raft1", cell_id, "pretrain.knn_valid", colour, end="linear_raft.top1")


def draw_cross_model_weights(figure: Figure, plot: Plotter) -> None:
    for beta, colour in BETA_COLOURS.items():
        plot.choose_style(f"β = {beta}", colour)  # fixes the order of the legend
    columns = figure.subplots(2, 3).T
    for (alignment, uniformity), (model, cells) in zip(columns, BETA_CELLS.items(), strict=True):
        alignment.set(title=model, ylabel="Align loss", yscale="log")
        uniformity.set(title=model, ylabel="Uniform loss")
        for beta, cell_id in cells.items():
            label = f"β = {beta}"
            plot.curve(alignment, label, "raft3", cell_id, "pretrain.align", end="pretrain.align")
            plot.curve(uniformity, label, "raft3", cell_id, REPRESENTATION_UNIFORMITY, end=REPRESENTATION_UNIFORMITY)


def name_cells(*parts: Iterable[object]) -> list[str]:
    """Return the name of a cell for each combination of the parts, such as `byol_4096`."""
    return ["_".join(map(str, words)) for words in product(*parts)]


_FIGURES = (
    PaperFigure(
        figure="1",
        caption="Linear evaluation against the number of parameters",
        source=f"{BYOL_PAPER}, Figure 1; the points are from its Tables 1a, 1b and 9",
        draw=draw_state_of_the_art,
        cell_ids={
            "9": [*name_cells(["byol", "supervised_simclr"], WIDTHS), "byol_200x2", "supervised_200x2"],
            "1a": ["simclr", "infomin", "moco_v2"],
            "1b": ["simclr_50x2", "simclr_50x4", "cpc_v2_161", "moco_50x4", "cmc_50x2"],
        },
        size=(COLUMN_WIDTH_IN, 2.7),
        notes=("The paper's figure also shows AMDIM, whose result is in none of the paper's tables.",),
    ),
    PaperFigure(
        figure="3a",
        caption="Impact of the batch size",
        source=f"{BYOL_PAPER}, Figure 3a; its points are differences between numbers of Table 16",
        draw=draw_batch_sizes,
        cell_ids={"16": name_cells(ABLATED_METHODS.values(), BATCH_SIZES)},
        takes_rows=True,
    ),
    PaperFigure(
        figure="3b",
        caption="Impact of removing image transformations",
        source=f"{BYOL_PAPER}, Figure 3b; its points are differences between numbers of Table 17",
        draw=draw_transformations,
        cell_ids={"17": name_cells(ABLATED_METHODS.values(), TRANSFORMATIONS)},
        takes_rows=True,
    ),
    PaperFigure(
        figure="4",
        caption="Fine-tuning a ResNet-50 on a fraction of the labels",
        source=f"{BYOL_PAPER}, Appendix C.1, Figure 4; the points at 100 % are from Table 8",
        draw=draw_label_fractions,
        cell_ids={"fractions": name_cells(FINE_TUNED_METHODS.values(), PERCENTS)},
        size=(PAGE_WIDTH_IN, PANEL_HEIGHT_IN),
        notes=("The paper gives no values for these curves, except for BYOL and SimCLR at 100 %.",),
        takes_rows=True,
    ),
    PaperFigure(
        figure="5",
        caption="Fine-tuning ResNets pretrained with BYOL on a fraction of the labels",
        source=f"{BYOL_PAPER}, Appendix C.1, Figure 5; the point at 100 % is from Table 8",
        draw=draw_label_fractions_by_network,
        cell_ids={"fractions_encoders": name_cells(["byol"], PARAMETERS, PERCENTS[1:])},
        size=(PAGE_WIDTH_IN, PANEL_HEIGHT_IN),
        notes=("The paper gives no values for these curves, except for ResNet-50 at 100 %.",),
    ),
    PaperFigure(
        figure="6",
        caption="BYOL under linear evaluation and supervised training, by network size",
        source=f"{BYOL_PAPER}, Figure 6; its points are from Table 9",
        draw=draw_network_sizes,
        cell_ids={"9": [*name_cells(["byol", "supervised"], PARAMETERS), *name_cells(["supervised_simclr"], WIDTHS)]},
    ),
    PaperFigure(
        figure="7",
        caption="Effect of the loss's normalization on the l2 norm of network outputs",
        source=f"{BYOL_PAPER}, Figure 7 and Appendix F.6",
        draw=draw_norms,
        cell_ids={"20": list(NORMALIZATIONS)},
        size=(PAGE_WIDTH_IN, PANEL_HEIGHT_IN),
        notes=(
            "The paper gives no values for its curves. According to its text, the norm of the projection without "
            "normalization settles near 3e6 after 100 of 300 epochs; we plot this at the same fraction of our run.",
        ),
    ),
    PaperFigure(
        figure="collapse",
        caption="Training curves of the variants between BYOL and SimCLR",
        source="",
        draw=draw_collapse,
        cell_ids={
            "5b": [
                *(without_negatives for _, without_negatives, _ in VARIANTS.values()),
                *(with_negatives for _, _, with_negatives in VARIANTS.values()),
            ]
        },
        size=(PAGE_WIDTH_IN, 2 * PANEL_HEIGHT_IN),
        notes=("BYOL has a predictor and a target network, and no negatives. SimCLR has only negatives.",),
    ),
    PaperFigure(
        figure="raft3",
        caption="Directions of the representations during training",
        dataset="CIFAR-10",
        source="",
        draw=draw_directions,
        cell_ids={"raft_supervised": ["supervised"], "raft1": ["byol", "byol_np", "byol_prime", "raft"]},
        size=(COLUMN_WIDTH_IN, 4.6),
        notes=(
            "Representations are centred, projected on their first two principal components, and scaled to length 1. "
            "The width of a ring grows with the square root of the number of images in a sector. Centring hides how "
            "far apart the representations are, so an even ring does not rule out a collapse.",
            "Each ring shows the first seed, and about 1024 augmented images from the last steps; the paper shows the "
            "training set, and also marks the two views of one image. The paper gives no values.",
        ),
    ),
    PaperFigure(
        figure="raft4",
        caption="Training curves of BYOL with four predictors",
        dataset="CIFAR-10",
        source=f"{RAFT_PAPER}, Appendix F.2, Figure 4; the end points are from Table 1",
        draw=draw_predictors,
        cell_ids={"raft1": list(PREDICTORS)},
        size=(PAGE_WIDTH_IN, PANEL_HEIGHT_IN),
        notes=(
            "The paper gives no values for its curves, and final values for only three of the four predictors.",
            "Our curves show the kNN accuracy on validation images; the end points show linear evaluation.",
        ),
    ),
    PaperFigure(
        figure="raft5",
        caption="Alignment and uniformity of BYOL' and RAFT, by the weight β of the cross-model loss",
        dataset="CIFAR-10",
        source=f"{RAFT_PAPER}, Appendix F.2, Figure 5; the end points are from Table 3",
        draw=draw_cross_model_weights,
        cell_ids={
            "raft3": [
                *BETA_CELLS["BYOL'-NP"].values(),
                *BETA_CELLS["RAFT-NP"].values(),
                *BETA_CELLS["RAFT-LP"].values(),
            ]
        },
        size=(PAGE_WIDTH_IN, 2 * PANEL_HEIGHT_IN),
        notes=("The paper gives no values for its curves. The points at the end are means over the last ten epochs.",),
    ),
)
FIGURES = {figure.figure: figure for figure in _FIGURES}
