"""Test the settings of examples/solo_learn that the comparison of optimizer steps does not cover."""

import pytest

from harness import Study
from harness.specs.metrics import ONLINE_TOP1
from harness.specs.style import ViewStyle
from tests.support import CHECKOUT

# from bash_files/pretrain/cifar and solo/args/utils.py of solo-learn at fca55e3
JITTER = {"byol": (0.4, 0.4, 0.2, 0.1), "simclr": (0.8, 0.8, 0.8, 0.2)}
BLUR_AND_SOLARIZE = {"byol": [(0.0, 0.0), (0.0, 0.2)], "simclr": [(0.5, 0.0), (0.5, 0.0)]}


@pytest.mark.usefixtures("own_checkout")
def test_the_examples_have_the_data_schedule_and_online_results_of_their_source() -> None:
    study = Study(CHECKOUT / "examples" / "solo_learn" / "experiment.yaml", profile="imagenet")
    (table_spec,) = study.resolved.table_specs
    cell_seeds = {cell_seed.cell_id: cell_seed for cell_seed in table_spec.cell_seeds}
    (layout,) = study.resolved.layouts.values()
    for method, top1 in (("byol", 92.58), ("simclr", 90.74)):
        run = cell_seeds[method].pretraining
        schedule = run.schedule
        assert (schedule.epochs, schedule.warmup_epochs) == (1000, 10)
        assert schedule.batch_size == schedule.bn_batch_size == 256
        assert (run.data.dataset, run.images, run.data.image_size) == ("cifar10", 50_000, 32)
        assert run.style == ViewStyle("torchvision", "bicubic")
        assert run.normalisation == ((0.4914, 0.4822, 0.4465), (0.247, 0.243, 0.261))
        views = (run.data.views.first, run.data.views.second)
        assert [(view.blur_prob, view.solarize_prob) for view in views] == BLUR_AND_SOLARIZE[method]
        for view in views:
            assert (view.brightness, view.contrast, view.saturation, view.hue) == JITTER[method]
            assert (view.crop_scale, view.flip_prob) == ((0.08, 1.0), 0.5)
            assert (view.color_jitter_prob, view.grayscale_prob) == (0.8, 0.2)
        assert cell_seeds[method].evaluation.data.dataset == "cifar10"
        assert study.resolved.table_specs[0].find_cell(method).at_paper_scale, "otherwise the table gives no verdict"
        assert {metric: number.mean for metric, number in layout.paper[method].items()} == {ONLINE_TOP1: top1}
