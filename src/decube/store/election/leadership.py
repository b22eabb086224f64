"""Leader election: follows the leader of a shared store, and campaigns when there is none.

The task is level-triggered: it reads the present leader, waits for the key to change or for a short
time, and reads again. A watch that breaks or is compacted therefore costs time, never correctness.

What it knows is valid for a limited time by its own clock:

* Another server is the leader for one TTL, and at most 30 s, after the last read. Without a newer
  one, the leader is unknown.
* This server is the leader until the TTL, less a margin for different clocks, after it *sent* the
  last renewal of its lease. The store counts from a later moment, so this server stops first.
  `is_leader` reads the clock, so it is correct at once after a paused process continues.

The clock stops while the machine sleeps. `FencedStore` is safe also then.

A term ends when the lease is not renewed in time, the key is deleted or replaced, the store goes
back in time, or this task is cancelled: first `is_leader` becomes false, then the background work
is cancelled and awaited, then the lease is revoked. So the next leader's work does not overlap.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, DecubeError, NotFound, NotLeader
from decube.store.election.election import Candidate, Election, Leader
from decube.store.election.fenced import FencedStore
from decube.store.types import NO_LEASE

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import LeaseGrant

    LeaderWork = Callable[[FencedStore], Coroutine[Any, Any, None]]

# A lease is renewed after a third of its TTL, so that two attempts can fail.
RENEWALS_PER_TTL: Final = 3
# The longest time between two reads of the leader. A result is valid three times as long.
RECHECK_S_MAX: Final = 10.0
# Clocks drift by far less; the rest is time for background work to stop.
SAFETY_MARGIN: Final = 0.1
REVOKE_S_MAX: Final = 2.0

_SYSTEM_CLOCK = SystemClock()
_log = structlog.get_logger("decube.leadership")


class Leadership:
    """Tracks the current leader, and campaigns to become it. Cancelling `run` resigns.

    `work` runs in each term of this server, with a store that is fenced to the term, and is
    cancelled when the term ends. It can return or raise `NotLeader`; `run` raises any other error.
    """

    def __init__(
        self,
        store: Store,
        candidate: Candidate,
        *,
        ttl_s: float,
        work: tuple[LeaderWork, ...] = (),
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._store = store
        self._candidate = candidate
        self._ttl_s = max(1, math.ceil(ttl_s))
        self._recheck_s = min(self._ttl_s / RENEWALS_PER_TTL, RECHECK_S_MAX)
        self._work = work
        self._clock = clock
        self._election = Election(store)
        self._backoff = Backoff(BackoffPolicy(max_s=self._recheck_s), clock=clock)
        # Our last lease, which has ended or will soon, unless we lead.
        self._lease = NO_LEASE
        # Valid until the deadline; `_leads` is whether it is this server.
        self._leader: Leader | None = None
        self._leads = False
        self._deadline_s = -math.inf

    @property
    def is_leader(self) -> bool:
        """Whether this server is the leader now."""
        return self._leads and self._is_fresh()

    @property
    def leader(self) -> Candidate | None:
        """The leader; None while there is none or it is unknown."""
        if self._leader is None or not self._is_fresh():
            return None
        leader, own = self._leader.candidate, self._candidate
        # A key with our address and another lease is of an earlier process: there is no leader.
        is_own = (leader.node_id, leader.address) == (own.node_id, own.address)
        return leader if self._leads or not is_own else None

    @property
    def leader_address(self) -> str:
        """The leader's address; "" while there is no leader or it is unknown."""
        leader = self.leader
        return "" if leader is None else leader.address

    async def run(self, ended_incarnation: str = "") -> None:
        """Follow the leader, and lead when there is none. Ends when the store is closed.

        `ended_incarnation` is a process that has certainly ended. If the key is still its own, its
        lease is revoked, so that nobody waits for the TTL.
        """
        while True:
            try:
                await self._follow(ended_incarnation)
                await self._campaign()
                self._backoff.reset()
            except Closed:
                return
            except DecubeError as error:
                if not self._backoff.failures:
                    _log.warning("cannot take part in the election", error=error.message)
                await self._backoff.pause()

    async def _follow(self, ended_incarnation: str) -> None:
        """Follow the leader until there is none."""
        while True:
            sent_at_s = self._clock.monotonic_s()
            observed = await self._election.observe()
            leader = observed.leader
            if leader is None:
                self._forget()
                return
            has_ended = ended_incarnation and leader.candidate.incarnation == ended_incarnation
            if has_ended or leader.lease in (NO_LEASE, self._lease):
                await self._remove_abandoned(leader)
                continue
            self._log_leader(leader)
            self._leader, self._leads = leader, False
            self._deadline_s = sent_at_s + self._recheck_s * RENEWALS_PER_TTL
            await self._election.wait_for_change(observed.revision, self._recheck_s)
            self._backoff.reset()

    def _log_leader(self, leader: Leader) -> None:
        """Log the leader, once a term."""
        if self._leader is not None and self._leader.term == leader.term:
            return
        peer, own = leader.candidate, self._candidate
        _log.info("another server is the leader", leader=peer.node_id, address=peer.address)
        if peer.node_id == own.node_id and peer.address != own.address:
            _log.warning(
                "the leader has the same node.id as this server: change one of them", id=own.node_id
            )

    async def _remove_abandoned(self, leader: Leader) -> None:
        """Remove a key that no running server holds."""
        if leader.lease == NO_LEASE:
            _log.warning("the election key has no lease and would never expire: deleting it")
            await self._election.clear(leader)
            return
        # The key is of our last term or process, which could not revoke its lease.
        with suppress(NotFound):
            await self._store.lease_revoke(leader.lease)

    async def _campaign(self) -> None:
        """Try to claim the election key, and lead for as long as it is ours."""
        sent_at_s = self._clock.monotonic_s()
        lease = await self._store.lease_grant(self._ttl_s)
        self._lease = lease.id
        try:
            claimed = await self._election.claim(self._candidate, lease.id)
            if claimed.leader is not None and claimed.leader.lease == lease.id:
                self._leader, self._leads = claimed.leader, True
                self._renewed(sent_at_s, lease.ttl_s)
                await self._lead(claimed.leader, lease)
        finally:
            # Also when the response to the claim was lost: the key can be ours.
            await self._revoke(lease)

    async def _lead(self, leader: Leader, lease: LeaseGrant) -> None:
        """Lead for one term: run the leader's work until the lease or the key is lost."""
        _log.info("this server is the leader", term=leader.term, ttl_s=lease.ttl_s)
        store = FencedStore(self._store, leader.term)
        coroutines: list[Coroutine[Any, Any, str | None]] = [
            self._await_deadline(),
            self._renew(lease),
            self._watch_key(leader, lease),
        ]
        coroutines += [_until_fenced_off(work, store) for work in self._work]
        term_end: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        async with asyncio.TaskGroup() as tasks:
            running = [
                tasks.create_task(_end_with(coroutine, term_end), name="leadership-term")
                for coroutine in coroutines
            ]
            try:
                reason = await term_end
                _log.warning("this server is no longer the leader", term=leader.term, reason=reason)
            finally:
                self._forget()
                for task in running:
                    task.cancel()

    async def _await_deadline(self) -> str:
        """Wait until the lease deadline passes. Each renewal extends it."""
        while (remaining_s := self._deadline_s - self._clock.monotonic_s()) > 0:
            await self._clock.sleep(remaining_s)
        return "the lease was not renewed in time"

    async def _renew(self, lease: LeaseGrant) -> str:
        """Renew the lease until it is gone. `_await_deadline` ends the term if that is late."""
        interval_s = lease.ttl_s / RENEWALS_PER_TTL
        backoff = Backoff(BackoffPolicy(max_s=interval_s), clock=self._clock)
        delay_s = interval_s
        while True:
            await self._clock.sleep(delay_s)
            sent_at_s = self._clock.monotonic_s()
            try:
                self._renewed(sent_at_s, await self._store.lease_keep_alive(lease.id))
            except (NotFound, Closed) as error:
                return f"the lease cannot be renewed: {error.message}"
            except DecubeError as error:
                if not backoff.failures:
                    _log.warning("cannot renew the leader's lease", error=error.message)
                delay_s = backoff.next_delay_s()
            else:
                backoff.reset()
                delay_s = interval_s

    async def _watch_key(self, leader: Leader, lease: LeaseGrant) -> str:
        """Wait until the key is deleted or replaced, which does not end the lease."""
        revision = leader.term
        while True:
            try:
                await self._election.wait_for_change(revision, self._recheck_s)
                observed = await self._election.observe()
            except Closed as error:
                return error.message
            except DecubeError:
                # The lease decides how long the term lasts without the store.
                await self._clock.sleep(self._recheck_s)
                continue
            if observed.revision < revision:
                return "the store went back in time"  # the work would wait for lost revisions
            revision = observed.revision
            if observed.leader is None or observed.leader.lease != lease.id:
                return "the election key was deleted or replaced"

    async def _revoke(self, lease: LeaseGrant) -> None:
        """Revoke the lease, which deletes the key, so that another server can lead at once."""
        # If this fails, the lease expires by itself.
        with suppress(DecubeError, TimeoutError):
            async with asyncio.timeout(REVOKE_S_MAX):
                await self._store.lease_revoke(lease.id)

    def _renewed(self, sent_at_s: float, ttl_s: int) -> None:
        self._deadline_s = sent_at_s + ttl_s * (1 - SAFETY_MARGIN)

    def _forget(self) -> None:
        self._leader, self._leads = None, False

    def _is_fresh(self) -> bool:
        return self._clock.monotonic_s() < self._deadline_s


async def _until_fenced_off(work: LeaderWork, store: FencedStore) -> str | None:
    """Run the leader's work. The term ends when the store rejects its writes, not with the work."""
    try:
        await work(store)
    except NotLeader as error:
        return error.message
    return None


async def _end_with(
    coroutine: Coroutine[Any, Any, str | None], term_end: asyncio.Future[str]
) -> None:
    reason = await coroutine
    if reason is not None and not term_end.done():
        term_end.set_result(reason)
