"""Streams end with their credential or permission, at a cost that depends on credentials."""

from __future__ import annotations

import asyncio
from collections import Counter
from itertools import pairwise
from typing import TYPE_CHECKING

import pytest
from tests.support.waiting import wait_until_asleep

from decube.kit.clock import ManualClock
from decube.kit.errors import DecubeError, Denied, Unauthenticated, Unavailable
from decube.serving.open_streams import INTERVAL_S, UNCHECKED_S_MAX, OpenStreams, Permit

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.serving.open_streams import Revocation


class Listener:
    """Streams whose checks raise the `errors` of their user or resource, and are counted."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.streams = OpenStreams(self.clock)
        self.errors: dict[str, DecubeError] = {}
        self.calls: Counter[str] = Counter()
        self.version = 0

    def open(self, user: str, resource: str = "pods") -> Revocation:
        async def authenticate() -> int:
            self._check(user)
            return self.version

        permit = Permit(user, authenticate, lambda: self._check(resource), user.startswith("node"))
        return self.streams.add(permit)

    def _check(self, name: str) -> None:
        self.calls[name] += 1
        if name in self.errors:
            raise self.errors[name]

    async def run_rounds(self, count: int = 1) -> None:
        for _ in range(count):
            await wait_until_asleep(self.clock)
            await self.clock.advance(INTERVAL_S)
            for _ in range(20):
                await asyncio.sleep(0)


@pytest.fixture
async def listener() -> AsyncIterator[Listener]:
    made = Listener()
    running = asyncio.create_task(made.streams.run())
    yield made
    running.cancel()
    await asyncio.wait([running])


async def test_idle_streams_cost_one_check_for_each_credential(listener: Listener) -> None:
    revocations = [listener.open("ada") for _ in range(1000)]
    await listener.run_rounds(3)
    assert listener.calls == {"ada": 3, "pods": 1000}
    assert not any(revocation.done() for revocation in revocations)


@pytest.mark.parametrize(("nodes", "checks"), [(1000, 3), (3000, 1)])
async def test_only_many_nodes_take_turns(listener: Listener, nodes: int, checks: int) -> None:
    names = [f"node-{number}" for number in range(nodes)]
    for name in ("ada", *names):
        listener.open(name)
    await listener.run_rounds(3)
    assert {listener.calls[name] for name in names} == {checks}
    assert listener.calls["ada"] == 3


async def test_only_the_streams_that_lost_access_end(listener: Listener) -> None:
    pods, secrets, of_bob = (
        listener.open("ada"),
        listener.open("ada", "secrets"),
        listener.open("bob"),
    )
    await listener.run_rounds()
    listener.errors = {"secrets": Denied("withdrawn"), "bob": Unauthenticated("revoked")}
    listener.version += 1
    await listener.run_rounds()
    assert (secrets.result().message, of_bob.result().message) == ("withdrawn", "revoked")
    assert not pods.done()


async def test_a_stream_survives_only_a_short_time_without_checks(listener: Listener) -> None:
    revocation = listener.open("ada")
    for _ in range(2):
        listener.errors = {}
        await listener.run_rounds()
        listener.errors = {"ada": Unavailable("no store")}
        await listener.run_rounds(int(UNCHECKED_S_MAX / INTERVAL_S))
        assert not revocation.done()
    await listener.run_rounds()
    assert revocation.result().message == "no store"


async def test_a_check_that_hangs_does_not_delay_the_others(listener: Listener) -> None:
    listener.streams.add(Permit("slow", asyncio.Event().wait))
    revocation = listener.open("bob")
    await listener.run_rounds()
    listener.errors = {"bob": Unauthenticated("revoked")}
    await listener.run_rounds()
    assert revocation.done()


async def test_a_round_leaves_turns_to_requests(listener: Listener) -> None:
    """Only one of the workers yielded at a time, so requests waited for 3,200 checks."""
    for number in range(1_000):
        listener.open(str(number))
    rounds, checks = asyncio.create_task(listener.run_rounds()), [0]
    while not rounds.done():
        await asyncio.sleep(0)
        checks.append(listener.calls.total())
    assert checks[-1] == 2_000
    assert max(after - before for before, after in pairwise(checks)) < 300
