"""Removes dead and surplus members. Runs on the leader's machine.

Members are removed one at a time: after a backup, under the cluster lock, and followed by a
cool-down. The plan is computed again before the removal, because the backup took time. Repeated
attempts share one backup: otherwise retention would delete all earlier ones within seconds. It
is replaced only when it is too old for an attempt that has obtained the lock.
"""

from __future__ import annotations

import asyncio
import re
from datetime import datetime
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.etcd_clusters.etcd_api.shared_keys import SharedSettings, cluster_lock
from decube.etcd_clusters.maintenance.removal_plan import (
    KeepMembers,
    ObservedMember,
    RemovalInputs,
    RemoveMember,
    plan_removal,
)
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient
    from decube.etcd_clusters.etcd_api.messages import Member, MemberId, MemberListResponse
    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.peers.machines import GossipView

_INTERVAL_S: Final = 2.0
COOL_DOWN_S: Final = 60.0
_BACKUP_AGE_S_MAX: Final = 60.0
# Reasons contain a changing number of seconds, which must not cause a new log line.
_NUMBER: Final = re.compile(r"\b\d+\b")
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.cluster")


class Healer:
    """Removes dead and surplus members from the etcd cluster, one at a time."""

    def __init__(self, context: ManagerContext, back_up: Callable[[], Awaitable[object]]) -> None:
        self._options = context.options
        self._etcd = context.etcd
        self._local_status = context.local_status
        self._machines = context.machines
        self._keys = context.keys
        self._events = context.events
        self._clock = context.clock
        self._back_up = back_up
        self._liveness = LivenessTracker(context.etcd, context.machines, context.clock)
        self._backed_up_for: MemberId | None = None
        self._backed_up_s = 0.0
        self.waits_for = ""

    async def run(self) -> None:
        """Check the members every few seconds, until cancelled."""
        while True:
            try:
                await self._heal_cluster()
            except DecubeError as error:
                _log.debug("failed to check the members", error=error.message)
                self.waits_for = error.message
            await self._clock.sleep(_INTERVAL_S)

    async def _heal_cluster(self) -> None:
        status = await self._local_status()
        if status is None or not status.is_leader:
            self._liveness.reset()
            self._backed_up_for = None
            self.waits_for = ""
            return
        planned, shared = await self._plan_member_removal()
        reason = planned.waits_for if isinstance(planned, KeepMembers) else planned.reason
        if isinstance(planned, RemoveMember) and shared.paused:
            reason = f"{reason}, but automatic changes are paused ({shared.paused})"
        if reason and _NUMBER.sub("", reason) != _NUMBER.sub("", self.waits_for):
            _log.warning("the cluster needs a change", reason=reason)
        self.waits_for = reason
        if isinstance(planned, RemoveMember) and not shared.paused:
            await self._back_up_and_remove_member(planned)
        else:
            self._backed_up_for = None

    async def _plan_member_removal(self) -> tuple[RemoveMember | KeepMembers, SharedSettings]:
        url = self._options.local_url
        member_list = await self._etcd.list_members(url)
        shared = await self._keys.settings()
        members = await self._liveness.probe(member_list, member_list.header.member_id)
        waiting = [peer for peer in self._machines.alive() if peer.phase in ("waiting", "spare")]
        spares = sum(
            shared.admits(peer.peer_url) or not self._options.only_joins for peer in waiting
        )
        inputs = RemovalInputs(
            members=members,
            size=self._machines.desired_size(shared.size),
            spares=spares,
            dead_after_s=self._options.dead_after_s,
            cool_down_s=self._cooldown_seconds(shared),
        )
        return plan_removal(inputs), shared

    def _cooldown_seconds(self, shared: SharedSettings) -> float:
        if not shared.healed_at:
            return 0.0
        since = self._clock.now() - datetime.fromisoformat(shared.healed_at)
        # A clock that was set back must not stop the healing for long.
        return min(COOL_DOWN_S, COOL_DOWN_S - since.total_seconds())

    async def _back_up_and_remove_member(self, planned: RemoveMember) -> None:
        """Back up the etcd cluster, then remove a member if that is still necessary."""
        if self._backed_up_for != planned.member.id:
            await self._back_up()
            self._backed_up_for, self._backed_up_s = planned.member.id, self._clock.monotonic_s()
        async with cluster_lock(self._keys, self._options.member.name, "removing a member"):
            replanned, shared = await self._plan_member_removal()
            if not isinstance(replanned, RemoveMember) or replanned.member.id != planned.member.id:
                return
            if shared.paused:
                return
            if self._clock.monotonic_s() - self._backed_up_s > _BACKUP_AGE_S_MAX:
                self._backed_up_for = None
                return
            await self._etcd.remove(self._options.local_url, replanned.member.id)
            timestamp = self._clock.now().isoformat()
            await self._keys.change_settings(
                lambda settings: msgspec.structs.replace(settings, healed_at=timestamp)
            )
        await self._events.record(f"removed {replanned.member.name}", replanned.reason)


class LivenessTracker:
    """Tracks how long each member has been unresponsive.

    A manager starts with an empty record, also when its member becomes the leader. So a false
    suspicion costs a delay, never a member.
    """

    def __init__(
        self, etcd: EtcdGatewayClient, machines: GossipView, clock: Clock = _SYSTEM_CLOCK
    ) -> None:
        self._etcd = etcd
        self._machines = machines
        self._clock = clock
        self._dead_since: dict[MemberId, float] = {}

    async def probe(
        self, member_list: MemberListResponse, leader: MemberId
    ) -> tuple[ObservedMember, ...]:
        """Probe all members, and return how long each has been dead."""
        responding = await asyncio.gather(*map(self._member_responds, member_list.members))
        heard = self._live_peer_urls()
        now_s = self._clock.monotonic_s()
        self._dead_since = {
            member.id: self._dead_since.get(member.id, now_s)
            for member, responds in zip(member_list.members, responding, strict=True)
            if not responds and not heard.intersection(member.peer_urls)
        }
        return tuple(
            ObservedMember(
                id=member.id,
                name=member.name or f"{member.id:x}",
                is_learner=member.is_learner,
                is_leader=member.id == leader,
                responds=responds,
                dead_s=now_s - self._dead_since.get(member.id, now_s),
            )
            for member, responds in zip(member_list.members, responding, strict=True)
        )

    def reset(self) -> None:
        """Forget how long members were unresponsive, as this machine has not been probing."""
        self._dead_since.clear()

    def _live_peer_urls(self) -> set[str]:
        """Return the peer URLs of the machines that are alive in gossip."""
        own = self._machines.metadata.peer_url
        return {own, *(peer.peer_url for peer in self._machines.alive())}

    async def _member_responds(self, member: Member) -> bool:
        """Return whether a member responds on its client port or its peer port."""
        if await _any_call_succeeds(self._etcd.status(url) for url in member.client_urls):
            return True
        return await _any_call_succeeds(self._etcd.versions(url) for url in member.peer_urls)


async def _any_call_succeeds(calls: Iterable[Awaitable[object]]) -> bool:
    for call in calls:
        try:
            await call
        except DecubeError:
            continue
        return True
    return False
