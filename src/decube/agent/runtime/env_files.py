"""Reads the value of a `fileKeyRef` from an env file in an `emptyDir` volume.

The format is the kubelet's: `NAME='value'`, where the value is literal and may span lines. Blank
lines and comments are ignored. Other containers of the pod write the file, so it is not trusted.
"""

from __future__ import annotations

import os
import re
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.references import PodConfigError
from decube.kit.errors import system_reason

if TYPE_CHECKING:
    from decube.kube.api import FileKeySelector

_FILE_BYTES_MAX: Final = 1 << 20
_ENTRY: Final = re.compile(
    r"""[ \t]*+(?:
        (?:\#.*)?
      | (?P<name>[^=\n]*[^=\s])=(?:'(?P<value>[^']*)'[ \t]*(?:\#.*)? | [ \t].*)
    )\n""",
    re.VERBOSE,
)
"""A blank line, a comment or an assignment. As in a shell, a space after `=` assigns nothing."""


def read_env_file_value(volume: Path, selector: FileKeySelector) -> str | None:
    """Return the value of a `fileKeyRef`, None if it is optional and missing or empty.

    Raises `PodConfigError`.
    """
    key, file = selector["key"], f'file "{selector["path"]}" of volume {selector["volumeName"]}'
    try:
        value = _find_env_file_value(_read_file_in_volume(volume, selector["path"]), key)
    except OSError as error:
        raise PodConfigError(f"cannot read {file}: {system_reason(error)}") from error
    except ValueError as error:
        raise PodConfigError(f"cannot read {file}: {error}") from error
    if not value and not selector.get("optional"):
        raise PodConfigError(f'environment variable key "{key}" not found in {file}')
    return value or None


def _read_file_in_volume(volume: Path, path: str) -> str:
    """Return the text of a file; "" if there is none in the volume. Raises `ValueError`."""
    try:
        # `O_PATH` opens no device or pipe, and pins the file while its location is checked.
        descriptor = os.open(volume / path, os.O_PATH | os.O_CLOEXEC)
    except OSError:
        return ""
    try:
        pinned = Path(f"/proc/self/fd/{descriptor}")
        if not pinned.readlink().is_relative_to(volume.resolve()):
            return ""
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise ValueError("it is not a regular file")
        with pinned.open("rb") as file:
            content = file.read(_FILE_BYTES_MAX + 1)
    finally:
        os.close(descriptor)
    if len(content) > _FILE_BYTES_MAX:
        raise ValueError("it is larger than 1 MiB")
    return content.decode(errors="replace")


def _find_env_file_value(text: str, key: str) -> str:
    """Return a key's first value in an env file, or "" if it is absent, like `envutil.ParseEnv`.

    Raises `ValueError` for a malformed line.
    """
    text, position = text.replace("\r\n", "\n") + "\n", 0
    while position < len(text):
        if (entry := _ENTRY.match(text, position)) is None:
            line = text.count("\n", 0, position) + 1
            raise ValueError(f"line {line} is not like NAME='value'")
        if entry["name"] == key:
            return entry["value"] or ""
        position = entry.end()
    return ""
