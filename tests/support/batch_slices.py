"""Simulate ranks in one process: each rank has a slice of the batch, and can gather the whole batch."""

from collections.abc import Callable, Iterator

from torch import Tensor

Gather = Callable[[Tensor], Tensor]


def slice_for_ranks(whole: list[Tensor], ranks: int) -> Iterator[tuple[list[Tensor], Gather, int]]:
    """Yield for each rank its slices of the tensors, a gather function, and the start of the slices.

    The gather function returns the whole tensor that a slice belongs to.
    """
    size = len(whole[0]) // ranks
    for start in range(0, size * ranks, size):
        found = {tensor[start:].data_ptr(): tensor for tensor in whole}
        yield [x[start : start + size] for x in whole], lambda part, found=found: found[part.data_ptr()], start
