"""Lets systemd restart an agent that hangs while it holds fences.

Its fenced pods are cut off by then. A new agent opens their fences sooner than the node would count
as silent, and unlike a failover that loses no write. Without fences, a slow agent is left alone.
"""

from __future__ import annotations

import os
from typing import Final

from decube.kit.process.service_manager import notify_systemd
from decube.kube.fencing.protocol import LEASE_S

_TIMEOUT_US: Final = round((LEASE_S + 2) * 1e6)


class FenceWatchdog:
    """It does nothing in a unit that has another main process, or a watchdog of its own."""

    def __init__(self) -> None:
        is_main = os.environ.get("SYSTEMD_EXEC_PID") == str(os.getpid())
        self._is_usable = is_main and "WATCHDOG_USEC" not in os.environ
        self._is_armed = False

    def ping(self) -> None:
        """Arm the watchdog, or begin its timeout again."""
        if self._is_usable:
            notify_systemd("WATCHDOG=1" if self._is_armed else f"WATCHDOG_USEC={_TIMEOUT_US}")
            self._is_armed = True

    def close(self) -> None:
        """Disarm the watchdog until the next `ping`."""
        if self._is_armed:
            notify_systemd("WATCHDOG_USEC=0")
            self._is_armed = False
