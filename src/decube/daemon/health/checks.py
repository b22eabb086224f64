"""The health of the server's own store.

There are two problems, with different remedies:

* The store rejects writes after an IO error. Only a restart helps, and the server exits for it.
* The alarm NOSPACE is raised. Writes are rejected until there is room again. A restart frees no
  space, and interrupts the reads and deletes that still work. Checks that restart a server exclude
  this alarm.

The lag of a standby does not count, nor its connection to the primary. Alarms are replicated, so a
standby reports the alarm of its primary, as members of an etcd cluster do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import DecubeError, Invalid
from decube.model.names import quoted
from decube.serving.node_info import ALARMS, NodeInfo, NodeInfoSource

if TYPE_CHECKING:
    from decube.store.embedded import EmbeddedStore


def unhealthy_reason(server: NodeInfoSource, excluded: str) -> str:
    """Return why the server is unhealthy, ignoring the alarm `excluded`, or "".

    Raises `Invalid` for an unknown alarm.
    """
    if excluded not in ("", *ALARMS):
        raise Invalid(
            f"exclude {quoted(excluded)} is not an alarm: known is {', '.join(ALARMS)}",
            field="exclude",
        )
    if stopped := server.stopped():
        return stopped
    alarm = server.alarm()
    return f"ALARM {alarm}" if alarm and alarm != excluded else ""


def degraded_reason(server: NodeInfoSource, node: NodeInfo, excluded: str) -> str:
    """Return what needs an operator although the store accepts writes, or "".

    A check with an excluded alarm gets "": it restarts the server, which repairs nothing.
    """
    return "" if excluded else node.conflict or server.degraded()


class StoreHealth:
    """The health of an embedded store. Its methods are cheap and never block."""

    def __init__(self, store: EmbeddedStore) -> None:
        self._store = store

    def stopped(self) -> str:
        """Return why the store rejects writes until it is opened again, or ""."""
        try:
            latched, _ = self._store.storage_errors()
        except DecubeError as error:
            return error.message
        return latched or ""

    def alarm(self) -> str:
        """Return the name of the store's active alarm, such as `NOSPACE`, or ""."""
        try:
            # etcd's other alarm, CORRUPT, needs members whose data differs.
            return "NOSPACE" if self._store.statistics()["alarms"] else ""
        except DecubeError:
            return ""
