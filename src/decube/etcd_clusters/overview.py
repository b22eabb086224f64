"""Builds the cluster status from the etcd members' responses and the gossip metadata.

It also works while etcd is down or has no quorum: then only the metadata is available.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.etcd_clusters.bootstrap.restore_orders import replaced_clusters
from decube.etcd_clusters.etcd_api.client import first_response, quorum
from decube.etcd_clusters.etcd_api.messages import NO_MEMBER, Member, StatusResponse
from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys, SharedSettings
from decube.etcd_clusters.types import (
    REJOIN_REASON,
    RESTORE_REASON,
    ClusterStatus,
    MachineStatus,
    Role,
)
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.peers.machines import Machine
    from decube.etcd_clusters.peers.metadata import MemberMetadata

_ALARM: Final = re.compile(r"alarm:\s*(\w+)")


class ProbedMember(NamedTuple):
    """An etcd member with its status, which is None if it does not respond."""

    member: Member
    url: str
    status: StatusResponse | None

    @property
    def name(self) -> str:
        """The member's name, or its id if it has never started."""
        return self.member.name or f"{self.member.id:x}"


class ClusterOverview(NamedTuple):
    """A snapshot of the cluster: its members, the machines in gossip, and the shared settings."""

    members: tuple[ProbedMember, ...]
    machines: tuple[Machine, ...]
    own: MemberMetadata
    # None without quorum.
    settings: SharedSettings | None

    @property
    def voters(self) -> list[ProbedMember]:
        """The members that are not learners."""
        return [probed for probed in self.members if not probed.member.is_learner]

    @property
    def leader(self) -> ProbedMember | None:
        """The member that most members report as their leader."""
        leader_ids = [probed.status.leader for probed in self.members if probed.status is not None]
        leader_id = max(set(leader_ids), key=leader_ids.count, default=NO_MEMBER)
        return next(
            (probed for probed in self.members if probed.member.id == leader_id != NO_MEMBER), None
        )

    @property
    def failure_tolerance(self) -> int:
        """The number of further member failures that quorum survives. Negative without it."""
        return sum(probed.status is not None for probed in self.voters) - quorum(len(self.voters))

    @property
    def live_metadata(self) -> list[MemberMetadata]:
        """The metadata of this machine and of the other live machines."""
        others = (machine.metadata for machine in self.machines if machine.state == "alive")
        return [self.own, *(peer for peer in others if peer is not None)]

    def is_rejoining(self, configured_size: int) -> bool:
        """Return whether a restored cluster lacks members, and has the machines for all of them."""
        peers, settings = self.live_metadata, self.settings
        if settings is None or settings.paused:
            return False
        serving = sum(probed.status is not None for probed in self.voters)
        is_restored = any(peer.restores or peer.awaits_members for peer in peers)
        return is_restored and serving < (settings.size or configured_size) <= len(peers)


async def fetch_overview(context: ManagerContext) -> ClusterOverview:
    """Query all members concurrently for their status."""
    machines = context.machines
    urls = [context.options.local_url, *machines.running_urls()]
    own = machines.metadata
    members: Sequence[Member] = ()
    if own.phase == "running" or len(urls) > 1:
        try:
            response = await first_response(
                urls, lambda url: context.etcd.list_members(url, linearizable=False)
            )
            members = response.members
        except DecubeError:
            members = ()
    probed = await asyncio.gather(*(_probe_member(context, member) for member in members))
    overview = ClusterOverview(tuple(probed), machines.others(), own, None)
    return overview._replace(settings=await _read_shared_settings(context, overview))


async def _probe_member(context: ManagerContext, member: Member) -> ProbedMember:
    is_own = context.options.member.peer_url in member.peer_urls
    url = context.options.local_url if is_own else next(iter(member.client_urls), "")
    try:
        return ProbedMember(member, url, await context.etcd.status(url) if url else None)
    except DecubeError:
        return ProbedMember(member, url, None)


async def _read_shared_settings(
    context: ManagerContext, overview: ClusterOverview
) -> SharedSettings | None:
    """Read the cluster-wide settings from etcd. Return None without quorum."""
    if overview.leader is None or overview.failure_tolerance < 0:
        return None
    urls = [probed.url for probed in overview.members if probed.status is not None]
    try:
        return await first_response(urls, lambda url: SharedKeys(context.etcd, url).settings())
    except DecubeError:
        return None


def cluster_status(overview: ClusterOverview, size: int) -> ClusterStatus:
    """Convert an overview to the API's `ClusterStatus`. `size` is the configured cluster size."""
    leader, settings = overview.leader, overview.settings
    peers = overview.live_metadata
    machines = _machine_statuses(overview)
    alarms = sorted({alarm for machine in machines for alarm in machine.alarms})
    cluster_id = next(
        (probed.status.header.cluster_id for probed in overview.members if probed.status), 0
    )
    reason = ""
    if settings is None:
        reason = unhealthy_reason(overview)
    elif cluster_id in replaced_clusters([overview.own]):
        reason = RESTORE_REASON
    elif alarms:
        reason = f"alarm {', '.join(alarms)}: writes are rejected"
    elif overview.is_rejoining(size):
        reason = REJOIN_REASON
    leader_metadata = next(
        (peer for peer in peers if leader and peer.member_id == leader.member.id), None
    )
    # Backups outlive the machine that created them.
    all_peers = [overview.own, *(other.metadata for other in overview.machines if other.metadata)]
    return ClusterStatus(
        machine=overview.own.name,
        cluster_id=f"{cluster_id:x}" if cluster_id else "",
        size=(settings.size if settings else 0) or size,
        healthy=not reason,
        reason=reason,
        leader=leader.name if leader and settings else "",
        tolerates=max(0, overview.failure_tolerance),
        paused=settings.paused if settings else "",
        version=settings.version if settings else "",
        machines=machines,
        waits_for=_blocked_change_reason(leader_metadata, peers),
        last_backup=max(peer.last_backup for peer in all_peers),
        last_verified=max(peer.last_verified for peer in all_peers),
        backup_problem=next((peer.backup_problem for peer in peers if peer.backup_problem), ""),
        last_removal=settings.healed_at if settings else "",
    )


def _blocked_change_reason(leader: MemberMetadata | None, peers: Sequence[MemberMetadata]) -> str:
    """Return why the next automatic change is blocked, preferring the leader's reason."""
    if leader is None or leader.waits_for:
        return leader.waits_for if leader else ""
    return next((f"{peer.name}: {peer.waits_for}" for peer in peers if peer.waits_for), "")


def unhealthy_reason(overview: ClusterOverview) -> str:
    """Return why the cluster cannot accept writes."""
    if not overview.members:
        return overview.own.reason or "etcd does not respond"
    responding = sum(probed.status is not None for probed in overview.voters)
    if overview.failure_tolerance < 0:
        needed = quorum(len(overview.voters))
        reason = f"{responding} of {len(overview.voters)} members respond, and {needed} must"
        emptied = _voters_without_data(overview)
        if len(overview.voters) - len(emptied) >= needed:
            return reason
        return (
            f"{reason}; {', '.join(emptied)} lost their data: on a machine that has it, run "
            "`decube cluster snapshot`, then `decube cluster restore --replace-data`"
        )
    return (
        "the members have no leader" if overview.leader is None else "the cluster does not respond"
    )


def _voters_without_data(overview: ClusterOverview) -> list[str]:
    """Return the voters whose machines run without data, other than for a bootstrap or restore."""
    peers = overview.live_metadata
    if any(peer.restores for peer in peers):
        return []
    urls = {url for voter in overview.voters if not voter.status for url in voter.member.peer_urls}
    return sorted(
        peer.name
        for peer in peers
        if peer.peer_url in urls and not (peer.has_data or peer.accepted)
    )


def _machine_statuses(overview: ClusterOverview) -> tuple[MachineStatus, ...]:
    """Return the status of each member, and of each live machine that may become one."""
    by_url = {
        machine.metadata.peer_url: machine
        for machine in overview.machines
        if machine.metadata is not None
    }
    leader = overview.leader
    leader_index = (
        leader.status.raft_index if leader is not None and leader.status is not None else 0
    )
    statuses = []
    for probed in overview.members:
        machine = next((by_url.pop(url) for url in probed.member.peer_urls if url in by_url), None)
        is_own = overview.own.peer_url in probed.member.peer_urls
        metadata = overview.own if is_own else machine.metadata if machine else None
        reason = _describe_member_problem(probed, metadata, machine)
        status = _build_member_status(probed, leader, leader_index, reason)
        address = metadata.api_address if metadata is not None else ""
        statuses.append(msgspec.structs.replace(status, api_address=address))
    if not any(overview.own.peer_url in probed.member.peer_urls for probed in overview.members):
        statuses.append(_non_member_status(overview.own, overview.own.reason))
    statuses += [
        _non_member_status(
            machine.metadata,
            machine.metadata.reason if machine.state == "alive" else _absence_reason(machine),
        )
        for machine in by_url.values()
        if machine.metadata is not None and machine.state in ("alive", "suspect")
        # A retired server gossips until it is switched off, but can never become a member.
        if overview.settings is None or overview.settings.admits(machine.metadata.peer_url)
    ]
    return tuple(sorted(statuses, key=lambda machine: machine.name))


def _describe_member_problem(
    probed: ProbedMember, metadata: MemberMetadata | None, machine: Machine | None
) -> str:
    if probed.status is not None:
        if not probed.status.leader:
            return "it knows no leader"
        is_unmanaged = machine is not None and machine.state in ("dead", "left")
        return "etcd runs, but its manager does not respond" if is_unmanaged else ""
    if machine is not None and machine.state != "alive":
        return _absence_reason(machine)
    if metadata is not None and metadata.reason:
        return metadata.reason
    return "etcd does not respond"


def _absence_reason(machine: Machine) -> str:
    if machine.state == "left":
        return "its manager was stopped"
    return f"the machine has not responded for {machine.silent_s:.0f} s"


def _build_member_status(
    probed: ProbedMember, leader: ProbedMember | None, leader_index: int, reason: str
) -> MachineStatus:
    member, status = probed.member, probed.status
    role: Role = "learner" if member.is_learner else "follower"
    if status is None:
        role = "unknown"
    elif leader is not None and member.id == leader.member.id:
        role = "leader"
    values = status or StatusResponse()
    return MachineStatus(
        name=probed.name,
        role=role,
        healthy=status is not None and bool(status.leader),
        reason=reason,
        member_id=f"{member.id:x}",
        peer_url=",".join(member.peer_urls),
        client_url=",".join(member.client_urls),
        version=values.version,
        revision=values.header.revision,
        lag=max(0, leader_index - values.raft_applied_index) if status else 0,
        db_size_bytes=values.db_size,
        db_size_in_use_bytes=values.db_size_in_use,
        alarms=tuple(sorted({alarm for error in values.errors for alarm in _ALARM.findall(error)})),
    )


def _non_member_status(metadata: MemberMetadata, reason: str) -> MachineStatus:
    """Return the status of a machine that is not an etcd member."""
    role: Role = (
        "unknown" if metadata.has_data else "spare" if metadata.phase == "spare" else "waiting"
    )
    return MachineStatus(
        name=metadata.name,
        role=role,
        healthy=False,
        reason=reason or metadata.phase,
        peer_url=metadata.peer_url,
        client_url=metadata.client_url,
        api_address=metadata.api_address,
        version=metadata.etcd_version,
    )
