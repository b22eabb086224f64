"""Virtual addresses: their settings, and the messages by which agents elect their holders."""

from __future__ import annotations

from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

if TYPE_CHECKING:
    from ipaddress import IPv4Address, IPv6Address

LEASE_S: Final = 6.5
"""How long a claim lasts: its holder's 5 s, and over a second that the kernel can be late."""
POOL_SIZE_MAX: Final = 1024
POOL_CONDITION: Final = "decube.io/PoolAddress"
"""The condition of a Service that has an address of the pool, or waits for one."""


class VirtualAddressConfig(msgspec.Struct, frozen=True):
    """The settings `orchestrator.virtual_address` and `orchestrator.load_balancer_pool`."""

    api: str = ""
    pool: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.api or self.pool)


class ClaimRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What an agent asks for in one round. The numbers are the revisions that it has seen."""

    machine: Annotated[str, msgspec.Meta(max_length=64)]
    """The agent's own IP, which tells two machines with the same node name apart."""
    renew: tuple[str, ...] = ()
    acquire: dict[str, int] = {}
    release: Annotated[dict[str, int], msgspec.Meta(max_length=POOL_SIZE_MAX)] = {}


class Claim(msgspec.Struct, frozen=True):
    """The holder of an address, "" after a release. The revision is 0 if it never had one."""

    holder: str = ""
    revision: int = 0


class ClaimResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses that a request has renewed or acquired, and all claims after it."""

    identity: str
    """The requesting agent as a `holder`."""
    granted: tuple[str, ...] = ()
    claims: dict[str, Claim] = {}
    ages_s: dict[str, float] = {}
    """For how long the server has known each claim, if it has seen it arrive."""


def read_virtual_address(text: str) -> str:
    """Validate the setting `orchestrator.virtual_address`. Raises `ValueError`."""
    return str(_parse_unicast(text)) if text.strip() else ""


def read_pool_range(text: str) -> str:
    """Validate an item of the setting `orchestrator.load_balancer_pool`. Raises `ValueError`."""
    _expand_range(text)
    return text.strip()


@lru_cache(maxsize=4)
def pool_addresses(ranges: tuple[str, ...]) -> tuple[str, ...]:
    """Return the distinct IPs of a pool, in the order of allocation. Raises `ValueError`."""
    return tuple(dict.fromkeys(ip for text in ranges for ip in _expand_range(text)))


def _expand_range(text: str) -> list[str]:
    if "/" in text:
        try:
            network = ip_network(text.strip())
        except ValueError as error:
            raise ValueError(f'"{text}" is not a network like 192.168.1.240/29') from error
        ends = [str(network[0]), str(network[-1])]
    else:
        ends = text.split("-", 1)
    first, last = _parse_unicast(ends[0]), _parse_unicast(ends[-1])
    size = int(last) - int(first) + 1
    if first.version != last.version or size < 1:
        raise ValueError(f'"{text}" is not a range of one IP family, the lower address first')
    if size > POOL_SIZE_MAX:
        raise ValueError(f'"{text}" has more than {POOL_SIZE_MAX} addresses')
    ips = (str(first + offset) for offset in range(size))
    # On most networks, these are the address of the network and that of broadcasts.
    return [ip for ip in ips if "/" not in text or size == 1 or not ip.endswith((".0", ".255"))]


def _parse_unicast(text: str) -> IPv4Address | IPv6Address:
    try:
        ip = ip_address(text.strip())
    except ValueError as error:
        raise ValueError(f'"{text}" is not an IP address like 192.168.1.240') from error
    is_special = ip.is_loopback or ip.is_multicast or ip.is_unspecified or ip.is_link_local
    if is_special or ip.is_reserved or "%" in text:
        raise ValueError(f"{ip} cannot be the address of a machine on a local network")
    return ip
