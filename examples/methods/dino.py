"""DINO with multi-crop (Caron et al., 2021, arXiv:2104.14294), with the ResNet-50 recipe from the official README."""

import torch
from torch import nn
from torch.nn import functional as F

from harness.methods import Method, MovingAverage, build_norm, cosine_tau, method


@method(
    target="ema",
    extra_values=33_554_432,  # the prototypes of student and teacher
    bounds={"prototypes": (2, None), "teacher_temperature": (0.001, None)},
    loss_range=(0, None),
    recipe={
        "data.views": "dino",
        "data.views.first.crop_scale": (0.14, 1.0),
        "data.views.second.crop_scale": (0.14, 1.0),
        "data.views.further.local.crop_scale": (0.05, 0.14),
        "data.augmentation_style": "torchvision",
        "model.init": "torchvision",
        "model.projector": (2048, 2048, 256),
        "objective.tau_base": 0.996,
        "optimizer.name": "sgd",
        "optimizer.base_lr": 0.03,
        "optimizer.weight_decay": 1e-4,
        "optimizer.clip_norm": 3.0,
        "schedule.batch_size": 512,
        "schedule.bn_batch_size": 512,
        "linear.epochs": 100,
        "note": (
            "unlike its release, with Nesterov momentum, batch statistics for each crop, the whole gradient clipped "
            "instead of each tensor, and the learning rates of BYOL's linear probe"
        ),
    },
)
class DINO(Method):
    """A student predicts, from every crop, which prototypes a teacher chooses for the two large crops."""

    def __init__(
        self, spec, encoder, prototypes: int = 65536, teacher_temperature: float = 0.04, head_norm: bool = False
    ):
        super().__init__()
        layers, inputs = [], encoder.features
        for width in spec.model.projector:
            linear, inputs = nn.Linear(inputs, width), width
            nn.init.kaiming_normal_(linear.weight, nonlinearity="linear")  # about the paper's 0.02 for 2048 inputs
            nn.init.zeros_(linear.bias)
            layers += [linear, build_norm(width, spec.model.norm) if head_norm else nn.Identity(), nn.GELU()]
        prototypes = min(prototypes, spec.images // 2)  # a small dataset cannot use more prototypes
        self.student = nn.Sequential()
        self.student.encoder, self.student.projector = encoder, nn.Sequential(*layers[:-2])
        self.student.prototypes = nn.Parameter(torch.randn(prototypes, inputs) / (3 * inputs) ** 0.5)
        self.teacher = MovingAverage(self.student)
        self.register_buffer("centre", torch.zeros(prototypes))
        self.teacher_temperature = teacher_temperature
        self.tau_base, self.tau_schedule = spec.objective.tau_base, spec.objective.tau_schedule

    @property
    def encoder(self):
        """The teacher's encoder, which the paper evaluates."""
        return self.teacher.network.encoder

    def loss(self, *views):
        """Return Equation 3: the mean cross-entropy between the teacher's views and the student's other views."""
        progress, prototypes = self.step / self.total, self.student.prototypes
        prototypes = prototypes.detach().lerp(prototypes, float(progress >= 0.01))  # frozen for the first 1 %
        projections = torch.stack(self.run_network(self.student, *views))
        guesses = (self.score(projections, prototypes) / 0.1).log_softmax(-1)
        with torch.no_grad():
            keys = torch.stack(self.run_network(self.teacher, *views[:2]))
            temperature = 0.04 + (self.teacher_temperature - 0.04) * min(progress / 0.1, 1)
            targets = ((self.score(keys, self.teacher.network.prototypes) - self.centre) / temperature).softmax(-1)
        others = guesses.sum(0) - guesses[:2]  # for each of the teacher's views, the sum over the other views
        loss = -(targets * others).sum(-1).mean() / (len(views) - 1)
        terms = {"teacher_entropy": torch.special.entr(targets).sum(-1).mean()}
        return loss, {**terms, "projections": projections[0], "keys": F.normalize(keys, dim=-1).mean(0)}

    def score(self, projections, prototypes):
        """Return the cosines between projections and prototypes."""
        with self.autocast():
            return F.linear(F.normalize(projections, dim=-1), F.normalize(prototypes)).to(projections.dtype)

    def after_update(self, step, total):
        """Update the centre (Equation 4; the mean score is the score of the mean key), and then the teacher."""
        self.centre.lerp_(F.normalize(self.teacher.network.prototypes) @ self.collect("keys").mean(0), 0.1)
        tau = cosine_tau(step, total, self.tau_base) if self.tau_schedule == "cosine" else self.tau_base
        self.teacher.follow(self.student, tau)
