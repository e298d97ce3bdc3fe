"""SimSiam (Chen and He, 2021, arXiv:2011.10566): BYOL without an EMA target network."""

from torch.nn import functional as F

from harness.methods import ParameterGroup, Siamese, method


@method(
    predictor=True,
    target="stop_gradient",
    loss_range=(-1, 1),
    recipe={
        "data.views": "moco",
        "data.augmentation_style": "torchvision",
        "data.interpolation": "bilinear",
        "model.init": "torchvision",
        "model.head_bias": True,
        "model.projector": (2048, 2048, 2048),
        "model.output_norm": True,
        "model.predictor": (512, 2048),
        "model.residual_scale": 0.0,
        "optimizer.name": "sgd",
        "optimizer.base_lr": 0.05,
        "optimizer.weight_decay": 1e-4,
        "optimizer.no_decay": (),
        "schedule.warmup_epochs": 0,
        "schedule.batch_size": 512,
        "schedule.bn_batch_size": 512,
        "linear.optimizer": "lars",
        "linear.learning_rates": (1.0, 0.5, 0.2, 0.1, 0.05),  # released: 0.1
        "linear.epochs": 90,
        "linear.batch_size": 4096,
        "note": "unlike its release, with Nesterov momentum and a learned scale in the projector's last norm",
    },
)
class SimSiam(Siamese):
    """Predicts each view's projection from the other view, with a stop-gradient on the target."""

    def __init__(self, spec, encoder, constant_predictor_rate: bool = True, predict: bool = True):
        super().__init__(spec, encoder)
        if predict:  # Section 4.2
            self.parameter_groups = {"predictor": ParameterGroup(constant_rate=constant_predictor_rate)}
        else:
            self.predictor = None

    def terms(self, batch):
        """Return Equation 4: the negative cosine similarity, as a mean over both directions."""
        (p1, p2), (t1, t2) = batch.predictions, batch.targets
        return -(F.cosine_similarity(p1, t2) + F.cosine_similarity(p2, t1)).mean() / 2
