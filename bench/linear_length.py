"""Check whether a linear evaluation is long enough, against a converged logistic regression on the same features.

    python -m bench.linear_length KEY --profile cpu-evening [--try EPOCHS,BATCH,FACTOR ...]

KEY is the key of a finished pretraining. The features of the augmented training images are computed once, for as many
epochs as the profile's evaluation has. The evaluation trains on them, and so does scikit-learn's L-BFGS. `--try` also
trains with other epochs, another batch and FACTOR times the paper's learning rates. It prints validation scores.
"""

from __future__ import annotations

import argparse
from dataclasses import replace

import torch
from sklearn.linear_model import LogisticRegression
from sklearn.preprocessing import StandardScaler
from torch import Tensor

from harness.config.expand import expand_table
from harness.data.storage.prepared_dataset import open_dataset
from harness.evaluation.linear import LinearEvaluation
from harness.evaluation.scorer import Scorer
from harness.execution.encoders import load_encoder
from harness.planning.site import read_site
from harness.specs.linear import LinearSpec
from harness.training.distributed import Ranks

PAPER_RATES = (0.4, 0.3, 0.2, 0.1, 0.05)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("key")
    parser.add_argument("--profile", default="laptop")
    parser.add_argument("--try", dest="others", nargs="+", default=[], metavar="EPOCHS,BATCH,FACTOR")
    chosen, site = parser.parse_args(), read_site()
    torch.set_num_threads(1)
    own = expand_table("5b", chosen.profile, 1, "byol").replicates[0].evaluation
    assert isinstance(own, LinearSpec), "Table 5b has a linear evaluation"
    specs = [own]
    for epochs, batch, factor in (map(int, other.split(",")) for other in chosen.others):
        rates = tuple(round(factor * rate, 6) for rate in PAPER_RATES)
        specs.append(replace(own, epochs=epochs, batch=batch, learning_rates=rates))

    dataset, ranks = open_dataset(own.data.dataset, site.data), Ranks.join(own.batch, own.batch)
    source = LinearEvaluation(own, load_encoder(site.runs, chosen.key), dataset, ranks)
    features, labels = (torch.cat(parts) for parts in zip(*source.feed(0), strict=True))
    source.close()

    scaler = StandardScaler().fit(
        features.numpy()
    )  # this speeds up L-BFGS, and leaves the possible classifiers the same
    converged = LogisticRegression(C=100, max_iter=5000).fit(scaler.transform(features.numpy()), labels.numpy())
    heads = []
    for spec in specs:
        evaluation = LinearEvaluation(spec, source.encoder, dataset, Ranks.join(spec.batch, spec.batch))
        for step in range(evaluation.total):
            rows = torch.arange(step * spec.batch, (step + 1) * spec.batch) % len(labels)
            evaluation.update(step, (features[rows], labels[rows]))
        heads.append((spec, evaluation.total, evaluation.heads))
        evaluation.close()

    def logits(view: Tensor) -> Tensor:
        validation = source.encoder(view)
        of_sklearn = torch.from_numpy(converged.decision_function(scaler.transform(validation.numpy()))).float()
        return torch.stack([of_sklearn, *(head(validation) for _, _, of_spec in heads for head in of_spec)])

    count = 1 + sum(len(of_spec) for _, _, of_spec in heads)
    scores = (
        score["top1"] for score in Scorer(dataset, own.data.image_size, ranks, None).scores("valid", count, logits)
    )
    print(f"logistic regression, converged after {converged.n_iter_[0]} iterations: {next(scores):.1f}")
    for spec, updates, _ in heads:
        by_rate = ", ".join(f"{rate:g}: {next(scores):.1f}" for rate in spec.learning_rates)
        print(f"{spec.epochs} epochs, {updates} updates of {spec.batch} images, by learning rate: {by_rate}")


if __name__ == "__main__":
    main()
