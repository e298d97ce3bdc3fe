"""Create small pretraining runs with a method from a Python file."""

from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.specs.custom_method import MethodSource
from harness.specs.method_file import read_method
from harness.specs.pretraining import PretrainSpec
from harness.specs.views import FurtherViews
from tests.support import CHECKOUT
from tests.support.runs.small_pretrainings import VIEW, pretrain_spec

EXAMPLE_METHODS = {path.stem: path for path in sorted((CHECKOUT / "examples" / "methods").glob("*.py"))}
MULTI_CROP_EXAMPLES = ("dino", "lejepa")
LARGEST_SIZE = 64  # of the examples' queues and heads, in tests
MODULE_METHOD = """import torch
from harness.methods import Method, method

@method()
class Mine(Method):
    def __init__(self, spec, encoder):
        super().__init__()
        self.backbone, self.head = encoder, torch.nn.Linear(encoder.features, 4)
        self.register_buffer("centre", torch.zeros(4))
        {init}

    def loss(self, *views):
        (y,) = self.run_network(self.backbone, views[0])
        z = self.head(y)
        {loss}
        return (z - self.centre).square().mean(), {{"z": z}}

    def after_update(self, step, total):
        self.centre.add_(0.01)
        {after}
"""
GLOBAL_QUEUE = """import torch
from torch.nn import functional as F
from harness.methods import method

QUEUE = []

@method(predictor=False, target="ema")
def moco(batch):
    query, keys = F.normalize(batch.projections[0]), F.normalize(batch.targets[1])
    logits = query @ torch.cat([keys, *QUEUE]).T / 0.2
    QUEUE[:] = [keys.detach(), *QUEUE[:7]]
    return F.cross_entropy(logits, torch.arange(len(query)))
"""
SWAV = """import torch
from torch.nn import functional as F
from harness.methods import Siamese, method

@torch.no_grad()
def assign(scores):
    codes = (scores / 0.05).exp()
    for _ in range(3):
        codes = F.normalize(F.normalize(codes, 1, dim=0), 1, dim=1)
    return codes

@method(predictor=False, target="online")
class SwAV(Siamese):
    def __init__(self, spec, encoder):
        super().__init__(spec, encoder)
        self.prototypes = torch.nn.Linear(spec.model.projector[-1], 6, bias=False)
        self.epochs, self.frozen_steps = spec.schedule.epochs, {frozen_steps}
        {init}

    def terms(self, batch):
        {weight}
        first, second = (F.normalize(z) @ F.normalize(weight).T for z in batch.projections)
        return F.cross_entropy(first / 0.1, assign(second)) + F.cross_entropy(second / 0.1, assign(first))

    def after_update(self, step, total):
        {after}
"""


def custom_method_spec(path: Path, **how: Any) -> PretrainSpec:
    """Return a small pretraining with the method in a file; `how` is passed on to `pretrain_spec`."""
    fixed = read_method(path).fixed
    told = {name.removeprefix("objective."): value for name, value in fixed.items() if name.startswith("objective.")}
    return pretrain_spec({**told, "method": MethodSource(**told["method"]), "tau_base": 0.9}, **how)


def example_spec(name: str, **how: Any) -> PretrainSpec:
    """Return a small pretraining with an example, with two small crops if its recipe has further views."""
    spec = custom_method_spec(EXAMPLE_METHODS[name], **how)
    sizes = {key: min(value, LARGEST_SIZE) for key, value in spec.objective.settings.items() if type(value) is int}
    further = {"local": FurtherViews(**vars(VIEW), count=2, size=0.5)} if name in MULTI_CROP_EXAMPLES else {}
    return replace(
        spec,
        data=replace(spec.data, views=replace(spec.data.views, further=further)),
        objective=replace(spec.objective, settings=spec.objective.settings | sizes),
    ).canonical()


def write_documented_method(page: str, name: str, folder: Path) -> Path:
    """Write the file that a page shows under this name."""
    text = (CHECKOUT / page).read_text().partition(f"# {name}\n")[2].partition("```")[0]
    (folder / name).write_text(text)
    return folder / name


def with_tiny_vit(spec: PretrainSpec, **arguments: float) -> PretrainSpec:
    """Return the pretraining spec with a ViT of two blocks and AdamW; `arguments` are passed on to timm."""
    shape = {"patch_size": 4, "embed_dim": 12, "depth": 2, "num_heads": 2}
    return replace(
        spec,
        model=replace(spec.model, encoder="timm/vit_tiny_patch16_224", arguments=shape | arguments),
        optimizer=replace(spec.optimizer, name="adamw", base_lr=1e-3, trust_coefficient=None, clip_norm=3.0),
    )


def write_module_method(folder: Path, init: str = "", loss: str = "", after: str = "") -> Path:
    """Write a small method with a buffer, and with a further line in `__init__`, `loss` and `after_update`."""
    path = folder / "mine.py"
    path.write_text(MODULE_METHOD.format(init=init, loss=loss, after=after))
    return path


def write_swav(folder: Path, way: str, frozen_steps: object = 2) -> Path:
    """Write SwAV, whose prototypes are frozen at first: by `detach`, by `requires_grad`, or as `documented`."""
    lines = {"init": "", "weight": "weight = self.prototypes.weight", "after": "pass"}
    if way == "detach":
        lines["weight"] += "; weight = weight.detach() if self.step < self.frozen_steps else weight"
    elif way == "requires_grad":
        lines["init"] = "self.prototypes.requires_grad_(False)"
        lines["after"] = "if step + 1 == self.frozen_steps: self.prototypes.requires_grad_(True)"
    else:
        text = (CHECKOUT / "docs/methods.md").read_text().partition("SwAV")[2].partition("```python\n")[2]
        lines["weight"] = text.partition("```")[0].replace("\n", "\n        ")
    path = folder / f"swav_{way}.py"
    path.write_text(SWAV.format(frozen_steps=frozen_steps, **lines))
    return path
