"""FlowSchemas classify requests, and priority levels limit how many of them run."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import Request
from tests.support.orchestrator.control_plane import new_control_plane

from decube.access.users import User
from decube.apiserver.flow_control.matching import RequestDigest, matches_flow_schema
from decube.apiserver.flow_control.priority_levels import (
    LENIENT_WAIT_S_MAX,
    SEATS,
    WAIT_S_MAX,
    SeatAllocator,
)
from decube.kit.clock import ManualClock
from decube.kube.flow_control import AUTO_UPDATE, default_flow_schemas, default_priority_levels
from decube.kube.kinds import PRIORITY_LEVEL_CONFIGURATIONS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.orchestrator.control_plane import ControlPlane

API = "/apis/flowcontrol.apiserver.k8s.io/v1"
MERGE = "application/merge-patch+json"
USER = ("system:authenticated",)
NODE = ("system:nodes", *USER)
ACCOUNT = ("system:serviceaccounts", *USER)
SYSTEM_ACCOUNT = "system:serviceaccount:kube-system:a"
LEASES = ("coordination.k8s.io", "leases", "", "kube-system")
QUEUE = {"type": "Queue", "queuing": {"queues": 8, "handSize": 1, "queueLengthLimit": 3}}


@pytest.mark.parametrize(
    ("digest", "schema"),
    [
        (RequestDigest("a", ("system:masters",), "get", "", "pods"), "exempt"),
        (RequestDigest("a", USER, "get", path="/readyz/etcd"), "probes"),
        (RequestDigest("a", USER, "get", path="/readyz-not"), "global-default"),
        (RequestDigest("n", NODE, "patch", "", "nodes", "status"), "system-node-high"),
        (RequestDigest("n", NODE, "get", "", "nodes", "proxy"), "system-nodes"),
        (RequestDigest("n", NODE, "list", "coordination.k8s.io", "leases"), "system-nodes"),
        (
            RequestDigest(SYSTEM_ACCOUNT, ACCOUNT, "update", *LEASES),
            "system-leader-election",
        ),
        (
            RequestDigest(SYSTEM_ACCOUNT, ACCOUNT, "list", *LEASES),
            "kube-system-service-accounts",
        ),
        (
            RequestDigest("system:serviceaccount:a:b", ACCOUNT, "get", *LEASES),
            "service-accounts",
        ),
    ],
)
def test_the_default_schemas_classify_requests(digest: RequestDigest, schema: str) -> None:
    schemas = default_flow_schemas().items()
    assert next(name for name, spec in schemas if matches_flow_schema(digest, spec)) == schema


def limited(shares: int, response: object = QUEUE, **fields: int) -> Any:  # noqa: ANN401 - a spec
    limits = {"nominalConcurrencyShares": shares, "limitResponse": response, **fields}
    return {"type": "Limited", "limited": limits}


def fill(seats: SeatAllocator, name: str) -> int:
    """Take all seats that a level can get, and return their number."""
    return sum(seats.try_acquire_seat(seats.levels[name]) for _ in range(2 * SEATS))


async def settle() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


def test_a_level_borrows_idle_seats_and_the_lender_keeps_its_own() -> None:
    seats = SeatAllocator(ManualClock())
    capped = limited(1, borrowingLimitPercent=10)
    seats.configure(
        {"capped": capped, "free": limited(1), "lender": limited(4, lendablePercent=25)}
    )
    assert [fill(seats, name) for name in seats.levels] == [110, 190, 400]


async def test_flows_take_turns_and_a_full_queue_rejects_only_its_flow() -> None:
    clock = ManualClock()
    seats, served = SeatAllocator(clock), []
    seats.configure({"a": limited(1)})
    level = seats.levels["a"]
    fill(seats, "a")

    async def request(user: str) -> None:
        served.append(
            (user, await seats.wait_for_seat_or_rejection_reason(level, ("schema", user)))
        )

    users = ("busy", "busy", "busy", "busy", "gone", "quiet")
    tasks = [asyncio.create_task(request(user)) for user in users]
    await settle()
    tasks[4].cancel()
    for _ in range(3):
        await settle()
        seats.release(level)
    await settle()
    await clock.advance(WAIT_S_MAX)
    await asyncio.wait(tasks)
    assert served == [
        ("busy", "queue-full"),
        ("busy", ""),
        ("quiet", ""),
        ("busy", ""),
        ("busy", "time-out"),
    ]
    assert (level.executing, level.waiting, level.queues) == (SEATS, 0, {})


async def test_the_default_levels_delay_a_flood_but_reject_nothing() -> None:
    clock = ManualClock()
    seats = SeatAllocator(clock)
    seats.configure(default_priority_levels())
    level = seats.levels["global-default"]
    fill(seats, "global-default")
    flood = asyncio.gather(
        *(seats.wait_for_seat_or_rejection_reason(level, ("schema", "a")) for _ in range(1000))
    )
    await settle()
    assert level.waiting == 300
    await clock.advance(LENIENT_WAIT_S_MAX)
    assert set(await flood) == {""}


@pytest.fixture
async def plane() -> AsyncIterator[ControlPlane]:
    async with new_control_plane() as started:
        await started.until(lambda: len(started.all("FlowSchema")) == 11, "the default objects")
        yield started


async def test_a_schema_applies_once_its_level_exists(plane: ControlPlane) -> None:
    def dangling() -> str:
        conditions = (item["status"].get("conditions", ()) for item in plane.all("FlowSchema", "a"))
        return "".join(condition["status"] for listed in conditions for condition in listed)

    async def get_namespaces() -> tuple[int, str]:
        response = await plane.api.exchange(Request("GET", "/api/v1/namespaces"))
        return response.status, dict(response.headers)["x-kubernetes-pf-prioritylevel-uid"]

    plane.api.guard.user = User(name="ann", groups=USER, method="token")
    spec = default_flow_schemas()["global-default"] | {"matchingPrecedence": 5}
    spec["priorityLevelConfiguration"] = {"name": "one"}
    await plane.create({"kind": "FlowSchema", "metadata": {"name": "a"}, "spec": spec})
    await plane.until(lambda: dangling() == "True", "the schema is dangling")
    (default,) = plane.all("PriorityLevelConfiguration", "global-default")
    assert await get_namespaces() == (200, default["metadata"]["uid"])

    one_seat = limited(0, {"type": "Reject"}, borrowingLimitPercent=0)
    level = {"kind": "PriorityLevelConfiguration", "metadata": {"name": "one"}, "spec": one_seat}
    uid = (await plane.create(level))["metadata"]["uid"]
    await plane.until(lambda: dangling() == "False", "the level is found")
    assert set(await asyncio.gather(*(get_namespaces() for _ in range(20)))) == {
        (200, uid),
        (429, uid),
    }
    assert (await plane.api.send(Request("GET", "/api/v1/namespaces/absent"))).status == 404
    metrics = (await plane.api.exchange(Request("GET", "/metrics"))).content
    assert b'_current_executing_requests{priority_level="one"} 1\n' in metrics
    assert b'priority_level="one",reason="concurrency-limit"}' in metrics


async def test_a_level_of_an_earlier_release_gets_its_defaults(plane: ControlPlane) -> None:
    """Its shares were stored as null, which failed a request and disabled all levels."""
    queue = {"type": "Queue", "queuing": {"queues": 0, "handSize": 0, "queueLengthLimit": 0}}
    limits = {"nominalConcurrencyShares": None, "limitResponse": queue}
    level = {
        "metadata": {"name": "old", "uid": "1"},
        "spec": {"type": "Limited", "limited": limits},
    }
    await plane.put(PRIORITY_LEVEL_CONFIGURATIONS.key("", "old"), json.dumps(level).encode())
    await plane.until(lambda: plane.all("PriorityLevelConfiguration", "old"), "it is cached")
    metrics = (await plane.api.exchange(Request("GET", "/metrics"))).content
    assert b'_nominal_limit_seats{priority_level="old"} 66\n' in metrics


async def test_default_objects_return_unless_an_administrator_takes_them_over(
    plane: ControlPlane,
) -> None:
    def precedences() -> list[int]:
        names = ("probes", "system-nodes", "service-accounts")
        return [
            s["spec"]["matchingPrecedence"] for name in names for s in plane.all("FlowSchema", name)
        ]

    async def patch(name: str, **annotations: str) -> int:
        body = {"metadata": {"annotations": annotations}, "spec": {"matchingPrecedence": 7}}
        return (
            await plane.api.send(Request("PATCH", f"{API}/flowschemas/{name}", body, MERGE))
        ).status

    await plane.api.send(Request("DELETE", f"{API}/flowschemas/probes"))
    assert await patch("catch-all", **{AUTO_UPDATE: "false"}) == 422
    assert await patch("system-nodes") == 200
    assert await patch("service-accounts", **{AUTO_UPDATE: "false"}) == 200
    await plane.until(lambda: precedences() == [2, 500, 7], "the defaults are restored")
