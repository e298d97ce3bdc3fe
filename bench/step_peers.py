"""BYOL's training step in lightly and in plain PyTorch, for comparison in `make bench-step` and `make bench-gpu`."""

import copy
import sys
from collections.abc import Callable

import torch
import torchvision
from torch import Tensor, nn
from torch.nn import functional as F
from torch.nn.parallel import DistributedDataParallel
from torch.optim.swa_utils import get_ema_multi_avg_fn

from bench.timing import Step
from harness.specs.pretraining import PretrainSpec
from harness.training.precision import autocast_networks

TAU, RATE = 0.99, 0.1
FEATURES = {"resnet18": 512, "resnet50": 2048}


def head(inputs: int, hidden: int, outputs: int) -> nn.Sequential:
    """Return a projector or predictor that consists of torch's own layers."""
    return nn.Sequential(
        nn.Linear(inputs, hidden), nn.BatchNorm1d(hidden), nn.ReLU(), nn.Linear(hidden, outputs, bias=False)
    )


def backbone(encoder: str) -> nn.Module:
    """Return torchvision's ResNet without its classification layer."""
    made: nn.Module = getattr(torchvision.models, encoder)()
    made.fc = nn.Identity()
    return made


class Online(nn.Module):
    """Combines encoder, projector and predictor in one module, as DistributedDataParallel requires."""

    def __init__(self, encoder: str, heads: tuple[int, int]) -> None:
        super().__init__()
        net = backbone(encoder).to(memory_format=torch.channels_last)  # type: ignore[call-overload]
        features = FEATURES[encoder]
        self.branch = nn.Sequential(net, head(features, *heads))
        self.predictor = head(heads[1], *heads)

    def forward(self, x: Tensor) -> Tensor:
        """Return the predictor's output for one view."""
        y: Tensor = self.predictor(self.branch(x))
        return y


def wrap_in_ddp(network: nn.Module) -> nn.Module:
    # broadcasting the buffers would overwrite values that the first view's backward pass needs
    is_trained = any(parameter.requires_grad for parameter in network.parameters())
    return DistributedDataParallel(network, broadcast_buffers=False) if is_trained else network


def plain(
    spec: PretrainSpec,
    views: tuple[Tensor, Tensor],
    device: torch.device,
    wrap: Callable[[nn.Module], Callable[[Tensor], Tensor]] = wrap_in_ddp,
) -> Step:
    """Return a function that runs one BYOL step with torch's own layers, SGD and mixed precision.

    `wrap` is applied to the online and the target network; it can be torch.compile.
    """
    online = Online(spec.model.encoder, spec.model.projector).to(device)  # type: ignore[arg-type]
    target = copy.deepcopy(online.branch).requires_grad_(False)
    run_online, run_target = wrap(online), wrap(target)
    update_target = get_ema_multi_avg_fn(TAU)
    optimizer = torch.optim.SGD(online.parameters(), RATE, momentum=0.9, weight_decay=1e-6)

    def step() -> None:
        with autocast_networks(spec.precision, device):
            with torch.no_grad():
                goals = [run_target(view) for view in views]
            said = [run_online(view) for view in views]
        loss = sum(
            2 - 2 * F.cosine_similarity(p.float(), z.float()).mean() for p, z in zip(said, goals[::-1], strict=True)
        )
        optimizer.zero_grad()
        loss.backward()  # type: ignore[union-attr]
        optimizer.step()
        update_target(list(target.parameters()), list(online.branch.parameters()), None)

    return step


def lightly(spec: PretrainSpec, views: tuple[Tensor, Tensor], device: torch.device) -> Step | None:
    """Return a function that runs one BYOL step as in lightly's documentation, in torch's default memory layout.

    Return None if lightly is not installed.
    """
    views = views[0].contiguous(), views[1].contiguous()
    try:
        from lightly.loss import NegativeCosineSimilarity  # noqa: PLC0415
        from lightly.models.modules import BYOLPredictionHead, BYOLProjectionHead  # noqa: PLC0415
        from lightly.models.utils import deactivate_requires_grad, update_momentum  # noqa: PLC0415
    except ImportError as error:
        print(f"bench/step.py: lightly is left out: {error}", file=sys.stderr)
        return None
    hidden, outputs = spec.model.projector
    net = backbone(spec.model.encoder)
    features = FEATURES[spec.model.encoder]
    projector = BYOLProjectionHead(features, hidden, outputs)
    predictor = BYOLPredictionHead(outputs, hidden, outputs)
    slow = copy.deepcopy(net), copy.deepcopy(projector)
    for module in (net, projector, predictor, *slow):
        module.to(device)
    for module in slow:
        deactivate_requires_grad(module)
    trained = [p for module in (net, projector, predictor) for p in module.parameters()]
    optimizer = torch.optim.SGD(trained, lr=0.06)
    criterion = NegativeCosineSimilarity()

    def step() -> None:
        for fast, target in zip((net, projector), slow, strict=True):
            update_momentum(fast, target, m=TAU)
        with autocast_networks(spec.precision, device):
            p0, p1 = (predictor(projector(net(view))) for view in views)
            z0, z1 = (slow[1](slow[0](view)).detach() for view in views)
            loss = 0.5 * (criterion(p0, z1) + criterion(p1, z0))
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()

    return step


OTHERS: dict[str, Callable[[PretrainSpec, tuple[Tensor, Tensor], torch.device], Step | None]] = {
    "lightly": lightly,
    "plain torch, DDP": plain,
}
