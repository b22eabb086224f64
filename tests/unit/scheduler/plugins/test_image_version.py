"""The replacement of a lost pod runs the same version of its image, if any node has that."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.orchestrator.placement import node, service

from decube.kube.taints import TAINT_UNREACHABLE
from decube.scheduler import structs
from decube.scheduler.cache.cache import AssignedPod, SchedulerCache
from decube.scheduler.framework import Framework
from decube.scheduler.pod_info import PodInfoCache

if TYPE_CHECKING:
    from tests.support.orchestrator.controllers import Json

LOST = node("m1", taints=[{"key": TAINT_UNREACHABLE, "effect": "NoSchedule"}])
ROOMY = node("m9", memory="64Gi", digest="b")


def node_of_replacement(pod: Json, *nodes: Json) -> str:
    cache = SchedulerCache()
    for item in (LOST, *nodes):
        cache.nodes.add_or_update_node(msgspec.convert(item, structs.Node))
    info = PodInfoCache().get_or_create(msgspec.convert(pod, structs.Pod))
    cache.add_pod(("shop", "lost"), AssignedPod(info, "m1"))
    return Framework(cache).find_best_node(info).node


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([node("m2"), node("m3", "64Gi", digest="")], "m2"),
        ([node("m3", digest="")], "m3"),
        ([], "m9"),
    ],
)
def test_another_version_is_the_last_choice(others: list[Json], expected: str) -> None:
    """The emptiest node got the pod, so a short cut upgraded or downgraded the application."""
    assert node_of_replacement(service("web", "m1").pods[0], ROOMY, *others) == expected


def test_other_pods_are_scheduled_as_in_kubernetes() -> None:
    plain: Json = service("web", "m1").pods[0]
    plain["metadata"]["labels"] = {}
    pulling: Json = service("web", "m1").pods[0]
    pulling["spec"]["containers"][0]["imagePullPolicy"] = "Always"
    assert [node_of_replacement(pod, ROOMY, node("m2")) for pod in (plain, pulling)] == ["m9"] * 2
