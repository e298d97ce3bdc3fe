"""Print the training curves of `make accept-imagenette` as CSV, even while it runs.

python -m bench.imagenette_curves > docs/results/imagenette_curves.csv
"""

import harness

METRICS = ["knn_valid", "loss", "output_std"]


def main() -> None:
    """Print one row for each step at which a run has logged one of the metrics."""
    curves = harness.curves("accept-imagenette")
    curves["metric"] = curves["metric"].str.removeprefix("pretrain.")
    shown = curves[curves["metric"].isin(METRICS)]
    steps = shown.pivot_table(index=["cell", "update", "epoch"], columns="metric", values="value")
    print(steps.reset_index().round(4).to_csv(index=False), end="")


if __name__ == "__main__":
    main()
