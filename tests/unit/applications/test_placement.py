"""Which replicas may move, and which nodes get an image in advance."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock

import pytest
from tests.support.orchestrator.placement import WITH_CLAIM, claim, node, service

from decube.applications.names import REBALANCE_ANNOTATION
from decube.applications.placement.attempts import report_failure
from decube.applications.placement.prefetcher import (
    SPARE_NODES_MAX,
    find_nodes_to_prefetch,
    new_prefetch_pod,
)
from decube.applications.placement.problems import LASTING, find_placement_problems
from decube.applications.placement.rebalancer import Rebalancer
from decube.applications.placement.rebalancing import (
    find_replaced_pod,
    find_targets,
    is_steady,
    nodes_with_same_image,
    why_replicas_stay,
)
from decube.applications.placement.replicas import PREFETCH_FAILURE, REBALANCE_FAILURE, since_key
from decube.kit.clock import ManualClock
from decube.kube.docker.pods import MAY_COMPLETE
from decube.kube.pods import objects_referenced_by_pod
from decube.kube.unnamed_volumes.protocol import UNSAVED

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.orchestrator.controllers import Json

UNSAVED_FILES = {"type": UNSAVED, "status": "True", "message": '{"written": ["/uploads"]}'}
NOW = datetime(2026, 1, 1, tzinfo=UTC)


def taint(effect: str) -> list[Json]:
    return [{"key": "team", "effect": effect}]


def test_moves_end_when_no_node_has_two_pods_more_than_another() -> None:
    nodes, places = [node("m1"), node("m2"), node("m3")], ["m1"] * 5
    moves = 0
    while targets := find_targets(web := service("web", *places), nodes):
        pod = find_replaced_pod(web, targets[0])
        assert pod is not None
        places[web.pods.index(pod)], moves = targets[0], moves + 1
    assert (sorted(places), moves) == (["m1", "m1", "m2", "m2", "m3"], 3)


def test_no_replica_moves_to_a_node_that_should_not_have_it() -> None:
    down = node("m5")
    down["status"]["conditions"] = []
    others = [node("m2", unschedulable=True), node("m3", taints=taint("PreferNoSchedule")), down]
    assert not find_targets(service("web", "m1", "m1"), [node("m1"), *others])
    pinned = service("web", "m1", "m1", nodeSelector={"kubernetes.io/hostname": "m1"})
    assert not find_targets(pinned, [node("m1"), node("m2")])


@pytest.mark.parametrize(
    "change",
    [
        lambda web: web.deployment["metadata"]["annotations"].clear(),
        lambda web: web.deployment["metadata"]["annotations"].update({REBALANCE_ANNOTATION: "no"}),
        lambda web: web.deployment["spec"].update(strategy={"type": "Recreate"}),
        lambda web: web.deployment["spec"]["strategy"]["rollingUpdate"].update(maxSurge=0),
        lambda web: web.pods[0]["spec"].update(volumes=WITH_CLAIM),
        lambda web: web.pods[0]["status"]["conditions"].append(UNSAVED_FILES),
        lambda web: web.pods[0]["metadata"]["annotations"].update({MAY_COMPLETE: "true"}),
        lambda web: web.pods[0]["spec"]["containers"][0].update(imagePullPolicy="Always"),
    ],
)
def test_replicas_stay_if_a_move_could_lose_or_change_anything(
    change: Callable[[Json], object],
) -> None:
    web = service("web", "m1", "m1")
    assert not why_replicas_stay(web)
    change(web)
    assert why_replicas_stay(web)


@pytest.mark.parametrize(
    "change",
    [
        lambda web: web.deployment["metadata"].update(generation=2),
        lambda web: web.deployment["status"].update(updatedReplicas=1),
        lambda web: web.deployment["spec"].update(paused=True),
        lambda web: web.pods[0]["status"].update(conditions=[]),
    ],
)
def test_nothing_moves_during_a_rollout_or_a_failure(change: Callable[[Json], object]) -> None:
    web = service("web", "m1", "m1")
    assert is_steady(web)
    change(web)
    assert not is_steady(web)


def test_a_move_never_changes_the_version_behind_a_tag() -> None:
    nodes = [node("m1"), node("m2"), node("m3", digest="newer"), node("m4", digest="")]
    assert nodes_with_same_image(service("web", "m1", "m1"), nodes) == {"m1", "m2"}


def test_only_a_few_nodes_that_could_run_a_service_get_its_image() -> None:
    web, old = service("web", "m1"), node("m3", digest="")
    old["status"]["nodeInfo"]["kubeletVersion"] = "v1.37.3+decube.0.7.0"
    unfit = [node("m1", digest=""), node("m2", digest="", taints=taint("NoSchedule")), old]
    assert not find_nodes_to_prefetch(web, unfit, {})
    many = [node(f"m{number}", digest="") for number in range(4, 20)]
    chosen = find_nodes_to_prefetch(web, many, {})
    assert len(chosen) == SPARE_NODES_MAX
    assert not find_nodes_to_prefetch(web, [*map(node, chosen), *many], {})


def test_a_service_with_a_volume_needs_its_image_only_beside_the_copy() -> None:
    database = service("db", "m1", volumes=WITH_CLAIM)
    nodes = [node(name, digest="") for name in ("m1", "m2", "m3")]
    assert not find_nodes_to_prefetch(database, nodes, {"data": claim()})
    assert find_nodes_to_prefetch(database, nodes, {"data": claim("Copying", "m3")}) == ["m3"]


def test_a_prefetching_node_can_read_no_secret_but_the_login() -> None:
    volumes = [{"name": "files", "secret": {"secretName": "files"}}]
    web = service("web", "m1", imagePullSecrets=[{"name": "login"}], volumes=volumes)
    referenced = objects_referenced_by_pod(new_prefetch_pod(web, "m2", []))
    assert {name for kind, _, name in referenced if kind == "secrets"} == {"login"}


@pytest.mark.parametrize(
    ("key", "reason"),
    [(PREFETCH_FAILURE, "PrefetchFailed"), (REBALANCE_FAILURE, "RebalanceFailed")],
)
async def test_a_failure_that_lasts_is_a_problem(key: str, reason: str) -> None:
    """Only the verdict of `apps status` showed it, so no alert told of it."""
    web, api = service("web", "m1", "m1"), AsyncMock()
    for message, now in (("first", NOW), ("second", NOW + LASTING / 2)):
        await report_failure(api, web, key, message, now)
        web.replica_set["metadata"] |= api.patch.call_args.args[-1]["metadata"]
    assert not find_placement_problems([web.replica_set], {}, NOW + LASTING / 2)
    (problem,) = find_placement_problems([web.replica_set], {}, NOW + LASTING)
    assert (problem.subject, problem.reason) == ("Application shop/shop", reason)
    assert problem.message.endswith(": second")
    web.replica_set["metadata"]["annotations"][since_key(key)] = "2020-01-01"
    assert not find_placement_problems([web.replica_set], {}, NOW + LASTING)


def test_steps_that_keep_failing_are_one_problem_of_an_application() -> None:
    """They were only logged."""
    sets = [service(name, "m1").replica_set for name in ("web", "worker")]
    problems = find_placement_problems(sets, {"shop": (NOW, "denied")}, NOW + LASTING)
    assert [problem.reason for problem in problems] == ["PlacementFailed"]


async def test_a_failure_ends_when_a_service_turns_moves_off() -> None:
    web, api = service("web", "m1", "m1"), AsyncMock()
    web.replica_set["metadata"]["annotations"][REBALANCE_FAILURE] = "no room"
    web.deployment["metadata"]["annotations"][REBALANCE_ANNOTATION] = "false"
    await Rebalancer(api, AsyncMock(), ManualClock()).step([web], [node("m1"), node("m2")])
    assert api.patch.call_args.args[-1]["metadata"]["annotations"][REBALANCE_FAILURE] is None
