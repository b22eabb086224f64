"""Parses gossip addresses (`host:port`), singly and in lists."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.kit.net.addresses import Address, parse_address
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Iterable


LIST_BYTES_MAX: Final = 1 << 20
_PEERS: Final = "discovery.initialPeers"


def read_address(text: str, port: int) -> Address:
    """Parse an address, with `port` as the default port. Raises `ValueError`.

    A URL scheme is ignored, because e2d accepts one.
    """
    bare = text.strip().lower().removeprefix("http://").removeprefix("https://")
    if not bare:
        raise ValueError("an address is empty")
    has_port = not bare.endswith("]") if bare.startswith("[") else ":" in bare
    # A number alone is a forgotten host, which the parser reports.
    address = parse_address(bare if has_port or bare.isdecimal() else f"{bare}:{port}")
    if not address.port:
        raise ValueError(f'"{text}" has port 0, which is only for listeners')
    return address


def read_peers(texts: Iterable[str], port: int) -> tuple[str, ...]:
    """Return the addresses of `initialPeers`. Raises `Invalid`.

    e2d replaces 0.0.0.0 by the address of this machine, which is not needed here.
    """
    try:
        addresses = [read_address(text, port) for text in texts]
    except ValueError as error:
        raise Invalid(f"discovery: initialPeers: {error}", field=_PEERS) from error
    return tuple(str(address) for address in addresses if not address.is_any)


def read_list(content: bytes, port: int, origin: str) -> tuple[str, ...]:
    """Parse a list with one address per line, in which `#` starts a comment.

    Raises `Invalid` with the line number. `origin` names the list in that message.
    """
    if len(content) > LIST_BYTES_MAX:
        raise Invalid(
            f"{origin} is not a list of addresses: it is larger than {LIST_BYTES_MAX} bytes"
        )
    try:
        lines = decode(content).splitlines()
    except ValueError as error:
        raise Invalid(f"{origin}: {error}") from error
    addresses = []
    for number, line in enumerate(lines, 1):
        entry = line.partition("#")[0].strip()
        try:
            addresses += [str(read_address(entry, port))] if entry else []
        except ValueError as error:
            raise Invalid(f"{origin}, line {number}: {error}") from error
    return tuple(addresses)
