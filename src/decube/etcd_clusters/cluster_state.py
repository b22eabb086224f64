"""The observed state of the cluster, and the safety checks before a member is stopped or wiped."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec

from decube.etcd_clusters.etcd_api.client import first_response, quorum
from decube.etcd_clusters.etcd_api.messages import (
    NO_MEMBER,
    Alarm,
    MemberId,
    StatusResponse,
    VersionResponse,
)
from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys, SharedSettings
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.etcd_clusters.etcd_api.messages import Member
    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.peers.metadata import MemberMetadata


class MemberState(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd member with its status, which is None if it does not respond."""

    id: MemberId
    name: str
    is_learner: bool = False
    client_urls: tuple[str, ...] = ()
    status: StatusResponse | None = None
    # The versions of etcd on its machine; empty if its manager is not known.
    installed: tuple[str, ...] = ()
    # Whether its machine has set the data aside, and is waiting to rejoin.
    waits_without_data: bool = False


class ClusterState(msgspec.Struct, frozen=True, kw_only=True):
    """The members, alarms, versions and shared settings, as seen from the local member."""

    own: MemberId
    leader: MemberId
    members: tuple[MemberState, ...]
    # The number of members that the cluster should have.
    size: int = 1
    alarms: tuple[Alarm, ...] = ()
    shared: SharedSettings = SharedSettings()
    versions: VersionResponse = VersionResponse()

    @property
    def own_member(self) -> MemberState:
        """The local member."""
        return next(member for member in self.members if member.id == self.own)

    @property
    def others(self) -> tuple[MemberState, ...]:
        """All members except the local one."""
        return tuple(member for member in self.members if member.id != self.own)

    @property
    def is_leader(self) -> bool:
        """Whether the local member is the leader."""
        return self.own == self.leader


async def fetch_cluster_state(context: ManagerContext) -> ClusterState:
    """Query all members. Raises `DecubeError` if the local member does not respond."""
    url, etcd = context.options.local_url, context.etcd
    member_list = await etcd.list_members(url)
    shared = await context.keys.settings()
    versions = await etcd.versions(url)
    statuses = await asyncio.gather(
        *(_status_or_none(context, member) for member in member_list.members)
    )
    metadata_by_url = {
        peer.peer_url: peer for peer in (context.machines.metadata, *context.machines.alive())
    }
    own = member_list.header.member_id
    own_status = next((item for item in statuses if item and item.header.member_id == own), None)
    # All members write a request for the alarms to their WAL. The status shows if there are any.
    alarms = () if own_status and not own_status.errors else (await etcd.alarms(url)).alarms
    return ClusterState(
        own=own,
        leader=own_status.leader if own_status else NO_MEMBER,
        members=tuple(
            _build_member_state(member, status, metadata_by_url)
            for member, status in zip(member_list.members, statuses, strict=True)
        ),
        size=context.machines.desired_size(shared.size),
        alarms=tuple(alarm for alarm in alarms if alarm.alarm != "NONE"),
        shared=shared,
        versions=versions,
    )


async def fetch_member_statuses(context: ManagerContext) -> tuple[MemberState, ...]:
    """Return the members with only their status. Needs no quorum. Raises `DecubeError`."""
    listed = await context.etcd.list_members(context.options.local_url, linearizable=False)
    statuses = await asyncio.gather(
        *(_status_or_none(context, member) for member in listed.members)
    )
    return tuple(
        _build_member_state(member, status, {})
        for member, status in zip(listed.members, statuses, strict=True)
    )


def _build_member_state(
    member: Member, status: StatusResponse | None, metadata_by_url: Mapping[str, MemberMetadata]
) -> MemberState:
    metadata = next(
        (metadata_by_url[url] for url in member.peer_urls if url in metadata_by_url), None
    )
    return MemberState(
        id=member.id,
        name=member.name or f"{member.id:x}",
        is_learner=member.is_learner,
        client_urls=member.client_urls,
        status=status,
        installed=metadata.installed if metadata else (),
        waits_without_data=status is None and metadata is not None and not metadata.has_data,
    )


async def _status_or_none(context: ManagerContext, member: Member) -> StatusResponse | None:
    own = context.options.member
    urls = [context.options.local_url] if own.peer_url in member.peer_urls else member.client_urls
    for url in urls:
        try:
            return await context.etcd.status(url)
        except DecubeError:
            continue
    return None


def disruption_blocker(state: ClusterState) -> str:
    """Return why it is unsafe to stop a member now, "" if it is safe. Pure."""
    unresponsive = [member.name for member in state.members if member.status is None]
    learners = [member.name for member in state.members if member.is_learner]
    leaders = {member.status.leader for member in state.members if member.status is not None}
    if reason := paused_reason(state.shared):
        return reason
    if unresponsive or learners:
        verb = "respond" if unresponsive else "vote"
        return f"{', '.join(unresponsive or learners)} must {verb} first"
    if state.alarms:
        return f"the alarm {state.alarms[0].alarm} must end first"
    if len(leaders) != 1 or not state.leader:
        return "the members must agree on their leader first"
    if 1 < len(state.members) < state.size:
        return f"the cluster has {len(state.members)} of {state.size} members"
    return ""


async def reason_to_keep_data(context: ManagerContext) -> str:
    """Return why the local data must be kept, "" if the other members can replace it.

    A quorum must respond without the local member. Raises `DecubeError` if no other member can be
    reached.
    """
    own = context.options.member.peer_url
    urls = context.machines.running_urls(context.state_file.current.cluster_id)
    member_list = await first_response(urls, context.etcd.list_members)
    voters = [member for member in member_list.members if not member.is_learner]
    others = [member for member in voters if own not in member.peer_urls]
    statuses = await asyncio.gather(*(_status_or_none(context, member) for member in others))
    responding = sum(status is not None and status.leader != NO_MEMBER for status in statuses)
    if responding < quorum(len(voters)):
        return f"{responding} of {len(voters)} members have good data, and a majority must"
    shared = await first_response(urls, lambda url: SharedKeys(context.etcd, url).settings())
    return paused_reason(shared)


def paused_reason(shared: SharedSettings) -> str:
    """Return a message if automatic changes are paused, otherwise ""."""
    return f"automatic changes are paused ({shared.paused})" if shared.paused else ""
