"""Election, renewal and loss of the leadership, with a store in memory and a manual clock.

Only the leader uses the manual clock. Leases expire in the store by the system clock.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs
from tests.support.store.backends import Scene, embedded, remote, serving
from tests.support.waiting import WAIT_S_MAX

from decube.kit.clock import ManualClock
from decube.kit.errors import NotLeader
from decube.store.election.election import ELECTION_KEY, Candidate, Election
from decube.store.election.leadership import Leadership
from decube.store.types import Delete, KeyRange, Put, RangeRequest, RangeResult, Revision, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.store.election.fenced import FencedStore
    from decube.store.embedded import EmbeddedStore
    from decube.store.protocol import Store

TTL_S = 10.0


@pytest.fixture
async def store() -> AsyncIterator[EmbeddedStore]:
    async with embedded() as opened:
        yield opened


async def wait_until(holds: Callable[[], object], what: str) -> None:
    """Wait for a state, with a limit."""
    deadline = time.monotonic() + WAIT_S_MAX
    while not holds():
        assert time.monotonic() < deadline, f"timeout: {what}"
        await asyncio.sleep(0.001)


class Member:
    """A candidate, set up like in the daemon."""

    def __init__(self, store: Store, name: str) -> None:
        self.name = name
        self.clock = ManualClock()
        self.fenced: list[FencedStore] = []
        self.works = 0
        self.leadership = Leadership(
            store,
            Candidate(name, f"{name}:8080"),
            ttl_s=TTL_S,
            work=(self._work,),
            clock=self.clock,
        )

    async def _work(self, store: FencedStore) -> None:
        self.fenced.append(store)
        self.works += 1
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            self.works -= 1

    @property
    def leads(self) -> bool:
        return self.leadership.is_leader and self.works == 1


@asynccontextmanager
async def running(node: Member, ended: str = "") -> AsyncIterator[asyncio.Task[None]]:
    """Run a candidate until the context ends; it then resigns."""
    task = asyncio.create_task(node.leadership.run(ended))
    try:
        yield task
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def test_one_node_leads_and_all_know_its_address(store: EmbeddedStore) -> None:
    nodes = [Member(store, name) for name in "abc"]
    async with running(nodes[0]), running(nodes[1]), running(nodes[2]):
        await wait_until(
            lambda: all(node.leadership.leader_address for node in nodes), "all know the leader"
        )
        (leader,) = [node for node in nodes if node.leadership.is_leader]
        assert {node.leadership.leader_address for node in nodes} == {f"{leader.name}:8080"}
        await wait_until(lambda: leader.leads, "its work runs")
        assert sum(node.works for node in nodes) == 1


async def test_a_leader_that_resigns_stops_its_work_and_another_leads_immediately(
    store: EmbeddedStore,
) -> None:
    first, second = Member(store, "a"), Member(store, "b")
    async with running(first):
        await wait_until(lambda: first.leads, "a leads")
        follower = asyncio.create_task(second.leadership.run())
        await wait_until(lambda: second.leadership.leader_address == "a:8080", "b follows")
    assert not first.leadership.is_leader
    assert first.works == 0
    # The lease lasts 10 s, and no clock was moved.
    await wait_until(lambda: second.leads, "b leads")
    assert second.leadership.leader_address == "b:8080"
    assert len(await store.leases()) == 1, "the old lease was not revoked"
    follower.cancel()
    await asyncio.wait([follower])
    assert await store.leases() == ()
    assert await holders(store) == 0


async def test_renewals_extend_the_term(store: EmbeddedStore) -> None:
    node = Member(store, "a")
    async with running(node):
        await wait_until(lambda: node.leads, "it leads")
        for _ in range(12):
            # One task waits to renew, the other for the end of the term.
            await wait_until(lambda: node.clock.sleepers == 2, "the renewal was answered")
            await node.clock.advance(TTL_S / 3)
        await wait_until(lambda: node.clock.sleepers == 2, "the renewal was answered")
        assert node.leads
        assert len(node.fenced) == 1, "a second term began"


async def test_a_leader_without_a_connection_stops_before_its_lease_expires_and_leads_again_later(
    store: EmbeddedStore,
) -> None:
    async with AsyncExitStack() as server:
        address = await server.enter_async_context(serving(store))
        async with remote(address) as away:
            node = Member(away, "a")
            async with running(node):
                await wait_until(lambda: node.leads, "it leads")
                await wait_until(lambda: node.clock.sleepers == 2, "it waits to renew")
                await server.aclose()
                await node.clock.advance(TTL_S * 0.89)
                assert node.leads
                await node.clock.advance(TTL_S * 0.02)
                assert not node.leadership.is_leader
                assert node.leadership.leader_address == ""
                await wait_until(lambda: node.works == 0, "its work was cancelled")
                assert await holders(store) == 1, "the lease ended in the store"
                await server.enter_async_context(serving(store, address))
                await advance_until(node, lambda: node.leads, "it leads again")
                assert len(node.fenced) == 2


async def test_after_a_pause_of_the_process_it_is_not_leader_before_any_task_runs(
    store: EmbeddedStore,
) -> None:
    node = Member(store, "a")
    async with running(node):
        await wait_until(lambda: node.leads, "it leads")
        # Like after SIGSTOP and SIGCONT.
        node.clock._elapsed_s += TTL_S
        assert not node.leadership.is_leader
        assert node.leadership.leader_address == ""


async def test_a_follower_without_a_connection_reports_no_leader(store: EmbeddedStore) -> None:
    lease = await store.lease_grant(600)
    await Election(store).claim(Candidate("a", "a:8080"), lease.id)
    async with AsyncExitStack() as server:
        address = await server.enter_async_context(serving(store))
        async with remote(address) as away:
            follower = Member(away, "b")
            async with running(follower):
                await wait_until(lambda: follower.leadership.leader_address == "a:8080", "b knows")
                await server.aclose()
                await follower.clock.advance(TTL_S)
                assert follower.leadership.leader_address == ""
                await server.enter_async_context(serving(store, address))
                await advance_until(
                    follower, lambda: follower.leadership.leader_address == "a:8080", "b knows"
                )


async def test_deleting_the_election_key_ends_the_term(store: EmbeddedStore) -> None:
    node = Member(store, "a")
    async with running(node):
        await wait_until(lambda: node.leads, "it leads")
        await store.txn(Txn(success=(Delete(KeyRange(ELECTION_KEY)),)))
        await wait_until(lambda: len(node.fenced) == 2 and node.leads, "it leads in another term")
        with pytest.raises(NotLeader):
            await node.fenced[0].txn(Txn())
        assert (await node.fenced[1].txn(Txn())).succeeded


async def test_a_store_that_goes_back_in_time_ends_the_term(store: EmbeddedStore) -> None:
    class Restored(DelegatingStore):
        lost_revisions = 0

        async def range(self, request: RangeRequest) -> RangeResult:
            result = await store.range(request)
            return replace(result, revision=result.revision - self.lost_revisions)

    restored = Restored(store)
    node = Member(restored, "a")
    async with running(node):
        await wait_until(lambda: node.leads, "it leads")
        (key,) = (await store.range(RangeRequest(range=KeyRange(ELECTION_KEY)))).kvs
        restored.lost_revisions = 2
        with capture_logs() as logs:
            await store.txn(Txn(success=(Put(key.key, key.value, key.lease),)))  # wakes the leader
            await wait_until(lambda: len(node.fenced) == 2, "it leads in another term")
        assert logs[0]["reason"] == "the store went back in time"


async def test_an_election_key_without_a_lease_is_deleted(store: EmbeddedStore) -> None:
    await store.txn(Txn(success=(Put(ELECTION_KEY, b"by hand"),)))
    node = Member(store, "a")
    async with running(node):
        await wait_until(lambda: node.leads, "it leads")
        await store.txn(Txn(success=(Put(ELECTION_KEY, b"by hand"),)))
        await wait_until(lambda: len(node.fenced) == 2 and node.leads, "it leads again")


async def test_a_rejected_write_of_the_work_ends_only_the_term(store: EmbeddedStore) -> None:
    terms = 0

    async def work(fenced: FencedStore) -> None:
        nonlocal terms
        terms += 1
        if terms == 1:
            await store.txn(Txn(success=(Delete(KeyRange(ELECTION_KEY)),)))
        await fenced.txn(Txn())

    leadership = Leadership(store, Candidate("a", "a:8080"), ttl_s=TTL_S, work=(work,))
    task = asyncio.create_task(leadership.run())
    await wait_until(lambda: terms == 2 and leadership.is_leader, "a second term")
    task.cancel()
    await asyncio.wait([task])


async def test_failed_work_ends_the_run_and_revokes_the_lease(store: EmbeddedStore) -> None:
    async def work(_: FencedStore) -> None:
        raise ValueError("a defect")

    leadership = Leadership(store, Candidate("a", "a:8080"), ttl_s=TTL_S, work=(work,))
    with pytest.raises(ExceptionGroup) as failed:
        await leadership.run()
    assert isinstance(failed.value.exceptions[0], ValueError)
    assert not leadership.is_leader
    assert await store.leases() == ()


async def test_cancelling_while_a_term_ends_stops_the_run(store: EmbeddedStore) -> None:
    began, ending, may_end = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def work(_: FencedStore) -> None:
        began.set()
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            ending.set()
            await may_end.wait()

    leadership = Leadership(store, Candidate("a", "a:8080"), ttl_s=TTL_S, work=(work,))
    task = asyncio.create_task(leadership.run())
    await began.wait()
    await store.txn(Txn(success=(Delete(KeyRange(ELECTION_KEY)),)))
    await ending.wait()
    assert not leadership.is_leader
    task.cancel()
    await asyncio.sleep(0)
    may_end.set()
    async with asyncio.timeout(WAIT_S_MAX):
        await asyncio.wait([task])
    assert task.cancelled()
    assert await store.leases() == ()


@pytest.mark.parametrize(("holder", "ended"), [("", ""), ("clone", "killed")])
async def test_the_election_key_of_an_earlier_process_with_this_name_is_not_a_leader(
    store: EmbeddedStore, holder: str, ended: str
) -> None:
    earlier = await store.lease_grant(600)
    node = Member(store, "a")
    await Election(store).claim(Candidate("a", "a:8080", incarnation=holder), earlier.id)
    async with running(node, ended):
        await wait_until(lambda: node.leadership._leader, "it found the key")
        assert not node.leadership.is_leader
        assert node.leadership.leader_address == ""
        await store.lease_revoke(earlier.id)
        await wait_until(lambda: node.leads, "it leads")


async def test_a_closed_store_ends_the_run(store: EmbeddedStore) -> None:
    node = Member(store, "a")
    async with running(node) as task:
        await wait_until(lambda: node.leads, "it leads")
        await store.close()
        async with asyncio.timeout(WAIT_S_MAX):
            await task
        assert not node.leadership.is_leader


async def test_waiting_for_a_change_ends_if_the_history_is_compacted(store: EmbeddedStore) -> None:
    scene = Scene(store, "embedded-memory")
    first = await scene.put("a")
    await store.compact(await scene.put("b"))
    async with asyncio.timeout(WAIT_S_MAX):
        await Election(store).wait_for_change(Revision(first - 1), within_s=3600)


async def holders(store: Store) -> int:
    """Return the number of election keys."""
    return (await store.range(RangeRequest(range=KeyRange(ELECTION_KEY)))).count


async def advance_until(node: Member, holds: Callable[[], object], what: str) -> None:
    """Advance the candidate's clock during its pauses, until a condition holds."""

    async def advance() -> None:
        while True:
            # Time that passes during a campaign shortens the term.
            if node.clock.sleepers:
                await node.clock.advance(0.1)
            await asyncio.sleep(0.005)

    advancing = asyncio.create_task(advance())
    await wait_until(holds, what)
    advancing.cancel()
