"""Record a few optimizer steps of solo-learn's BYOL and SimCLR, for tests/methods/test_solo_learn_steps.py.

The methods, their CIFAR-10 configs and the Lightning trainer are solo-learn's. The configs get a shorter schedule and a
smaller batch size. To record the steps again, run this in the checkout, with the virtual environment activated:

    git clone https://github.com/vturrisi/solo-learn build/solo-learn
    git -C build/solo-learn checkout 9187ea39c2c3f43c455ab06664d2b019a9802954
    uv pip install --target build/solo-learn --no-deps lightning==2.6.6 einops==0.8.2
    PYTHONPATH=build/solo-learn python -m tests.support.programs.record_solo_learn
"""

from pathlib import Path
from typing import Any

import lightning.pytorch as pl
import numpy as np
import solo
import torch
from omegaconf import DictConfig, OmegaConf
from solo.args.pretrain import parse_cfg
from solo.methods import METHODS
from torch import Tensor, nn
from torch.utils.data import DataLoader

from tests.support.solo_learn import (
    BATCH_SIZE,
    EPOCHS,
    RECORD_FILE,
    STEPS_PER_EPOCH,
    WARMUP_EPOCHS,
    draw_views,
    overwrite_weights,
    summarise_weights,
)

CONFIG_FOLDER = Path(solo.__file__).parents[1] / "scripts" / "pretrain" / "cifar"
AUGMENTATIONS = {"byol": "asymmetric", "simclr": "symmetric"}
LOSS_NAMES = {"byol": "train_neg_cos_sim_step", "simclr": "train_nce_loss_step"}
# The config of SimCLR now says 1e-4, but the script had 1e-5 when its 90.74 was published (commit fca55e3).
WEIGHT_DECAY = 1e-5
OUR_NAMES = {
    "backbone": "online.encoder",
    "projector": "online.projector.layers",
    "predictor": "predictor.layers",
    "momentum_backbone": "target.network.encoder",
    "momentum_projector": "target.network.projector.layers",
}


class LossLog(pl.Callback):
    """Keeps the self-supervised loss of every step, without the loss of the online classifier."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.losses: list[float] = []

    def on_train_batch_end(self, trainer: pl.Trainer, *_: Any) -> None:
        self.losses.append(float(trainer.callback_metrics[self.name]))


def read_config(method: str) -> DictConfig:
    config = OmegaConf.load(CONFIG_FOLDER / f"{method}.yaml")
    config.augmentations = OmegaConf.load(CONFIG_FOLDER / "augmentations" / f"{AUGMENTATIONS[method]}.yaml")
    config.max_epochs = EPOCHS
    config.scheduler.warmup_epochs = WARMUP_EPOCHS
    config.optimizer.batch_size = BATCH_SIZE
    config.optimizer.weight_decay = WEIGHT_DECAY
    return parse_cfg(config)


def name_parameters(model: nn.Module) -> dict[str, Tensor]:
    """Return the parameters of a method by our names, without those of the online classifier."""
    parameters = {}
    for name, parameter in model.named_parameters():
        network, _, rest = name.partition(".")
        if network != "classifier":
            parameters[f"{OUR_NAMES[network]}.{rest}"] = parameter
    return parameters


def record_method(method: str) -> dict[str, np.ndarray]:
    """Train a method; every epoch has the same batches."""
    torch.manual_seed(0)
    model = METHODS[method](read_config(method))
    parameters = name_parameters(model)
    initial = summarise_weights(parameters)
    overwrite_weights(parameters)

    images = labels = torch.arange(BATCH_SIZE)
    batches = [(images, list(draw_views(step)), labels) for step in range(STEPS_PER_EPOCH)]
    log = LossLog(LOSS_NAMES[method])
    trainer = pl.Trainer(
        max_epochs=EPOCHS,
        accelerator="cpu",
        precision="64-true",
        callbacks=[log],
        logger=False,
        enable_checkpointing=False,
        enable_progress_bar=False,
        enable_model_summary=False,
    )
    trainer.fit(model, DataLoader(batches, batch_size=None))
    return {
        f"{method}.names": np.array(sorted(parameters)),
        f"{method}.initial_norms": initial[:, 0],
        f"{method}.losses": np.array(log.losses),
        f"{method}.weights": summarise_weights(name_parameters(model)),
    }


if __name__ == "__main__":
    torch.set_default_dtype(torch.float64)
    np.savez_compressed(RECORD_FILE, **record_method("byol"), **record_method("simclr"))
