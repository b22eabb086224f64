"""Data types for the desired and observed state of a host's interfaces, addresses and routes.

Objects refer to links by name. IPs and CIDRs of both families are strings in the canonical form of
`ipaddress`, and MAC addresses are in lower case. `str()` of an object names it in error messages.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from msgspec import Struct, field

PEER_ROUTE_PROTOCOL: Final = 77
"""The `proto` of the routes to the pods of other nodes."""
BRIDGE_ROUTE_PROTOCOL: Final = 78
"""The `proto` of the routes to the pod bridge."""
KERNEL_ROUTE_PROTOCOL: Final = 2
"""The `proto` of the route that the kernel adds for the subnet of an address."""


class VxlanConfig(Struct, frozen=True):
    """The parameters of a VXLAN device. The family of `local_ip` is that of the outer packets."""

    vni: int
    port: int
    local_ip: str
    is_learning: bool = False
    has_checksums: bool = True
    """Whether outer IPv4 packets have UDP checksums."""


class Link(Struct, frozen=True):
    """A network interface of the host, either observed or desired.

    `kind` is its `ip link` type, such as "bridge", and `master` is the bridge it is attached to. In
    desired state, an unset `mac`, `mtu` or `alias` matches any value. Changing `kind` or `vxlan`
    recreates the interface.
    """

    name: str
    kind: str
    mac: str = ""
    mtu: int = 0
    vxlan: VxlanConfig | None = None
    is_up: bool = True
    master: str = ""
    is_hairpin: bool = False
    alias: str = ""

    def __str__(self) -> str:
        return f"the link {self.name}"


class Address(Struct, frozen=True):
    """An IP of a link with its prefix length, such as `10.240.1.1/24`."""

    link: str
    cidr: str
    peer: str = ""
    """The IP at the other end of a point-to-point link."""

    def __str__(self) -> str:
        return f"the address {self.cidr} of {self.link}"


class Route(Struct, frozen=True):
    """A route in the main table. Without a `link`, the kernel chooses it by the gateway.

    The gateway of an IPv4 route may be an IPv6 address. `source` is the preferred source address.
    `protocol` and `metric` are only observed: a desired route leaves them at 0.
    """

    destination: str
    link: str = ""
    gateway: str = ""
    is_onlink: bool = False
    source: str = ""
    mtu: int = 0
    is_unreachable: bool = False
    protocol: int = 0
    metric: int = 0

    def __str__(self) -> str:
        return f"the route to {self.destination}" + (self.gateway and f" via {self.gateway}")


class Neighbour(Struct, frozen=True):
    """A permanent ARP or NDP entry."""

    link: str
    ip: str
    mac: str

    def __str__(self) -> str:
        return f"the neighbour {self.ip} of {self.link}"


class FdbEntry(Struct, frozen=True):
    """A VXLAN forwarding database entry, which maps a MAC address to a remote node's IP."""

    link: str
    mac: str
    remote_ip: str

    def __str__(self) -> str:
        return f"the FDB entry for {self.remote_ip} of {self.link}"


class Sysctl(Struct, frozen=True):
    """A kernel parameter, named like `net/ipv4/ip_forward` because interface names can have dots.

    If `only_from` is set, the parameter is changed only while it has that value.
    """

    name: str
    value: str
    only_from: str = ""

    @property
    def path(self) -> Path:
        """The path of this sysctl below `/proc/sys`."""
        return Path("/proc/sys", self.name)

    def __str__(self) -> str:
        return f"the sysctl {self.name.replace('/', '.')}"


class ConfigFile(Struct, frozen=True):
    """The path and desired content of a network configuration file, such as the CNI config."""

    path: Path
    content: str

    def __str__(self) -> str:
        return str(self.path)


NetworkObject = Link | Address | Route | Neighbour | FdbEntry | Sysctl | ConfigFile


class DesiredNetwork(Struct, frozen=True, kw_only=True):
    """The interfaces, addresses, routes, sysctls and files that one agent component manages."""

    links: tuple[Link, ...] = ()
    addresses: tuple[Address, ...] = ()
    routes: tuple[Route, ...] = ()
    neighbours: tuple[Neighbour, ...] = ()
    fdb_entries: tuple[FdbEntry, ...] = ()
    sysctls: tuple[Sysctl, ...] = ()
    """Set in this order, after the links exist."""
    files: tuple[ConfigFile, ...] = ()
    owned_links: frozenset[str] = frozenset()
    """These links, and their addresses, neighbours and FDB entries, are deleted unless desired."""
    route_protocol: int = 0
    """The `proto` that `routes` get and need. Other routes with it are deleted."""


class ObservedNetwork(Struct, frozen=True, kw_only=True):
    """The host's current interfaces, addresses, routes and neighbours, whoever created them."""

    links: dict[str, Link] = field(default_factory=dict)
    addresses: tuple[Address, ...] = ()
    routes: tuple[Route, ...] = ()
    """Of several routes to one destination, the one that the kernel prefers comes first."""
    neighbours: tuple[Neighbour, ...] = ()
    fdb_entries: tuple[FdbEntry, ...] = ()
