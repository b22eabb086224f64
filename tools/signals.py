"""Default signal handling for child processes.

A shell starts background commands with SIGINT and SIGQUIT ignored, `nohup` ignores SIGHUP, and all
children inherit that. Such a child would not react to the signals that a test sends.
"""

from __future__ import annotations

import signal
from typing import Final

_INHERITED: Final = (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP, signal.SIGTERM)


def ignores_signals() -> bool:
    """Return whether children need `restore_signals`. An exec resets all other handlers."""
    return signal.SIG_IGN in map(signal.getsignal, _INHERITED)


def restore_signals() -> None:
    """Restore the default handling: a `preexec_fn` of `subprocess.Popen`."""
    for number in _INHERITED:
        signal.signal(number, signal.SIG_DFL)
