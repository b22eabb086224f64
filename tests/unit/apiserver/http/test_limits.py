"""One user cannot use the lists and watches of all."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import ExitStack, suppress

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.apiserver.http.limits import InFlightLimiter, InFlightLimits, is_optional_watch
from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.http.responses import error_response
from decube.kube import kinds
from decube.kube.errors import StatusError

PODS = "/api/v1/pods"


def test_requests_above_a_limit_are_rejected_until_others_end() -> None:
    """The number of lists and watches had no limit."""
    limit = InFlightLimiter("lists", running_max=3, per_user_max=2)
    with limit.hold_in_flight_slot("a"):
        with limit.hold_in_flight_slot("a"):
            with (
                pytest.raises(StatusError, match="a runs 2 lists") as rejected,
                limit.hold_in_flight_slot("a"),
            ):
                pass
            response = error_response(rejected.value)
            assert response.status == 429
            assert (b"retry-after", b"1") in response.headers
            with (
                limit.hold_in_flight_slot("b"),
                pytest.raises(StatusError, match="runs 3 lists"),
                limit.hold_in_flight_slot("c"),
            ):
                pass
        with limit.hold_in_flight_slot("a"):
            pass


def test_greedy_tenants_leave_room_for_another() -> None:
    """Two users could take all 200 lists."""
    limit = InFlightLimiter("lists", running_max=200, per_user_max=100)
    with ExitStack() as stack:
        held = Counter[str]()
        for tenant in "abcd":
            with suppress(StatusError):
                while True:
                    stack.enter_context(limit.hold_in_flight_slot(tenant))
                    held[tenant] += 1
    assert held == {"a": 100, "b": 50, "c": 25, "d": 13}


async def test_lists_and_watches_above_their_limits_are_rejected() -> None:
    async with embedded() as store:
        api = OwnApi(store, limits=InFlightLimits(lists=2, watches=1))
        await api.start()
        assert (await api.send(Request("GET", PODS))).status == 200
        lists = await asyncio.gather(*(api.send(Request("GET", PODS)) for _ in range(3)))
        assert sorted(response.status for response in lists) == [200, 200, 429]
        assert (await api.send(Request("GET", PODS))).status == 200
        watch = Request("GET", f"{PODS}?watch=true")
        watches = [asyncio.create_task(api.send(watch)) for _ in range(2)]
        (ended,), (running,) = await asyncio.wait(watches, return_when=asyncio.FIRST_COMPLETED)
        rejected = ended.result()
        assert (rejected.status, rejected.item["reason"]) == (429, "TooManyRequests")
        assert rejected.item["details"] == {"retryAfterSeconds": 1}
        running.cancel()


def test_the_volume_watches_of_nodes_leave_room_for_all_others() -> None:
    """With 500 nodes they could use up the total, so that no further agent saw its pods."""
    node, volume = "system:node:a", ResourceRequest(kinds.SECRETS, "watch", "shop")
    assert is_optional_watch(node, volume)
    assert not is_optional_watch("ada", volume)
    for essential in (volume._replace(kind=kinds.PODS), volume._replace(namespace="kube-system")):
        assert not is_optional_watch(node, essential)

    hold = InFlightLimiter("watches", running_max=3, per_user_max=2).hold_in_flight_slot
    with hold("a"), hold("b", is_optional=True):
        with pytest.raises(StatusError, match="runs 2 watches"), hold("c", is_optional=True):
            pass
        with hold("c"):
            pass
