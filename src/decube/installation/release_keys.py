"""The public keys of which one must have signed a release, in `/etc/decube/release-keys`.

The file has one key per line, and comments. Only its absence turns the verification off: one that
is empty or unreadable stops every upgrade. Commands add keys, and only the operator removes them.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.installation.minisign import UNTRUSTED_COMMENT, parse_public_key
from decube.installation.steps import Step, write_file
from decube.kit.errors import Invalid, system_reason
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.installation.minisign import PublicKey

    Keys = tuple[PublicKey, ...]

_BYTES_MAX: Final = 64 << 10
_HEADER: Final = "# `decube upgrade` accepts only releases that one of these keys has signed.\n"
_OPTION_HINT: Final = "give the file minisign.pub, or its last line: 56 characters from RW on"


def read_key_options(values: Iterable[str], option: str = "--release-key") -> Keys:
    """Return the keys of an option, whose values are keys or files. Raises `Invalid`."""
    return tuple(dict.fromkeys(key for value in values for key in _read_option(value, option)))


def _read_option(value: str, option: str) -> Keys:
    if value.lstrip().startswith(("RW", UNTRUSTED_COMMENT)) and not os.path.lexists(value):
        return _parse_keys(value, option, _OPTION_HINT)
    return _parse_keys(_read_text(Path(value), _OPTION_HINT), value, _OPTION_HINT)


def read_release_keys(file: Path) -> Keys:
    """Return the keys of a machine, none if it has no such file. Raises `Invalid`."""
    if not os.path.lexists(file):
        return ()
    hint = "it needs one public key per line; without this file, upgrades are not verified"
    return _parse_keys(_read_text(file, hint), str(file), hint)


def parse_cluster_keys(lines: Sequence[str]) -> Keys:
    """Return the keys that a server has sent to a joining machine. Raises `Invalid`."""
    hint = "--release-key gives this machine its own"
    return _parse_keys("\n".join(lines), "the server's release keys", hint) if lines else ()


def release_key_steps(file: Path, keys: Keys, header: str = _HEADER) -> Iterator[Step]:
    """Yield the step that adds keys to a machine's file, if there are any. Raises `Invalid`."""
    if not keys:
        return
    known = read_release_keys(file)
    added = [key for key in keys if key not in known]

    def add() -> None:
        text = _read_text(file, "").rstrip() + "\n" if known else header
        write_file(file, (text + "".join(f"# {key.id}\n{key.text}\n" for key in added)).encode())

    title = f"add the release key {describe_keys(added or keys)} to {file}"
    yield Step(title, lambda: not added, add)


def describe_keys(keys: Iterable[PublicKey]) -> str:
    """Return the ids of keys, for a message."""
    return ", ".join(key.id for key in keys)


def _read_text(file: Path, hint: str) -> str:
    try:
        with file.open("rb") as opened:
            content = opened.read(_BYTES_MAX + 1)
        if len(content) <= _BYTES_MAX:
            return decode(content)
        reason = f"it is larger than {_BYTES_MAX >> 10} KiB"
    except OSError as error:
        reason = system_reason(error)
    except ValueError as error:
        reason = str(error)
    raise Invalid(f"cannot read the release keys in {file}: {reason}", hint=hint)


def _parse_keys(text: str, source: str, hint: str) -> Keys:
    keys = []
    lines = [line.strip() for line in text.splitlines()]
    for number, line in enumerate(lines, 1):
        if not line or line.startswith(("#", UNTRUSTED_COMMENT)):
            continue
        try:
            keys.append(parse_public_key(line))
        except ValueError as error:
            where = f"line {number} of {source}" if len(lines) > 1 else source
            raise Invalid(f"{where} {error}", hint=hint) from error
    if not keys:
        raise Invalid(f"{source} has no key", hint=hint)
    return tuple(dict.fromkeys(keys))
