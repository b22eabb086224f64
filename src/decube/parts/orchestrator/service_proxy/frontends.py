"""The addresses at which a Service answers on one node, and where each one leads."""

from __future__ import annotations

import re
from functools import lru_cache
from hashlib import shake_128
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.model.protocols import PROTOCOLS

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from decube.parts.orchestrator.model.metadata import Object

LOCAL_SERVICES: Final = frozenset({("default", "kubernetes"), ("kube-system", "kube-dns")})
"""The agent itself answers for these on each node."""
_FEW: Final = 16
_SLOTS_OF_FEW: Final = 64
_SLOTS_OF_MANY: Final = 1024
_BYTE: Final = r"(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_PORT: Final = r"(?:[1-9]\d{0,3}|[1-5]\d{4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5])"
_TARGET: Final = re.compile(rf"{_BYTE}(?:\.{_BYTE}){{3}}(?: \. \d+)? \. {_PORT}", re.ASCII)
"""An address of a Service, or an endpoint. It is much faster than `ipaddress`."""


class LocalNode(NamedTuple):
    """What the proxy needs to know about its node."""

    name: str
    addresses: tuple[str, ...] = ()
    pod_ranges: tuple[str, ...] = ()


class Frontend(NamedTuple):
    """Where connections to an address lead.

    A connection chooses one of the endpoints, which can appear several times. Without any, it is
    refused, or its packets are dropped because other nodes have endpoints.
    """

    endpoints: tuple[str, ...]
    endpoints_for_others: tuple[str, ...] | None = None
    """For connections that come neither from this node nor from its pods, if it differs."""
    is_sticky: bool = False
    is_elsewhere: bool = False
    """Other nodes have endpoints."""
    sources: tuple[str, ...] = ()
    """The only networks that may connect from outside; empty: all."""


def frontends_of(
    service: Object | None, slices: Collection[Object], node: LocalNode
) -> tuple[dict[str, Frontend], set[str]]:
    """Return addresses, like `10.96.0.10 . 6 . 80` for TCP, and where they lead.

    The second part has the addresses of endpoints on this node.
    """
    found: dict[str, Frontend] = {}
    local: set[str] = set()
    if service is None:
        return found, local
    spec = service["spec"]
    if spec.get("type") == "ExternalName" or spec.get("clusterIP", "None") in ("", "None"):
        return found, local
    is_sticky = spec.get("sessionAffinity") == "ClientIP"
    is_local = spec.get("internalTrafficPolicy") == "Local"
    has_more = spec.get("type", "ClusterIP") != "ClusterIP" or "externalIPs" in spec
    for port in spec.get("ports") or ():
        backends = backends_of(port, slices, node.name)
        if backends.here:
            local.update(one.partition(" . ")[0] for one in backends.here)
        if is_sticky:
            backends = Backends(
                assign_affinity_slots(backends.everywhere), assign_affinity_slots(backends.here)
            )
        end = f" . {PROTOCOLS[port.get('protocol', 'TCP')]} . {port['port']}"
        chosen = backends.here if is_local else backends.everywhere
        cluster_ip = Frontend(chosen, None, is_sticky, bool(backends.everywhere))
        for address in spec.get("clusterIPs") or (spec["clusterIP"],):
            if ":" not in address:
                found[address + end] = cluster_ip
        if has_more:
            found.update(_outer(service, port, backends, node))
    return found, local


def validate_frontends(frontends: Mapping[str, Frontend]) -> None:
    """Raise `ValueError` for an address, port or range that cannot be part of a rule."""
    for address, frontend in frontends.items():
        for target in (address, *frontend.endpoints, *(frontend.endpoints_for_others or ())):
            if not _TARGET.fullmatch(target):
                host, *_, port = target.split(" . ")
                raise ValueError(f"{host}:{port} is not an IPv4 address with a port")
        for source in frontend.sources:
            IPv4Network(source, strict=False)


def _outer(
    service: Object, port: Object, backends: Backends, node: LocalNode
) -> Iterator[tuple[str, Frontend]]:
    """Yield the addresses for clients outside the cluster."""
    spec = service["spec"]
    protocol = PROTOCOLS[port.get("protocol", "TCP")]
    frontend = Frontend(
        backends.everywhere,
        backends.here if spec.get("externalTrafficPolicy") == "Local" else None,
        spec.get("sessionAffinity") == "ClientIP",
        bool(backends.everywhere),
    )
    end = f" . {protocol} . {port['port']}"
    for address in spec.get("externalIPs") or ():
        if ":" not in address:
            yield address + end, frontend
    if port.get("nodePort"):
        for address in node.addresses:
            yield f"{address} . {protocol} . {port['nodePort']}", frontend
    if spec.get("type") == "LoadBalancer":
        ranges = spec.get("loadBalancerSourceRanges") or ()
        sources = tuple(one.strip() for one in ranges if ":" not in one)
        for address in balancer_addresses(service, node):
            yield address + end, frontend._replace(sources=sources)


def balancer_addresses(service: Object, node: LocalNode) -> dict[str, None]:
    """Return a balancer's addresses: its own, and the node's unless another program serves it."""
    status = service.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    found = [one["ip"] for one in status if one.get("ip") and one.get("ipMode", "VIP") == "VIP"]
    if not service["spec"].get("loadBalancerClass"):
        found += node.addresses
    return dict.fromkeys(one for one in found if ":" not in one)


@lru_cache(1024)
def assign_affinity_slots(endpoints: tuple[str, ...]) -> tuple[str, ...]:
    """Assign endpoints to a fixed number of slots, which are chosen by the client's address.

    A slot keeps its endpoint while that exists, unless a new endpoint takes the slot over.
    """
    if not endpoints:
        return ()
    slots = _SLOTS_OF_FEW if len(endpoints) <= _FEW else _SLOTS_OF_MANY
    weights = [memoryview(shake_128(one.encode()).digest(4 * slots)).cast("I") for one in endpoints]
    return tuple(
        max(zip(of_slot, endpoints, strict=True))[1] for of_slot in zip(*weights, strict=True)
    )


# MERGED Which endpoints answer for a port of a Service, on one node.


class Backends(NamedTuple):
    """Endpoints, like `10.244.1.2 . 8080`: of the whole cluster, and of this node."""

    everywhere: tuple[str, ...]
    here: tuple[str, ...]


def backends_of(port: Object, slices: Collection[Object], node: str) -> Backends:
    """Return the ready endpoints, or if there is none, those that end but still serve."""
    ready: dict[str, bool] = {}
    ending: dict[str, bool] = {}
    for part in slices:
        if not (number := _number(port, part)):
            continue
        end = f" . {number}"
        for endpoint in part.get("endpoints") or ():
            conditions = endpoint.get("conditions")
            if not conditions or conditions.get("ready") is not False:
                chosen = ready
            elif conditions.get("terminating") and conditions.get("serving") is not False:
                chosen = ending
            else:
                continue
            chosen[endpoint["addresses"][0] + end] = endpoint.get("nodeName") == node
    return Backends(tuple(ready or ending), _here(ready) or _here(ending))


def _here(endpoints: dict[str, bool]) -> tuple[str, ...]:
    # Few Services have endpoints on one of many nodes.
    if True not in endpoints.values():
        return ()
    return tuple([name for name, is_here in endpoints.items() if is_here])


def _number(port: Object, part: Object) -> int:
    """Return the number that a port of a Service has in a slice; 0: the slice lacks it."""
    name, protocol = port.get("name") or "", port.get("protocol", "TCP")
    for one in part.get("ports") or ():
        if (one.get("name") or "") == name and one.get("protocol", "TCP") == protocol:
            return one.get("port") or 0
    return 0
