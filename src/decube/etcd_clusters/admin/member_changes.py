"""Pause, switchover, replace, resize and upgrade: validates each request, then applies it.

Resizes and upgrades are only written to the shared settings here; the managers' maintenance then
carries them out. With `dry_run`, nothing is changed. Validation is pure, and its errors say what to
do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.etcd_clusters.etcd_api.client import quorum
from decube.etcd_clusters.etcd_api.gateway import ClusterUnhealthy
from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys, SharedSettings, cluster_lock
from decube.etcd_clusters.leader_transfer import move_leader
from decube.etcd_clusters.overview import fetch_overview, unhealthy_reason
from decube.etcd_clusters.process.binary import Version
from decube.etcd_clusters.types import ChangePlan
from decube.kit.errors import Conflict, Invalid, NotFound, Unavailable
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.overview import ClusterOverview, ProbedMember
    from decube.etcd_clusters.types import (
        PauseRequest,
        ReplaceRequest,
        ResizeRequest,
        SwitchoverRequest,
        UpgradeRequest,
    )

_CONNECTED_S_MAX: Final = 15.0
_RETRY_S: Final = 0.5
SIZES: Final = (1, 3, 5)
# This version and older ones do not support downgrades.
_LAST_WITHOUT_DOWNGRADE: Final = Version(3, 5)


class MemberChanges:
    """Applies an administrator's pause, switchover, replace, resize and upgrade to etcd members."""

    def __init__(self, context: ManagerContext, back_up: Callable[[], Awaitable[object]]) -> None:
        self._context = context
        self._back_up = back_up

    async def pause(self, request: PauseRequest) -> ChangePlan:
        """Pause automatic changes to the etcd cluster. Members that exit are still restarted."""
        current = settings_of(await fetch_overview(self._context)).paused
        if current:
            return ChangePlan(steps=(f"they are paused already: {current}",), done=True)
        by = request.by or self._context.options.member.name
        description = f"by {by} since {rfc3339(self._context.clock.now())}"
        steps = ("no member is added, removed or upgraded until `decube cluster resume`",)
        if not request.dry_run:
            await self._change_settings("paused automatic changes", description, paused=description)
        return ChangePlan(steps=steps, done=not request.dry_run)

    async def resume(self, request: PauseRequest) -> ChangePlan:
        """Resume the automatic healing and maintenance of the etcd cluster."""
        current = settings_of(await fetch_overview(self._context)).paused
        if not current:
            return ChangePlan(steps=("they are not paused",), done=True)
        if not request.dry_run:
            await self._change_settings("resumed automatic changes", request.by, paused="")
        return ChangePlan(steps=("automatic changes are made again",), done=not request.dry_run)

    async def switchover(self, request: SwitchoverRequest) -> ChangePlan:
        """Transfer leadership to another member. Clients notice a short election at most."""
        overview = await fetch_overview(self._context)
        target, leader = next_leader(overview, request.to), overview.leader
        steps = (f"{target.name} leads instead of {leader.name if leader else 'none'}",)
        if not request.dry_run and leader is not None:
            await move_leader(self._context, leader.url, target.member.id)
            await self._context.events.record(f"{target.name} leads", "an administrator chose it")
        return ChangePlan(steps=steps, done=not request.dry_run)

    async def replace(self, request: ReplaceRequest) -> ChangePlan:
        """Remove an etcd member. Its machine then moves its data away and joins as a new member."""
        overview = await fetch_overview(self._context)
        require_not_paused(overview, "nothing would take the place of the member")
        target = find_member(overview, request.member)
        validate_removal(overview, target)
        steps = ["a backup is created"]
        successor = None
        if overview.leader is not None and target.member.id == overview.leader.member.id:
            successor = next_leader(overview, "")
            steps.append(f"{successor.name} leads instead of {target.name}")
        steps += [f"{target.name} is removed", "its machine, or a spare one, joins and catches up"]
        if not request.dry_run:
            await self._back_up()
            if successor is not None:
                await move_leader(self._context, target.url, successor.member.id)
            others = (
                probed for probed in overview.voters if probed.status and probed is not target
            )
            await self._remove_member_under_lock(target, next(others).url)
        return ChangePlan(steps=tuple(steps), done=not request.dry_run)

    async def _remove_member_under_lock(self, target: ProbedMember, url: str) -> None:
        """Remove an etcd member under the cluster lock, by calling another member's API."""
        keys = SharedKeys(self._context.etcd, url)
        name = self._context.options.member.name
        async with cluster_lock(keys, name, f"replacing {target.name}"):
            validate_removal(await fetch_overview(self._context), target)
            await self._remove_member_with_retries(url, target)
        await self._context.events.with_keys(keys).record(
            f"removed {target.name}", "an administrator replaces it"
        )

    async def _remove_member_with_retries(self, url: str, target: ProbedMember) -> None:
        """Remove a member, retrying while etcd requires its members to be connected for 5 s."""
        clock = self._context.clock
        deadline_s = clock.monotonic_s() + _CONNECTED_S_MAX
        while True:
            try:
                await self._context.etcd.remove(url, target.member.id)
            except ClusterUnhealthy:
                if clock.monotonic_s() > deadline_s:
                    raise
                await clock.sleep(_RETRY_S)
            else:
                return

    async def resize(self, request: ResizeRequest) -> ChangePlan:
        """Set the desired cluster size. The managers then add or remove members, one at a time."""
        overview = await fetch_overview(self._context)
        current = self._context.machines.desired_size(settings_of(overview).size)
        steps = resizing_steps(overview, current, request.size)
        if not steps:
            return ChangePlan(steps=(f"the cluster has the size {current} already",), done=True)
        if not request.dry_run:
            await self._change_settings(
                f"changed the size to {request.size}", f"it was {current}", size=request.size
            )
        return ChangePlan(steps=tuple(steps), done=not request.dry_run)

    async def upgrade(self, request: UpgradeRequest) -> ChangePlan:
        """Set the desired etcd version. The managers then perform a rolling restart."""
        overview = await fetch_overview(self._context)
        require_not_paused(overview, "no member would be upgraded")
        path = upgrade_path(overview, request.version)
        steps = [f"all members restart with etcd {version}, the leader last" for version in path]
        if not request.dry_run:
            await self._change_settings(
                f"upgrade to etcd {request.version}", "", version=request.version
            )
        return ChangePlan(steps=tuple(steps), done=not request.dry_run)

    async def _change_settings(self, action: str, details: str, **fields: object) -> None:
        """Update the cluster-wide settings in etcd through any member, and record an event."""
        overview = await fetch_overview(self._context)
        keys = SharedKeys(
            self._context.etcd, next(probed.url for probed in overview.members if probed.status)
        )
        await keys.change_settings(lambda settings: msgspec.structs.replace(settings, **fields))
        await self._context.events.with_keys(keys).record(action, details)


def settings_of(overview: ClusterOverview) -> SharedSettings:
    """Return the cluster-wide settings stored in etcd. Raises `Unavailable` without quorum."""
    if overview.settings is None:
        raise Unavailable(
            f"the cluster cannot be changed now: {unhealthy_reason(overview)}",
            hint="`decube cluster status` shows each machine",
        )
    return overview.settings


def require_not_paused(overview: ClusterOverview, effect: str) -> None:
    """Raise `Conflict` if an administrator has paused automatic changes to the etcd cluster."""
    paused = settings_of(overview).paused
    if paused:
        raise Conflict(
            f"automatic changes are paused ({paused}): {effect}",
            hint="`decube cluster resume` ends the pause",
        )


def find_member(overview: ClusterOverview, name: str) -> ProbedMember:
    """Return a member by its name or id. Raises `NotFound`."""
    for probed in overview.members:
        if name in (probed.member.name, f"{probed.member.id:x}"):
            return probed
    names = ", ".join(sorted(probed.name for probed in overview.members))
    raise NotFound(f'no member is called "{name}": there are {names}')


def next_leader(overview: ClusterOverview, name: str) -> ProbedMember:
    """Return the named member if it can become leader, or else the most up-to-date voter."""
    settings_of(overview)
    leader = overview.leader
    if name:
        probed = find_member(overview, name)
        if leader is not None and probed.member.id == leader.member.id:
            raise Conflict(f"{name} leads already")
        if probed.member.is_learner:
            raise Conflict(f"{name} has no vote yet: it cannot lead")
        if probed.status is None:
            raise Conflict(f"{name} does not respond: it cannot lead")
        return probed
    candidates = [
        (probed.status.raft_applied_index, probed.name, probed)
        for probed in overview.voters
        if probed.status is not None and probed is not leader
    ]
    if not candidates:
        raise Conflict("no other member can lead", hint="`decube cluster members` shows them")
    return max(candidates)[-1]


def validate_removal(overview: ClusterOverview, target: ProbedMember) -> None:
    """Raise `Conflict` if removing a member would lose quorum or the only copy of the data."""
    remaining = [probed for probed in overview.voters if probed.member.id != target.member.id]
    if not remaining:
        raise Conflict(
            f"{target.name} is the only member: its data would be lost",
            hint="`decube cluster resize 3` adds members first",
        )
    responding = sum(probed.status is not None for probed in remaining)
    if responding < quorum(len(remaining)):
        raise Conflict(
            f"{target.name} cannot be removed: {responding} of the other {len(remaining)} members "
            f"respond, and {quorum(len(remaining))} must",
            hint="`decube cluster status` shows what the others wait for",
        )


def resizing_steps(overview: ClusterOverview, current: int, size: int) -> Sequence[str]:
    """Validate a resize and describe its steps. Raises `Invalid` and `Conflict`."""
    if size not in SIZES:
        raise Invalid(f"a cluster has 1, 3 or 5 members, not {size}", field="size")
    if size == current:
        return ()
    require_not_paused(overview, "no member would be added or removed")
    members = len(overview.members)
    if size < members:
        count = members - size
        removed = "1 member is" if count == 1 else f"{count} members are"
        return (
            f"the size changes from {current} to {size}",
            f"{removed} removed, each after a backup; the leader stays",
        )
    spares = sorted(
        machine.metadata.name
        for machine in overview.machines
        if machine.metadata is not None
        and machine.state == "alive"
        and not machine.metadata.has_data
    )
    missing = size - members
    steps = [f"the size changes from {current} to {size}"]
    if joining := spares[:missing]:
        steps.append(f"{', '.join(joining)} joins, and votes when it has caught up")
    if (lacking := missing - len(joining)) > 0:
        machines = "1 more empty machine joins" if lacking == 1 else f"{lacking} more machines join"
        steps.append(f"{machines} as soon as you start it with the same file")
    return steps


def upgrade_path(overview: ClusterOverview, version_string: str) -> Sequence[str]:
    """Return the versions to roll out to reach a target such as `3.7`, one per minor version.

    Raises `Invalid`, and `Conflict` if a member cannot make the change.
    """
    settings_of(overview)
    try:
        target = Version.parse(version_string)
    except ValueError as error:
        raise Invalid(str(error), field="version") from error
    if unresponsive := [probed.name for probed in overview.members if probed.status is None]:
        raise Conflict(
            f"all members must run before an upgrade, and {', '.join(unresponsive)} does not "
            "respond",
            hint="`decube cluster replace NAME` gives the place of a dead member to another",
        )
    running = [Version.parse(probed.status.version) for probed in overview.members if probed.status]
    first, last = min(running), max(running)
    if target.major != first.major:
        raise Conflict(f"etcd {first} cannot become {target}")
    if target.minor_line < last.minor_line <= _LAST_WITHOUT_DOWNGRADE:
        raise Conflict(
            f"etcd {last} cannot go back to {target.line}",
            hint="restore a backup in a new cluster of that version",
        )
    start = first.minor if target.minor >= first.minor else last.minor
    step = 1 if target.minor >= start else -1
    lines = [f"{target.major}.{minor}" for minor in range(start + step, target.minor, step)]
    for version in (*lines, version_string):
        _require_etcd_version_installed(overview, version)
    return [*lines, version_string]


def _require_etcd_version_installed(overview: ClusterOverview, version: str) -> None:
    """Raise `Conflict` unless every member's machine has a binary of this version."""
    for peer in overview.live_metadata:
        versions = [
            installed for installed in peer.installed if f"{installed}.".startswith(f"{version}.")
        ]
        if peer.has_data and not versions:
            raise Conflict(
                f"{peer.name} has no etcd {version}: it has {', '.join(peer.installed)}",
                hint="install it next to the present one, and name the place in etcd.binaries, or "
                "for `decube up` in cluster.etcd_binaries",
            )
