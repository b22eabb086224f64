"""Reads the command line of a Go program, and reports the flags that have no effect."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from decube.kit.errors import Invalid
from decube.kit.net.addresses import Address, parse_address

if TYPE_CHECKING:
    from collections.abc import Sequence


class Flags:
    """The flags of a command line: `--name=value`, `--name value` and `--name`.

    Reading a flag takes it out, so that `unread` has those that nothing uses.
    """

    def __init__(self, arguments: Sequence[str]) -> None:
        """Raise `Invalid` for an argument that belongs to no flag."""
        self.unread: dict[str, list[str]] = {}
        remaining = [argument for argument in arguments if argument]
        while remaining:
            argument = remaining.pop(0)
            if not argument.startswith("-"):
                raise Invalid(f'"{argument}" is not a flag', hint="write flags as --name=value")
            name, equals, value = argument.lstrip("-").partition("=")
            if not equals:
                has_value = remaining and not remaining[0].startswith("-")
                value = remaining.pop(0) if has_value else "true"
            self.unread.setdefault(name, []).append(value)

    def take(self, name: str, default: str = "") -> str:
        """Return the last value of a flag."""
        return self.unread.pop(name, [default])[-1]

    def take_list(self, name: str) -> tuple[str, ...]:
        """Return all values of a flag that can be repeated, split at commas."""
        items = ",".join(self.unread.pop(name, ())).split(",")
        return tuple(filter(None, map(str.strip, items)))

    def take_bool(self, name: str, *, default: bool) -> bool:
        """Return a boolean flag, like `strconv.ParseBool`. Raises `Invalid`."""
        value = self.take(name, str(default)).lower()
        if value not in ("1", "t", "true", "0", "f", "false"):
            raise Invalid(f'--{name}: "{value}" is neither true nor false')
        return value in ("1", "t", "true")

    def take_url(self, name: str, default: str) -> Address:
        """Return the address in the first URL of a flag. Raises `Invalid`."""
        url, *others = self.take_list(name) or (default,)
        self.leave(name, others)
        try:
            parts = urlsplit(url)
            if parts.scheme == "http":
                return parse_address(parts.netloc)
        except ValueError as error:
            raise Invalid(f"--{name}: {error}") from error
        raise Invalid(f'--{name}: "{url}" is not a URL like {default}', hint="TLS is not supported")

    def leave(self, name: str, values: Sequence[str]) -> None:
        """Put back the values of a flag that have no effect."""
        if values:
            self.unread[name] = list(values)

    def warnings(self) -> list[str]:
        """Return a message for each flag that was not read."""
        return [
            f"--{name}={','.join(values)} has no effect" for name, values in self.unread.items()
        ]
