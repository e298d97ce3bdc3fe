"""Test that a method has one colour."""

from harness.config.experiment.labels import FILE_TITLES, UNTRAINED_TITLE
from harness.reporting.figures.colours import choose_colour

OF_THE_PAPER = ("BYOL", "SimCLR", "Supervised", UNTRAINED_TITLE)


def test_the_methods_that_come_with_the_project_differ_in_colour() -> None:
    methods = [*OF_THE_PAPER, *FILE_TITLES.values()]
    assert len(set(map(choose_colour, methods))) == len(methods)


def test_a_variant_has_the_colour_of_its_method() -> None:
    assert choose_colour("SimCLR (repro)") == choose_colour("SimCLR")
    assert choose_colour("mine, τ base 0.9") == choose_colour("mine")


def test_no_other_method_looks_like_one_of_the_paper() -> None:
    others = {choose_colour(f"method{number}") for number in range(50)}
    assert others.isdisjoint(map(choose_colour, OF_THE_PAPER))
