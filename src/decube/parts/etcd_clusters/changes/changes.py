"""Pause, switchover, replace, resize and upgrade: validates each request, then applies it.

Resizes and upgrades are only written to the shared settings here; the managers' maintenance then
carries them out. With `dry_run`, nothing is changed. Validation is pure, and its errors say what to
do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Unavailable
from decube.model.timestamps import rfc3339
from decube.parts.etcd_clusters.changes.checks import (
    find_member,
    next_leader,
    require_not_paused,
    resizing_steps,
    settings_of,
    upgrade_path,
    validate_removal,
)
from decube.parts.etcd_clusters.members.keys import SharedKeys
from decube.parts.etcd_clusters.members.lock import cluster_lock
from decube.parts.etcd_clusters.overview import fetch_overview
from decube.parts.etcd_clusters.types import ChangePlan

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.parts.etcd_clusters.context import ManagerContext
    from decube.parts.etcd_clusters.overview import ProbedMember
    from decube.parts.etcd_clusters.types import (
        PauseRequest,
        ReplaceRequest,
        ResizeRequest,
        SwitchoverRequest,
        UpgradeRequest,
    )

_CONNECTED_S_MAX: Final = 15.0
_RETRY_S: Final = 0.5


class MemberChanges:
    """Applies an administrator's changes to the cluster's members. `back_up` creates a backup."""

    def __init__(self, context: ManagerContext, back_up: Callable[[], Awaitable[object]]) -> None:
        self._context = context
        self._back_up = back_up

    async def pause(self, request: PauseRequest) -> ChangePlan:
        """Pause automatic changes. Members that exit are still restarted."""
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
        """Resume automatic changes."""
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
            await self._move_leader(leader, target)
            await self._context.events.record(f"{target.name} leads", "an administrator chose it")
        return ChangePlan(steps=steps, done=not request.dry_run)

    async def _move_leader(self, leader: ProbedMember, to: ProbedMember) -> None:
        await self._context.etcd.move_leader(leader.url, to.member.id)

    async def replace(self, request: ReplaceRequest) -> ChangePlan:
        """Remove a member. Its machine then sets its data aside and rejoins as a new member."""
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
                await self._move_leader(target, successor)
            others = (
                probed for probed in overview.voters if probed.status and probed is not target
            )
            await self._remove(target, next(others).url)
        return ChangePlan(steps=tuple(steps), done=not request.dry_run)

    async def _remove(self, target: ProbedMember, url: str) -> None:
        """Remove a member through another one, because a removed member stops."""
        keys = SharedKeys(self._context.etcd, url)
        name = self._context.options.member.name
        async with cluster_lock(keys, name, f"replacing {target.name}"):
            validate_removal(await fetch_overview(self._context), target)
            await self._remove_when_connected(url, target)
        await self._context.events.with_keys(keys).record(
            f"removed {target.name}", "an administrator replaces it"
        )

    async def _remove_when_connected(self, url: str, target: ProbedMember) -> None:
        """Remove a member, retrying while etcd requires its members to be connected for 5 s."""
        clock = self._context.clock
        deadline_s = clock.monotonic_s() + _CONNECTED_S_MAX
        while True:
            try:
                await self._context.etcd.remove(url, target.member.id)
            except Unavailable as error:
                if "unhealthy" not in error.message or clock.monotonic_s() > deadline_s:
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
        """Update the shared settings through any responding member, and record an event."""
        overview = await fetch_overview(self._context)
        keys = SharedKeys(
            self._context.etcd, next(probed.url for probed in overview.members if probed.status)
        )
        await keys.change_settings(lambda settings: msgspec.structs.replace(settings, **fields))
        await self._context.events.with_keys(keys).record(action, details)
