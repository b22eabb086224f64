"""Plans the changes that turn the observed network of a host into the desired one, without I/O.

It deletes only what the desired state owns, and whatever takes precedence over a desired route.
"""

from __future__ import annotations

from ipaddress import ip_interface
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from msgspec.structs import replace

from decube.agent.network.desired import KERNEL_ROUTE_PROTOCOL, Address, FdbEntry, Neighbour
from decube.kit.errors import require
from decube.kit.net.ip_families import IPV6, ip_family_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence
    from pathlib import Path

    from decube.agent.network.desired import (
        DesiredNetwork,
        Link,
        NetworkObject,
        ObservedNetwork,
        Route,
    )

_IPV6_DEFAULT_METRIC: Final = 1024


class NetworkChange(NamedTuple):
    """One operation on an object of the host's network, such as an interface, address or route.

    The verb `create` applies only to interfaces; `set` adds or replaces an object.
    """

    verb: Literal["create", "set", "delete"]
    target: NetworkObject

    def __str__(self) -> str:
        return f"{self.verb} {self.target}"


def plan_network_changes(
    desired: DesiredNetwork, observed: ObservedNetwork, contents: Mapping[Path, str]
) -> list[NetworkChange]:
    """Return the ordered changes that bring the host's network to the desired state.

    `contents` has the current content of those desired sysctls and files that exist.
    """
    changes = list(_plan_link_changes(desired, observed.links))
    # The kernel deletes everything on a link together with it.
    deleted = {
        name for name, link in observed.links.items() if NetworkChange("delete", link) in changes
    }
    for sysctl in desired.sysctls:
        value = contents.get(sysctl.path, "").strip()
        if value != sysctl.value and sysctl.only_from in ("", value):
            changes.append(NetworkChange("set", sysctl))
    owned = desired.owned_links
    changes += _plan_address_or_neighbour_changes(
        desired.addresses, observed.addresses, owned, deleted
    )
    changes += _plan_address_or_neighbour_changes(
        desired.fdb_entries, observed.fdb_entries, owned, deleted
    )
    changes += _plan_address_or_neighbour_changes(
        desired.neighbours, observed.neighbours, owned, deleted
    )
    changes += _plan_route_changes(desired, [r for r in observed.routes if r.link not in deleted])
    changes += (
        NetworkChange("set", file)
        for file in desired.files
        if contents.get(file.path) != file.content
    )
    return changes


def _plan_link_changes(
    desired: DesiredNetwork, observed: Mapping[str, Link]
) -> Iterator[NetworkChange]:
    for name in sorted(desired.owned_links - {link.name for link in desired.links}):
        if name in observed:
            yield NetworkChange("delete", observed[name])
    for link in desired.links:
        current = observed.get(link.name)
        if current is None:
            yield NetworkChange("create", link)
        elif (current.kind, current.vxlan) != (link.kind, link.vxlan):
            if link.name in desired.owned_links:
                yield NetworkChange("delete", current)
            yield NetworkChange("create", link)
        elif not _is_link_up_to_date(link, current):
            yield NetworkChange("set", link)


def _is_link_up_to_date(link: Link, current: Link) -> bool:
    return current == replace(
        link,
        mac=link.mac or current.mac,
        mtu=link.mtu or current.mtu,
        alias=link.alias or current.alias,
    )


def _plan_address_or_neighbour_changes[EntryT: (Address, Neighbour, FdbEntry)](
    desired: Sequence[EntryT],
    observed: Sequence[EntryT],
    owned_links: Collection[str],
    deleted_links: Collection[str],
) -> Iterator[NetworkChange]:
    """Yield the changes to the IP addresses, ARP/NDP entries or FDB entries of interfaces."""
    present = [entry for entry in observed if entry.link not in deleted_links]
    unchanged = set(desired).intersection(present)
    for entry in present:
        if entry.link in owned_links and entry not in unchanged and not _is_ipv6_link_local(entry):
            yield NetworkChange("delete", entry)
    yield from (NetworkChange("set", entry) for entry in desired if entry not in unchanged)


def _is_ipv6_link_local(entry: NetworkObject) -> bool:
    """Return whether this is a link-local IPv6 address, which the kernel gives to every link."""
    return (
        isinstance(entry, Address)
        and ip_family_of(entry.cidr) == IPV6
        and ip_interface(entry.cidr).is_link_local
    )


def _plan_route_changes(
    desired: DesiredNetwork, observed: Sequence[Route]
) -> Iterator[NetworkChange]:
    protocol = desired.route_protocol
    require(bool(protocol) or not desired.routes, "desired routes need a route_protocol")
    candidates: dict[str, list[Route]] = {route.destination: [] for route in desired.routes}
    for route in observed:
        if route.destination in candidates:
            candidates[route.destination].append(route)
        elif protocol and route.protocol == protocol:
            yield NetworkChange("delete", route)
    for route in desired.routes:
        rivals = candidates[route.destination]
        if rivals and _is_route_up_to_date(route, rivals[0], protocol):
            continue
        # Setting a route replaces only the first one with the same metric.
        metric = _IPV6_DEFAULT_METRIC if ip_family_of(route.destination) == IPV6 else 0
        yield from (NetworkChange("delete", rival) for rival in rivals if rival.metric < metric)
        same_metric = [rival for rival in rivals if rival.metric == metric]
        if any(_is_route_up_to_date(route, rival, protocol) for rival in same_metric):
            if not _is_route_up_to_date(route, same_metric[0], protocol):
                yield NetworkChange("delete", same_metric[0])
        else:
            yield NetworkChange("set", replace(route, protocol=protocol))


def _is_route_up_to_date(route: Route, current: Route, protocol: int) -> bool:
    return current.protocol in (protocol, KERNEL_ROUTE_PROTOCOL) and current == replace(
        route,
        link=route.link or current.link,
        source=route.source or current.source,
        protocol=current.protocol,
        metric=current.metric,
    )
