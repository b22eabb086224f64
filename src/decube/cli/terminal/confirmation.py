"""Asks before an irreversible command.

An irreversible command asks on a terminal, and needs `--yes` elsewhere: restoring in place,
deleting snapshots, deleting pods by label, and changing the primary. As in kubectl and etcdctl,
deleting named pods, leases and keys does not ask.
"""

import os
import select
import signal
import sys
from typing import Annotated, TextIO

from cyclopts import Parameter

from decube.kit.errors import Invalid

Yes = Annotated[bool, Parameter(name=["--yes", "-y"], negative=(), help="Do not ask.")]


def is_interactive() -> bool:
    """Return whether a user can be asked."""
    # A process without standard input has None here, unlike its type.
    stdin: TextIO | None = sys.stdin
    return stdin is not None and stdin.isatty()


def confirm(action: str, *, yes: bool) -> None:
    """Ask the user to confirm an action. Raises `Invalid` if they do not."""
    if yes:
        return
    if not is_interactive():
        raise Invalid(f"--yes is required to {action} without a terminal", field="yes")
    if not ask(f"This will {action}. Continue?"):
        raise Invalid("not confirmed: nothing was changed", field="yes")


def ask(question: str) -> bool:
    """Return whether the user of the terminal says yes."""
    # Standard output can be a file.
    sys.stderr.write(f"{question} [y/N] ")
    sys.stderr.flush()
    if hasattr(select, "poll"):  # on Windows, `select` takes only sockets
        _wait_for_input(sys.stdin)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _wait_for_input(stdin: TextIO) -> None:
    """Wait until a line can be read, or until Ctrl-C raises `KeyboardInterrupt`.

    A read that blocks misses a signal that arrives just before it, or in another thread: Python
    then runs the handler only after the next key. The wake-up pipe ends this wait in both cases.
    """
    read_fd, write_fd = os.pipe()
    os.set_blocking(read_fd, False)
    os.set_blocking(write_fd, False)
    previous = signal.set_wakeup_fd(write_fd, warn_on_full_buffer=False)
    try:
        terminal = stdin.fileno()
        while terminal not in (ready := select.select([terminal, read_fd], [], [])[0]):
            if read_fd in ready:
                os.read(read_fd, 1)
    finally:
        signal.set_wakeup_fd(previous)
        os.close(read_fd)
        os.close(write_fd)
