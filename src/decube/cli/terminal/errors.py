"""Reports errors: a message and a hint on stderr, and an exit code.

`kit.errors` maps error types to exit codes, and docs/reference/exit-codes.md lists them.
"""

from __future__ import annotations

import errno
import re
import sys
from typing import Final

from decube.client.hints import HINTS_BY_REASON
from decube.kit.errors import (
    NO_SPACE_ERRNOS,
    Damaged,
    DecubeError,
    Denied,
    Exhausted,
    Invalid,
    NotLeader,
    Unavailable,
    status_codes_for_error,
    system_reason,
)

BAD_USAGE: Final = 2
LEASE_LOST: Final = 124  # as `timeout` reports a command that it stopped
NOT_EXECUTABLE: Final = 126  # 126 and 127 as in shells, `env` and `timeout`
NOT_FOUND: Final = 127
INTERRUPTED: Final = 130  # 128 + SIGINT, as in shells
PIPE_CLOSED: Final = 141  # 128 + SIGPIPE

RUN_MEANINGS: Final = {
    LEASE_LOST: "The lease was lost, and the command was stopped.",
    NOT_EXECUTABLE: "The command cannot be run.",
    NOT_FOUND: "There is no such command.",
}
"""Exit codes of `decube leases run` in addition to those of the command that it runs."""

NO_SERVER_HINT: Final = (
    "is the server running? `{}` starts one; --address or DECUBE_ADDRESS selects another"
)
_NOT_LEADER_HINT: Final = (
    "`decube replication status` shows whether a server is the primary; `decube pods list "
    "--consistency local` reads the copy of this server"
)
_HINTS: Final[dict[type[DecubeError], str]] = {
    Unavailable: NO_SERVER_HINT.format("decube up"),
    Damaged: "`decube snapshots list` shows the other snapshots",
    NotLeader: _NOT_LEADER_HINT,
}


def exit_code_for_error(error: DecubeError) -> int:
    """Return the exit code of an error."""
    code = getattr(error, "exit_code", None)
    return code if isinstance(code, int) else status_codes_for_error(error).exit_code


def translate_file_error(action: str, file: object, error: OSError) -> DecubeError:
    """Return the error for a file on this machine that a command cannot read or write."""
    message = f"cannot {action} {file}: {system_reason(error)}"
    if error.errno in NO_SPACE_ERRNOS:
        return Exhausted(message)
    return Denied(message) if error.errno == errno.EACCES else Invalid(message)


def report(message: str, hint: str | None = None) -> None:
    """Write a message to stderr, with an optional hint below it."""
    # Typed bytes that are not UTF-8 are lone surrogates in text: print \xff, not \udcff.
    text = re.sub("[\udc80-\udcff]", lambda byte: f"\\x{ord(byte[0]) - 0xDC00:02x}", message)
    print(f"decube: {text}", file=sys.stderr)
    if hint:
        print(f"  {hint}", file=sys.stderr)


def report_error(error: DecubeError) -> int:
    """Report an error and return its exit code."""
    report(error.message, hint_for_error(error))
    return exit_code_for_error(error)


def hint_for_error(error: DecubeError) -> str | None:
    """Return the most specific hint for an error."""
    hint = error.details.get("hint")
    if hint is None:
        hint = HINTS_BY_REASON.get(str(error.details.get("reason")))
    if hint is None:
        hint = next((text for kind, text in _HINTS.items() if isinstance(error, kind)), None)
    if isinstance(error, NotLeader) and (leader := error.details.get("leader")):
        hint = f"the last known primary is at --address {leader}; {hint}"
    return str(hint) if hint else None
