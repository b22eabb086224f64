"""The steps of an upgrade, which its service runs.

    snapshot -> switch -> restart -> done        each phase is recorded before it begins,
                   |         |        ^          and can be repeated after a crash
                   +---------+-> undo +

Only the link `current` and the units change. Containers belong to containerd and jobs to their
supervisor, and neither of these is restarted.
"""

from __future__ import annotations

import asyncio
import threading
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.client.routes import SNAPSHOTS
from decube.cri.pods_cgroup import remove_pods_limits
from decube.installation import systemd
from decube.installation.layout import UNITS
from decube.installation.local_server import LocalServer
from decube.installation.old_settings import rewrite_old_settings
from decube.installation.releases import select_release
from decube.installation.steps import exclusive_changes, file_step, restart_service
from decube.installation.units import is_written_by_decube
from decube.installation.upgrade import cluster_lock, restore, service
from decube.installation.upgrade.health import find_problem
from decube.installation.upgrade.pruning import prune_releases, release_of_process
from decube.installation.upgrade.record import Fallback, read_upgrade, write_upgrade
from decube.installation.waiting import RESTARTS_MAX, wait_until_working
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, Unavailable, system_reason
from decube.kit.exit_codes import ExitCode

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.installation.layout import Installation, Layout, Role
    from decube.installation.upgrade.record import Outcome, Phase, Release, Upgrade

STABLE_S: Final = 10.0
"""The time for which the new services must keep running."""
_ATTEMPTS_MAX: Final = 5
_RETRY_S: Final = 0.5
_SNAPSHOT_S_MAX: Final = 3600.0
_CLOCK: Final = SystemClock()


def run_service(layout: Layout, installation: Installation, log: Callable[[str], None]) -> None:
    """Bring the recorded upgrade to its end, and remove the service."""
    with ExitStack() as held:
        _retry_after_conflict(lambda: held.enter_context(exclusive_changes(layout)))
        upgrade = read_upgrade(layout)
        if upgrade is not None and upgrade.outcome is None:
            _Procedure(layout, installation, upgrade, log).run()
    service.remove(layout)


def _retry_after_conflict[Value](action: Callable[[], Value]) -> Value:
    """Repeat an action while a lock or another snapshot is in its way."""
    deadline_s = _CLOCK.monotonic_s() + _SNAPSHOT_S_MAX
    while _CLOCK.monotonic_s() < deadline_s:
        with suppress(Conflict):
            return action()
        threading.Event().wait(_RETRY_S)
    return action()


class _Procedure:
    """Runs the phases of one upgrade, and records its progress."""

    def __init__(
        self,
        layout: Layout,
        installation: Installation,
        upgrade: Upgrade,
        log: Callable[[str], None],
    ) -> None:
        self._layout = layout
        self._installation = installation
        self._upgrade = upgrade
        self._log = log
        self._roles = [role for role in UNITS if role in installation.roles]

    def run(self) -> None:
        upgrade = self._upgrade
        phases: dict[Phase, Callable[[], None]] = {
            "snapshot": self._take_snapshot,
            "switch": self._switch,
            "restart": self._start_target,
            "undo": self._undo,
        }
        while upgrade.outcome is None:
            upgrade.attempts += 1
            if upgrade.attempts > 1:
                self._say("continuing after an interruption")
            self._save()
            try:
                if upgrade.attempts > _ATTEMPTS_MAX:  # The release may be what crashes the machine.
                    self._fail(f"it was interrupted {_ATTEMPTS_MAX} times")
                else:
                    phases[upgrade.phase]()
            except (DecubeError, OSError) as error:
                self._fail(_describe(error))

    def _fail(self, reason: str) -> None:
        upgrade = self._upgrade
        if upgrade.phase == "snapshot":
            self._finish("cancelled", f"cannot take a snapshot: {reason}")
        elif upgrade.phase == "undo":
            self._finish(
                "failed", f"{upgrade.reason}\nafter the return to {upgrade.origin.id}: {reason}"
            )
        else:
            upgrade.reason = reason
            self._say(f"{upgrade.target.id} does not work; returning to {upgrade.origin.id}")
            self._enter("undo")

    def _take_snapshot(self) -> None:
        upgrade = self._upgrade
        if "server" in self._roles:
            try:
                upgrade.snapshot_id = self._create_snapshot()
                self._say(f"took the snapshot {upgrade.snapshot_id}")
            except DecubeError as error:
                if "server" not in upgrade.troubled:
                    raise
                self._say(f"taking no snapshot, because the server does not work: {error.message}")
        self._enter("switch")

    def _create_snapshot(self) -> str:
        upgrade, timeout_s = self._upgrade, self._upgrade.timeout_s
        if "server" not in upgrade.troubled:
            timeout_s = _SNAPSHOT_S_MAX
            self._wait_until_healthy("server", upgrade.origin)  # It may start after a reboot.
        client = LocalServer(self._layout.server_data).client(timeout_s)
        body = {"name": f"before-{upgrade.target.id}", "metadata": {"by": "decube upgrade"}}
        created = _retry_after_conflict(partial(client.call, "POST", SNAPSHOTS, body=body))
        return str(created["snapshot"]["id"])

    def _switch(self) -> None:
        upgrade = self._upgrade
        if self._layout.current_release.resolve().name != upgrade.target.id:
            self._say(f"switching to {upgrade.target.id}")
            if "server" in self._roles:
                rewrite_old_settings(self._layout)  # This process reads the settings too.
            self._write_units(upgrade.target)
            if upgrade.snapshot_id and restore.is_restorable(self._layout, self._installation):
                systemd.stop(UNITS["server"])
                restore.copy_log(self._layout, upgrade.snapshot_id)
            select_release(self._layout, self._layout.releases / upgrade.target.id)
        self._enter("restart")

    def _start_target(self) -> None:
        upgrade = self._upgrade
        for role in self._roles:
            if role == "node" and upgrade.is_rollback:
                systemd.stop(UNITS[role])  # It would set the limits again.
                asyncio.run(remove_pods_limits())
            if role != "server":
                self._ensure_running(role, upgrade.target)
                continue
            fallback = upgrade.fallback if upgrade.is_rollback and upgrade.may_restore else None
            self._ensure_server(upgrade.target, fallback.snapshot_id if fallback else "")
            upgrade.has_target_served = True
            self._save()
        self._say(f"watching the services for {STABLE_S:g} s")
        pids = {role: systemd.status(UNITS[role]).pid for role in self._roles}
        threading.Event().wait(STABLE_S)
        for role, pid in pids.items():
            if role not in upgrade.troubled and systemd.status(UNITS[role]).pid != pid:
                raise Unavailable(f"{UNITS[role]} has exited soon after its start")
            self._wait_until_healthy(role, upgrade.target)
        previous = Fallback(release_id=upgrade.origin.id, snapshot_id=upgrade.snapshot_id)
        upgrade.fallback = None if upgrade.is_rollback else previous
        self._finish("succeeded")

    def _undo(self) -> None:
        upgrade = self._upgrade
        self._select(upgrade.origin)
        # A server that works is worth more than the older version, and its writes must stay.
        may_restore = not (upgrade.is_rollback or upgrade.has_target_served)
        errors = []
        for role in self._roles:
            try:
                if role == "server":
                    self._ensure_server(upgrade.origin, upgrade.snapshot_id if may_restore else "")
                else:
                    self._ensure_running(role, upgrade.origin)
            except (DecubeError, OSError) as error:
                if role == "server" and self._is_data_rejected() and not upgrade.restored_inode:
                    self._keep_target(_describe(error))
                    return
                errors.append(_describe(error))
        if errors:
            raise Unavailable(errors[0])
        self._finish("rolled back", upgrade.reason)

    def _keep_target(self, reason: str) -> None:
        """Select the target again, because only that can read the data."""
        upgrade = self._upgrade
        self._say(f"keeping {upgrade.target.id} with all data")
        self._select(upgrade.target)
        with suppress(DecubeError):
            self._ensure_running("server", upgrade.target)
        upgrade.fallback = Fallback(release_id=upgrade.origin.id, snapshot_id=upgrade.snapshot_id)
        self._finish(
            "failed", f"{upgrade.reason}\nthe return to {upgrade.origin.id} failed: {reason}"
        )

    def _ensure_server(self, release: Release, snapshot_id: str) -> None:
        """Run the server, if necessary on the data of a snapshot."""
        try:
            self._ensure_running("server", release)
        except Unavailable as error:
            if not self._is_data_rejected():
                raise
            if not (snapshot_id and restore.is_restorable(self._layout, self._installation)):
                raise Unavailable(
                    f"{release.id} cannot read the newer data; `decube upgrade --rollback "
                    "--restore-snapshot` returns to it without the writes since the upgrade"
                ) from error
            self._restore(release, snapshot_id)
            self._ensure_running("server", release)

    def _is_data_rejected(self) -> bool:
        status = systemd.status(UNITS["server"])
        return status.has_exited and status.exit_code == ExitCode.NEWER_FORMAT

    def _restore(self, release: Release, snapshot_id: str) -> None:
        upgrade, layout = self._upgrade, self._layout
        self._say(f"{release.id} cannot read the newer data; restoring {snapshot_id} and its log")
        if not upgrade.restored_inode:
            name = f"{restore.KEPT_DATA_PREFIX}{_CLOCK.now():%Y%m%dT%H%M%SZ}"
            upgrade.kept_data = upgrade.kept_data or str(layout.server_data / name)
            self._save()
            upgrade.restored_inode = restore.restore_beside(
                layout, self._installation, snapshot_id, Path(upgrade.kept_data)
            )
            self._save()
        restore.ensure_exchanged(layout, Path(upgrade.kept_data), upgrade.restored_inode)

    def _ensure_running(self, role: Role, release: Release) -> None:
        """Restart a service unless it runs this release already, and wait until it works."""
        unit = UNITS[role]
        status = systemd.status(unit)
        is_current = (
            release_of_process(self._layout, status.pid) == release.id
            and (self._layout.units / unit).stat().st_mtime <= status.started_at_s
        )
        if not is_current:
            self._say(f"restarting {unit}")
            restart_service(unit)
        self._wait_until_healthy(role, release)

    def _wait_until_healthy(self, role: Role, release: Release) -> None:
        upgrade = self._upgrade
        problem = partial(find_problem, self._layout, self._installation, role)
        if role in upgrade.troubled and role != "server":
            return
        # Jobs end if their executor or all servers are away for long, so a crash counts at once.
        is_on_trial = release is upgrade.target and upgrade.attempts == 1
        restarts_max = int(role != "server") if is_on_trial else RESTARTS_MAX
        is_troubled = role in upgrade.troubled
        wait_until_working(
            UNITS[role], str if is_troubled else problem, upgrade.timeout_s, restarts_max
        )

    def _select(self, release: Release) -> None:
        self._write_units(release)
        select_release(self._layout, self._layout.releases / release.id)

    def _write_units(self, release: Release) -> None:
        for name, text in release.units.items():
            file = self._layout.units / name
            step = file_step(file, text)
            if is_written_by_decube(file) and not step.is_done():
                step.apply()
        systemd.reload()

    def _finish(self, outcome: Outcome, reason: str = "") -> None:
        upgrade, fallback = self._upgrade, self._upgrade.fallback
        server = LocalServer(self._layout.server_data)
        if "server" in self._installation.roles and server.has_rest_api:
            problem = cluster_lock.release(server, self._installation.name)
            if problem and outcome == "succeeded":
                self._say(f"warning: other servers may have to wait for their turn: {problem}")
        if outcome == "succeeded":
            with suppress(OSError):  # The next upgrade tries again.
                restore.remove_log_copies(
                    self._layout, kept_snapshot_id=fallback.snapshot_id if fallback else ""
                )
                for release_id in prune_releases(self._layout, {upgrade.origin.id}):
                    self._say(f"removed the release {release_id}")
        if not upgrade.restored_inode:
            upgrade.kept_data = ""
        upgrade.outcome, upgrade.reason = outcome, reason
        self._log(f"{outcome}: {reason}" if reason else outcome)
        self._enter("done")

    def _enter(self, phase: Phase) -> None:
        self._upgrade.phase, self._upgrade.attempts = phase, 0
        self._save()

    def _say(self, message: str) -> None:
        self._log(message)
        self._upgrade.messages.append(message)
        self._save()

    def _save(self) -> None:
        write_upgrade(self._layout, self._upgrade)


def _describe(error: DecubeError | OSError) -> str:
    if isinstance(error, DecubeError):
        return error.message
    return f"{error.filename}: {system_reason(error)}"
