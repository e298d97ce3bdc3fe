"""`harness pretrain`: train an encoder on a folder of images."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from harness.commands.arguments import positive_int, read_default_profile
from harness.commands.grammar import AddSetting
from harness.commands.output import print_lines
from harness.commands.submit import Submission, add_submit_arguments
from harness.core.notice import print_line
from harness.study.plans import announce_work
from harness.study.pretrain import BATCH, CONTINUED_EPOCHS, EPOCHS, PretrainOptions, plan_pretraining, run_pretraining
from harness.study.study import RunsFailedError


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "images", metavar="FOLDER", help="images at any depth, parquet files such as 'data/*.parquet', or a dataset"
    )
    parser.add_argument(
        "--encoder",
        help="weights to continue from, such as timm/resnet18.a1_in1k or a file, or an architecture without weights, "
        "such as resnet50 or timm/vit_small_patch16_224 (default: a ResNet-18)",
    )
    parser.add_argument("--from-scratch", action="store_true", help="use the encoder's architecture, not its weights")
    parser.add_argument("--method", default="byol", help="byol (default), simclr, or the .py file of a method")
    epochs = f"default: {EPOCHS}, or {CONTINUED_EPOCHS} from given weights"
    parser.add_argument("--epochs", type=positive_int, metavar="N", help=epochs)
    parser.add_argument("--batch", type=positive_int, default=BATCH, metavar="N", help="default: %(default)s")
    parser.add_argument(
        "--image-size", type=positive_int, metavar="N", help="default: that of the encoder, or of the images up to 224"
    )
    parser.add_argument(
        "--evaluate-on", metavar="LABELLED", help="a folder of classes, parquet files or a dataset; default: none"
    )
    parser.add_argument("--set", action=AddSetting, default={}, metavar="SETTING=VALUE", help="any other setting")
    parser.add_argument("--debug", action="store_true", help="run in this process, where print and breakpoint() work")
    parser.add_argument("--name", help="of the experiment; default: pretrain- and the name of the folder")
    parser.add_argument("--anyway", action="store_true", help="start on a CPU even if it takes more than an hour")
    parser.add_argument("--plan", action="store_true", help="prepare the images and show the cost, but train nothing")
    add_submit_arguments(parser, Submission(check_job))
    parser.set_defaults(command=pretrain, profile=read_default_profile())


def pretrain(**arguments: Any) -> int:
    """Pretrain an encoder on the user's images; return 1 if a run has failed or diverged."""
    try:
        return 0 if run_pretraining(PretrainOptions(**arguments), print_line) or arguments["plan"] else 1
    except RunsFailedError as error:
        print_lines(error.report.lines)
        return 1


def check_job(_gpus: dict[str, Any], **arguments: Any) -> bool:
    announce_work(plan_pretraining(PretrainOptions(**arguments), print_line).check(), print_line)
    return not arguments["plan"]
