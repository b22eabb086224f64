"""Reads user input: standard input, hidden prompts, confirmations and YAML files.

An irreversible command asks on a terminal, and needs `--yes` elsewhere: restoring in place,
deleting snapshots, deleting pods by label, and changing the primary. As in kubectl and etcdctl,
deleting named pods, leases and keys does not ask.
"""

import os
import select
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, TextIO

from cyclopts import Parameter

from decube.cli.terminal.errors import report
from decube.kit.errors import Invalid, system_reason
from decube.kit.text import decode

if TYPE_CHECKING:
    from decube.kit.documents.yaml_parser import Dialect, RepeatedKey

Yes = Annotated[bool, Parameter(name=["--yes", "-y"], negative=(), help="Do not ask.")]


def confirm(action: str, *, yes: bool) -> None:
    """Ask the user to confirm an action. Raises `Invalid` if they do not."""
    if yes:
        return
    # A process without standard input has None here, unlike its type.
    stdin: TextIO | None = sys.stdin
    if stdin is None or not stdin.isatty():
        raise Invalid(f"--yes is required to {action} without a terminal", field="yes")
    # Standard output can be a file.
    sys.stderr.write(f"This will {action}. Continue? [y/N] ")
    sys.stderr.flush()
    _wait_for_input(stdin)
    if stdin.readline().strip().lower() not in ("y", "yes"):
        raise Invalid("not confirmed: nothing was changed", field="yes")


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


def read_input() -> bytes:
    """Read all of standard input. Raises `Invalid` if it is closed."""
    # Its type does not say that it can be None.
    if getattr(sys, "stdin", None) is None:
        raise Invalid("standard input is closed: give a file or a pipe", field="file")
    return sys.stdin.buffer.read()


def prompt_hidden(question: str) -> str:
    """Prompt for a line without echo. Returns "" after Ctrl-D."""
    import getpass

    try:
        return getpass.getpass(question)
    except EOFError:
        sys.stderr.write("\n")
        return ""


def read_documents(
    file: Path, dialect: "Dialect | None" = None, *, repeated: "list[RepeatedKey] | None" = None
) -> tuple[str, list[Any]]:
    """Return a file's display name and its YAML or JSON documents; `-` is standard input.

    `dialect` and `repeated` are passed to `parse_documents`. Raises `Invalid`.
    """
    from decube.kit.documents.yaml_reader import SETTINGS, YamlError, parse_documents

    name = "standard input" if str(file) == "-" else str(file)
    try:
        content = read_input() if str(file) == "-" else file.read_bytes()
        return name, parse_documents(decode(content), dialect or SETTINGS, repeated=repeated)
    except OSError as error:
        raise Invalid(f"cannot read {name}: {system_reason(error)}", field="file") from error
    except YamlError as error:
        raise Invalid(f"{name} is neither YAML nor JSON: {error}", field="file") from error
    except ValueError as error:
        raise Invalid(f"cannot read {name}: {error}", field="file") from error


def read_manifests(file: Path) -> tuple[str, list[Any]]:
    """Read Kubernetes manifests as kubectl does, but warn about duplicate keys."""
    from decube.kit.documents.manifests import KUBECTL

    repeated: list[RepeatedKey] = []
    name, documents = read_documents(file, KUBECTL, repeated=repeated)
    for key in repeated:
        report(f'warning: {name}:{key.line}: the key "{key.name}" is there twice; the last counts')
    return name, documents
