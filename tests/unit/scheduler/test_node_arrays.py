"""The core's arrays compute like Python's numbers, and the node table keeps its sums exact."""

from __future__ import annotations

import math
import operator
from typing import TYPE_CHECKING

import msgspec
import pytest

from decube._native import NodeMask, NodeValues
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.framework import Framework
from decube.scheduler.pod_info import PodInfo, PodInfoCache
from decube.scheduler.structs import Node, Pod

if TYPE_CHECKING:
    from collections.abc import Callable


def array(*numbers: float) -> NodeValues:
    values = NodeValues(len(numbers))
    for row, number in enumerate(numbers):
        values[row] = number
    return values


@pytest.mark.parametrize("name", ["add", "sub", "mul", "truediv", "floordiv"])
def test_arithmetic_is_that_of_python(name: str) -> None:
    apply, left, right = getattr(operator, name), (0, 7, -7, 2**50 - 1), (5, 2, 2, 4)
    assert list(apply(array(*left), array(*right))) == list(map(apply, left, right, strict=False))
    assert list(apply(array(*left), 3)) == [apply(number, 3) for number in left]


def test_floor_is_exact_at_halves_and_for_large_numbers() -> None:
    sizes = (0, 1e-300, 0.5, math.nextafter(1, 0), 1, 1.5, 2.5, 2**52 - 0.5, 2**52 + 1, 1e300)
    numbers = [sign * size for size in sizes for sign in (1, -1)]
    assert list(array(*numbers).floor()) == list(map(math.floor, numbers))


def test_groups_are_summed_and_counted() -> None:
    values, groups = array(1, 2, 3, 4), array(1, 4, 1, 0)
    assert list(values.sum_by_group(groups)) == [4, 2, 4, 0]
    assert (groups.count_groups(values > 0), groups.count_groups(values < 4)) == (3, 2)


def test_a_mask_behaves_like_a_set_of_rows() -> None:
    mask = array(*range(1000)) > 299
    assert (mask.count(), mask.nth_row(5), (~mask).rows()) == (700, 305, list(range(300)))
    shared = mask
    mask &= ~mask
    assert (bool(mask), bool(shared)) == (False, True)


@pytest.mark.parametrize(
    ("misuse", "error"),
    [
        (lambda: NodeMask(2) & NodeMask(3), ValueError),
        (lambda: NodeValues(2) + NodeValues(3), ValueError),
        (lambda: NodeValues(2).max(NodeMask(3)), ValueError),
        (lambda: NodeValues(2).put([0, 1], NodeValues(1)), ValueError),
        (lambda: NodeValues(2).take([2]), IndexError),
        (lambda: NodeMask(2).nth_row(0), IndexError),
    ],
)
def test_misuse_raises(misuse: Callable[[], object], error: type[Exception]) -> None:
    with pytest.raises(error):
        misuse()


def pod_requesting(cpu: str) -> PodInfo:
    spec = {"containers": [{"resources": {"requests": {"cpu": cpu}}}]}
    return PodInfoCache().get_or_create(msgspec.convert({"metadata": {}, "spec": spec}, Pod))


@pytest.mark.parametrize("huge", ["1e30", "1e999"])
def test_a_huge_request_does_not_fit_and_leaves_no_trace(huge: str) -> None:
    """Such a request raised `OverflowError`, also in the middle of an update of the cache."""
    cache = SchedulerCache()
    node = {"metadata": {"name": "a"}, "status": {"allocatable": {"cpu": "1", "pods": "9"}}}
    cache.nodes.add_or_update_node(msgspec.convert(node, Node))

    def fits(cpu: str) -> bool:
        return bool(Framework(cache).find_best_node(pod_requesting(cpu)).node)

    assert not fits(huge)
    for cpu in ("1m", huge):
        cache.add_pod(("default", cpu), AssignedPod(pod_requesting(cpu), "a"))
    assert not fits("1m")
    cache.remove_pod(("default", huge))
    assert (fits("999m"), fits("1")) == (True, False)
