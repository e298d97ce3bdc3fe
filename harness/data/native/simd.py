"""Provide vectors of 16 floats to compiled code, for loops in which numba does not use vector instructions by itself.

A vector of 16 floats takes one register with AVX-512, two with AVX2, and four with NEON. Positions in an array count
its elements in memory order, and nothing checks that a position is inside the array.
"""

from typing import Any

import numpy as np
from llvmlite import ir
from numba import types
from numba.core import cgutils
from numba.extending import intrinsic, models, register_model
from numpy.typing import NDArray

from harness.data.native.jit_cache import kernel

LANES = 16
_FLOATS = ir.VectorType(ir.FloatType(), LANES)


class FloatVector(types.Type):
    """The numba type of a vector of 16 floats."""

    def __init__(self) -> None:
        super().__init__(name="Lanes")


float_vector = FloatVector()


@register_model(FloatVector)
class _Model(models.PrimitiveModel):
    def __init__(self, manager: Any, frontend_type: Any) -> None:
        super().__init__(manager, frontend_type, _FLOATS)


@intrinsic
def splat(_context: Any, value: Any) -> Any:
    """Return a vector whose 16 elements have the same value."""

    def code(_context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
        first_lane = builder.insert_element(ir.Constant(_FLOATS, ir.Undefined), arguments[0], ir.IntType(32)(0))
        return _select_lanes(builder, first_lane, [0] * LANES)

    return float_vector(types.float32), code


@intrinsic
def add(_context: Any, a: Any, b: Any) -> Any:
    """Return the sum of two vectors."""

    def code(_context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
        return builder.fadd(*arguments)

    return float_vector(float_vector, float_vector), code


@intrinsic
def multiply(_context: Any, a: Any, b: Any) -> Any:
    """Return the product of two vectors."""

    def code(_context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
        return builder.fmul(*arguments)

    return float_vector(float_vector, float_vector), code


@intrinsic
def multiply_add(_context: Any, a: Any, b: Any, c: Any) -> Any:
    """Return a * b + c, computed for each element of three vectors."""

    def code(_context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
        a, b, c = arguments
        return builder.fadd(builder.fmul(a, b, flags=("contract",)), c, flags=("contract",))

    return float_vector(float_vector, float_vector, float_vector), code


@intrinsic
def load(_context: Any, array: Any, start: Any) -> Any:
    """Load 16 elements of a float32 array."""

    def code(context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
        array_value, start_value = arguments
        return builder.load(_address(context, builder, array, array_value, start_value, _FLOATS), align=4)

    return float_vector(array, types.int64), code


@intrinsic
def store(_context: Any, array: Any, start: Any, value: Any) -> Any:
    """Store a vector in 16 elements of a float32 array."""

    def code(context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
        array_value, start_value, value = arguments
        builder.store(value, _address(context, builder, array, array_value, start_value, _FLOATS), align=4)
        return context.get_dummy_value()

    return types.void(array, types.int64, float_vector), code


@intrinsic
def scatter(_context: Any, array: Any, start: Any, value: Any) -> Any:
    """Store a vector in a float32 array as four groups of four elements; the groups start LANES elements apart."""

    def code(context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
        array_value, start_value, value = arguments
        for part in range(4):
            four = _select_lanes(builder, value, list(range(4 * part, 4 * part + 4)))
            index = builder.add(start_value, ir.IntType(64)(LANES * part))
            builder.store(four, _address(context, builder, array, array_value, index, four.type), align=4)
        return context.get_dummy_value()

    return types.void(array, types.int64, float_vector), code


def _pixel_loader(channels: int) -> Any:
    # a pixel has red, green and blue; the fourth element of its group is the byte that follows, which is not used
    picked = [min(channels * pixel + lane, 4 * channels - 1) for pixel in range(4) for lane in range(4)]

    @intrinsic
    def load_group(_context: Any, array: Any, start: Any) -> Any:
        def code(context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
            array_value, start_value = arguments
            bytes_type = ir.VectorType(ir.IntType(8), 4 * channels)
            place = _address(context, builder, array, array_value, start_value, bytes_type)
            return builder.uitofp(_select_lanes(builder, builder.load(place, align=1), picked), _FLOATS)

        return float_vector(array, types.int64), code

    return load_group


def _pixel_storer(channels: int) -> Any:
    @intrinsic
    def store_pixels(_context: Any, array: Any, starts: Any, value: Any) -> Any:
        def code(context: Any, builder: Any, _signature: Any, arguments: Any) -> Any:
            array_value, starts_value, value = arguments
            levels = _to_pixel_values(builder, value, array.dtype)
            for pixel, start in enumerate(cgutils.unpack_tuple(builder, starts_value)):
                part = _select_lanes(builder, levels, list(range(4 * pixel, 4 * pixel + channels)))
                builder.store(part, _address(context, builder, array, array_value, start, part.type), align=1)
            return context.get_dummy_value()

        return types.void(array, starts, float_vector), code

    return store_pixels


def _to_pixel_values(builder: Any, value: Any, dtype: Any) -> Any:
    """Clip values to 0 .. 255, then round them for a uint8 array, or divide them by 255 for a float32 array."""
    for bound, beyond in ((0.0, "<"), (255.0, ">")):
        limit = ir.Constant(_FLOATS, [bound] * LANES)
        value = builder.select(builder.fcmp_ordered(beyond, value, limit, flags=("nnan", "nsz")), limit, value)
    if dtype == types.float32:
        return builder.fmul(value, ir.Constant(_FLOATS, [1 / 255] * LANES))
    raised = builder.fadd(value, ir.Constant(_FLOATS, [0.5] * LANES))
    return builder.trunc(
        builder.fptosi(raised, ir.VectorType(ir.IntType(32), LANES)), ir.VectorType(ir.IntType(8), LANES)
    )


def _address(context: Any, builder: Any, array_type: Any, array: Any, start: Any, vector: Any) -> Any:
    """Return the address of the array elements from which a vector is loaded, or in which it is stored."""
    data = context.make_array(array_type)(context, builder, array).data
    return builder.bitcast(builder.gep(data, [start]), vector.as_pointer())


def _select_lanes(builder: Any, vector: Any, which: list[int]) -> Any:
    """Return a new vector that contains the selected elements of a vector."""
    mask = ir.Constant(ir.VectorType(ir.IntType(32), len(which)), which)
    return builder.shuffle_vector(vector, vector, mask)


# These functions load four neighbouring uint8 pixels, each into four elements of a vector.
load_rgb = _pixel_loader(3)
load_rgbx = _pixel_loader(4)
# These functions store four pixels of three values each at four positions.
# store_rgbx is faster than store_rgb, but also overwrites the value after each pixel.
store_rgbx = _pixel_storer(4)
store_rgb = _pixel_storer(3)


@kernel
def load_pixels(pixels: NDArray[np.uint8], start: int) -> Any:
    """Load a group of pixels as floats; every fourth value is unused, because a pixel has only three colours."""
    if pixels.shape[2] == 3:
        return load_rgb(pixels, start)
    return load_rgbx(pixels, start)


@kernel
def aligned_zeros(count: int) -> NDArray[np.float32]:
    """Allocate zeros that start at a cache line, because reading across the end of a cache line takes twice as long."""
    buffer = np.zeros(count + LANES, np.float32)
    skip = (-buffer.ctypes.data // 4) % LANES
    return buffer[skip : skip + count]
