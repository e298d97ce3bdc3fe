"""The methods that pretrain an encoder, one in each file. Start with byol.py."""

from harness.specs.own_method import method

__all__ = ["method"]
