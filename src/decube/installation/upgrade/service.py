"""The systemd unit that exists while an upgrade runs, and resumes it after a crash or a reboot."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

from decube.installation import systemd
from decube.installation.layout import UPGRADE_UNIT
from decube.installation.steps import write_file
from decube.installation.units import HEADER
from decube.installation.upgrade.record import read_upgrade
from decube.kit.errors import NotFound, Unavailable
from decube.kit.presence import path_exists
from decube.kit.release import running_release

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.installation.layout import Layout
    from decube.installation.upgrade.record import Upgrade

_POLL_INTERVAL_S: Final = 0.2
_POLLS_BETWEEN_CHECKS: Final = 10
_RESTARTS_MAX: Final = 20
_TEMPLATE: Final = """\
[Unit]
Description=DeCube upgrade
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
ExecStart={release}/bin/decube upgrade --service
Restart=on-failure
RestartSec=1s

[Install]
WantedBy=multi-user.target
"""


def start(layout: Layout) -> None:
    """Start the service, from a release that is known to run. Raises `OSError`, `Unavailable`."""
    release = running_release()
    if release is None or release.parent != layout.releases.resolve():
        release = layout.current_release.resolve()
    write_file(layout.units / UPGRADE_UNIT, (HEADER + _TEMPLATE.format(release=release)).encode())
    systemd.reload()
    systemd.enable(UPGRADE_UNIT)
    systemd.restart(UPGRADE_UNIT)


def remove(layout: Layout) -> None:
    """Remove the unit. A running service continues. Raises `OSError` and `Unavailable`."""
    if path_exists(layout.units / UPGRADE_UNIT):
        systemd.disable(UPGRADE_UNIT)
        (layout.units / UPGRADE_UNIT).unlink()
        systemd.reload()


def follow(layout: Layout, announce: Callable[[str], None]) -> Upgrade:
    """Announce the steps of the latest upgrade, and return it when it has ended.

    A service that was stopped starts again. Raises `NotFound`, and `Unavailable` if it keeps
    crashing.
    """
    announced = polls = 0
    while True:
        is_stopped = polls % _POLLS_BETWEEN_CHECKS == 0 and _is_stopped()
        upgrade = read_upgrade(layout)
        if upgrade is None:
            raise NotFound("this machine was never upgraded", hint="`decube upgrade FILE` does it")
        for message in upgrade.messages[announced:]:
            announce(message)
        if upgrade.outcome is not None:
            if not path_exists(layout.units / UPGRADE_UNIT) or is_stopped:
                return upgrade
        elif is_stopped:
            start(layout)
        announced, polls = len(upgrade.messages), polls + 1
        threading.Event().wait(_POLL_INTERVAL_S)


def _is_stopped() -> bool:
    status = systemd.status(UPGRADE_UNIT)
    if status.restarts > _RESTARTS_MAX:
        raise Unavailable(
            f"{UPGRADE_UNIT} keeps exiting", hint=f"`journalctl -u {UPGRADE_UNIT}` shows why"
        )
    return status.state in ("inactive", "failed")
