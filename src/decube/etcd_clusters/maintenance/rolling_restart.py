"""Restarts the local member as part of a rolling upgrade, downgrade or configuration change.

Followers go first, and the leader transfers leadership before its turn. If etcd does not work with
the new version, the machine rolls back, unless the cluster version has already advanced.
"""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog

from decube.etcd_clusters.cluster_state import disruption_blocker, fetch_cluster_state
from decube.etcd_clusters.etcd_api.client import first_response
from decube.etcd_clusters.leader_transfer import transfer_leadership
from decube.etcd_clusters.maintenance.rolling import run_under_lock, wait_until_in_sync
from decube.etcd_clusters.maintenance.version_plan import (
    KeepVersion,
    PrepareDowngrade,
    RestartWithVersion,
    plan_version,
)
from decube.etcd_clusters.process.binary import EtcdBinary, Version
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.etcd_clusters.cluster_state import ClusterState
    from decube.etcd_clusters.lifecycle import MemberLifecycle
    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.maintenance.version_plan import VersionStep

# Large data takes minutes to load.
START_S_MAX: Final = 600.0
_TRIES_MAX: Final = 3
_FAILURE_BACKOFF: Final = BackoffPolicy(initial_s=300.0, max_s=6 * 3600.0)
_log = structlog.get_logger("decube.cluster")


class _FailedRestart(NamedTuple):
    """A failed restart, and the time before which it is not retried."""

    target: str
    reason: str
    until_s: float
    until: str


_NO_FAILURE: Final = _FailedRestart("", "", 0.0, "")


class RollingRestarter:
    """Performs the local member's step of a rolling restart, and rolls back on failure."""

    def __init__(
        self,
        context: ManagerContext,
        lifecycle: MemberLifecycle,
        back_up: Callable[[], Awaitable[object]],
    ) -> None:
        self._context = context
        self._lifecycle = lifecycle
        self._back_up = back_up
        self._backoff = Backoff(_FAILURE_BACKOFF, clock=context.clock)
        self._failed = _NO_FAILURE

    async def maintain(self, state: ClusterState) -> str | None:
        """Take the next step of a rolling restart. Return why it is blocked, None if idle."""
        step = self._plan_restart_step(state)
        if isinstance(step, KeepVersion):
            return step.waits_for or None
        description = self._describe_step(step)
        if reason := self._blocked_reason(state, step):
            return f"{description} waits: {reason}"
        await run_under_lock(self._context, description, self._execute_step)
        return ""

    def _plan_restart_step(self, state: ClusterState) -> VersionStep:
        step = plan_version(state)
        if isinstance(step, KeepVersion) and self._lifecycle.is_outdated:
            running = state.own_member.status
            return (
                RestartWithVersion(Version.parse(running.version), crosses_lines=False)
                if running
                else step
            )
        return step

    def _describe_step(self, step: VersionStep) -> str:
        if isinstance(step, PrepareDowngrade):
            return f"the downgrade to {step.line}" if step.line else "the end of the downgrade"
        if self._lifecycle.is_outdated:
            return "the restart with changed settings"
        return (
            f"the restart with etcd {step.version}" if isinstance(step, RestartWithVersion) else ""
        )

    def _blocked_reason(
        self, state: ClusterState, step: RestartWithVersion | PrepareDowngrade
    ) -> str:
        """Return why a step of a rolling restart must wait, or "" if it can run now."""
        if reason := disruption_blocker(state):
            return reason
        failed = self._failed
        is_early = self._context.clock.monotonic_s() < failed.until_s
        if failed.target == state.shared.version and is_early:
            return f"it failed, and is tried again at {failed.until}: {failed.reason}"
        return "" if isinstance(step, PrepareDowngrade) else self._blocked_by_others(state, step)

    def _blocked_by_others(self, state: ClusterState, step: RestartWithVersion) -> str:
        """Return why other members must restart first, or why the version is not tried here."""
        peers = self._context.machines.alive()
        for peer in peers:
            if peer.failed_version == str(step.version) and step.crosses_lines:
                return f"etcd {peer.failed_version} did not work on {peer.name}"
        if not state.is_leader:
            return ""
        waiting = {peer.name for peer in peers if peer.needs_restart}
        for member in state.others:
            if isinstance(
                plan_version(msgspec.structs.replace(state, own=member.id)), RestartWithVersion
            ):
                waiting.add(member.name)
        return f"first {', '.join(sorted(waiting))}" if waiting else ""

    async def _execute_step(self) -> None:
        """Take the cluster lock, recompute the rolling restart's next step, and execute it."""
        state = await fetch_cluster_state(self._context)
        step = self._plan_restart_step(state)
        if isinstance(step, KeepVersion) or self._blocked_reason(state, step):
            return
        if isinstance(step, PrepareDowngrade):
            action, line = ("ENABLE", step.line) if step.line else ("CANCEL", "")
            await self._context.etcd.downgrade(self._context.options.local_url, action, line)
            await self._context.events.record(f"{action.lower()}d a downgrade", line)
        else:
            await self._restart_with_version(state, step)

    async def _restart_with_version(self, state: ClusterState, step: RestartWithVersion) -> None:
        binaries = self._context.binaries
        previous = binaries.current
        running = state.own_member.status
        chosen = next(
            (binary for binary in binaries.installed if binary.version == step.version), previous
        )
        if step.crosses_lines:
            await self._back_up()
        await transfer_leadership(self._context, state)
        binaries.select(chosen)
        try:
            await self._restart_etcd()
        except DecubeError as error:
            self._context.machines.update(failed_version=str(step.version))
            await self._roll_back(state, previous, error.message)
            return
        self._backoff.reset()
        self._failed = _NO_FAILURE
        self._context.machines.update(failed_version="")
        old = running.version if running else ""
        await self._context.events.record(f"restarted etcd {chosen.version}", f"it was {old}")

    async def _restart_etcd(self) -> None:
        """Restart etcd, and wait until it has caught up. Raises `Unavailable` if it does not."""
        await self._lifecycle.restart()
        exits = self._lifecycle.failures
        deadline_s = self._context.clock.monotonic_s() + START_S_MAX
        while self._lifecycle.failures < exits + _TRIES_MAX:
            remaining_s = deadline_s - self._context.clock.monotonic_s()
            try:
                await wait_until_in_sync(self._context, min(5.0, remaining_s))
            except Unavailable:
                if remaining_s <= 0:
                    raise
            else:
                return
        raise Unavailable(
            f"etcd ended {_TRIES_MAX} times: {self._context.machines.metadata.reason}"
        )

    async def _roll_back(self, state: ClusterState, previous: EtcdBinary, failure: str) -> None:
        """Roll back to the previous binary, and record the failure for backoff."""
        delay_s = self._backoff.next_delay_s()
        self._failed = _FailedRestart(
            target=state.shared.version,
            reason=failure,
            until_s=self._context.clock.monotonic_s() + delay_s,
            until=f"{self._context.clock.now() + timedelta(seconds=delay_s):%F %T} UTC",
        )
        _log.error(
            "etcd does not work after its restart", error=failure, returns_to=previous.version
        )
        if await self._is_too_late_to_roll_back(previous):
            return
        self._context.binaries.select(previous)
        await self._lifecycle.restart()
        await wait_until_in_sync(self._context, START_S_MAX)
        await self._context.events.record(f"returned to etcd {previous.version}", failure)

    async def _is_too_late_to_roll_back(self, previous: EtcdBinary) -> bool:
        """Return whether the cluster version is already too new for the previous binary."""
        urls = self._context.machines.running_urls(self._context.state_file.current.cluster_id)
        try:
            versions = await first_response(urls, self._context.etcd.versions)
        except DecubeError:
            return False
        return Version.parse(versions.etcdcluster).minor_line > previous.version.minor_line
