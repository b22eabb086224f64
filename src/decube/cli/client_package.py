"""What `decube-client`, the pure Python package, says to commands that it cannot run.

It has all modules, so the help of every command works. It lacks the Rust core and the libraries of
servers. Commands that manage this machine are rejected before they do anything; any other command
is rejected when it imports something that is missing.
"""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unimplemented

if TYPE_CHECKING:
    from collections.abc import Sequence

SERVER_COMMANDS: Final = (
    *("agent", "certs", "cluster certs", "cluster run", "dev"),
    *("cluster-secret rotate", "cluster-secret show"),
    *("executor register", "executor start"),
    *("install", "join", "simulate", "store", "uninstall", "up", "upgrade"),
)
"""With their subcommands."""
_HINT: Final = (
    "run it on a server, or install the .deb, .rpm or archive of a release on a Linux machine; "
    "see `decube manual client#server-commands`"
)


def is_client_package() -> bool:
    """Return whether this installation lacks the Rust core."""
    from importlib.util import find_spec

    return find_spec("decube._native") is None


def reject_server_command(arguments: Sequence[str]) -> None:
    """Raise `Unimplemented` for a server command in the client package, unless help is asked."""
    options = set(takewhile(lambda word: word != "--", arguments))
    for command in SERVER_COMMANDS:
        words = command.split()
        is_called = list(arguments[: len(words)]) == words and not options & {"--help", "-h"}
        if is_called and is_client_package():
            raise _needs_full_package(f"`decube {command}`")


def missing_module_error() -> Unimplemented:
    """Return the error for a command line that needs a module of the full package."""
    return _needs_full_package("this command, or one of its options,")


def _needs_full_package(subject: str) -> Unimplemented:
    return Unimplemented(
        f"{subject} needs the full DeCube for Linux, but only decube-client is installed",
        hint=_HINT,
    )
