"""Check that imported encoders can pad their inputs like TensorFlow's option SAME."""

from __future__ import annotations

import pytest
import torch
from torch import nn
from torch.nn import functional as F

from harness.models.interop.resnets import DEEPMIND_CONVENTIONS, build_imported_encoder, use_same_padding

RELEASED = {"tiny": "basic-64-1x8-1x8-1x8-1x8", "small": "bottleneck-64-2x4-2x8-2x16-2x32"}


@pytest.mark.parametrize("side", [7, 8, 9, 12])
@pytest.mark.parametrize("kernel", [3, 7])
def test_same_padding_by_brute_force(side: int, kernel: int) -> None:
    """Check TensorFlow's SAME padding: ceil(side / 2) windows, and any extra pixel of padding right and below."""
    conv = nn.Conv2d(1, 1, kernel, 2, kernel // 2, bias=False)
    x = torch.randn(1, 1, side, side + 1)
    weight = conv.weight.detach().clone()
    use_same_padding(conv)
    rows, columns = -(-side // 2), -(-(side + 1) // 2)
    before = [max((n - 1) * 2 + kernel - s, 0) // 2 for n, s in ((rows, side), (columns, side + 1))]
    canvas = torch.zeros(side + 2 * kernel, side + 1 + 2 * kernel)
    canvas[before[0] : before[0] + side, before[1] : before[1] + side + 1] = x[0, 0]
    got = conv(x)[0, 0]
    assert got.shape == (rows, columns)
    for i in range(rows):
        for j in range(columns):
            window = canvas[2 * i : 2 * i + kernel, 2 * j : 2 * j + kernel]
            torch.testing.assert_close(got[i, j], (window * weight[0, 0]).sum())


def test_same_padding_changes_no_names() -> None:
    """Check that TensorFlow's padding changes no tensor names, and changes outputs only for even image sizes."""
    plain, same = (
        build_imported_encoder(RELEASED["tiny"], 1),
        build_imported_encoder(RELEASED["tiny"], 1, DEEPMIND_CONVENTIONS),
    )
    same.load_state_dict(plain.state_dict())
    x = torch.randn(2, 3, 65, 65)
    with torch.no_grad():
        torch.testing.assert_close(same.eval()(x), plain.eval()(x))
        assert not torch.allclose(same(x[..., 1:, 1:]), plain(x[..., 1:, 1:]), atol=1e-3)
    pool = nn.MaxPool2d(3, 2, 1)
    use_same_padding(pool)
    x = F.relu(torch.randn(1, 1, 8, 8))
    assert torch.equal(pool(x)[0, 0, -1, -1], x[0, 0, 6:, 6:].max())
