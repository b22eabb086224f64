"""How the updater keeps an executor from taking jobs before a reboot, and learns of its last one.

A pause ends by itself, so an updater that dies leaves no idle executor behind. The executor
responds to each signal with its status in systemd.
"""

from __future__ import annotations

import signal
from typing import Final

PAUSE_SIGNAL: Final = signal.SIGUSR1
PAUSE_S: Final = 30.0
PAUSE_STATUS: Final = "paused, running jobs: "
IDLE_STATUS: Final = f"{PAUSE_STATUS}0"
