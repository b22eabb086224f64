"""Observes the members of a cluster, for the machine whose member leads.

It remembers since when each member is silent. A manager that starts, or whose member becomes the
leader, begins with an empty memory: a wrong suspicion costs a wait, never a member.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.parts.etcd_clusters.healing.plan import ObservedMember

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterable

    from decube.kit.clock import Clock
    from decube.parts.etcd_clusters.machines import GossipView
    from decube.parts.etcd_clusters.members.client import EtcdGatewayClient
    from decube.parts.etcd_clusters.members.messages import Member, MemberId, MemberListResponse

_SYSTEM_CLOCK: Final = SystemClock()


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
        responding = await asyncio.gather(*map(self._responds, member_list.members))
        heard = self._alive_in_gossip()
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
        """Forget all suspicions, because this machine has not been probing."""
        self._dead_since.clear()

    def _alive_in_gossip(self) -> set[str]:
        """Return the peer URLs of the machines that are alive in gossip."""
        own = self._machines.metadata.peer_url
        return {own, *(peer.peer_url for peer in self._machines.alive())}

    async def _responds(self, member: Member) -> bool:
        """Return whether a member responds on its client port or its peer port."""
        if await _any_succeeds(self._etcd.status(url) for url in member.client_urls):
            return True
        return await _any_succeeds(self._etcd.versions(url) for url in member.peer_urls)


async def _any_succeeds(calls: Iterable[Awaitable[object]]) -> bool:
    for call in calls:
        try:
            await call
        except DecubeError:
            continue
        return True
    return False
