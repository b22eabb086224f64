"""Selects the endpoints of a Service port for one node, like kube-proxy's `CategorizeEndpoints`.

An endpoint is a string in the concatenation syntax of nftables, such as `10.244.1.2 . 8080`.
"""

from __future__ import annotations

from socket import AF_INET6, inet_ntop, inet_pton
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.kube.api import EndpointHints, EndpointSlice, ServicePort


class SelectedEndpoints(NamedTuple):
    """The endpoints of a Service port that get new connections, for each traffic policy."""

    cluster: tuple[str, ...]
    local: tuple[str, ...]
    serving: tuple[str, ...]
    """For UDP, all endpoints that may keep their existing flows."""


def select_endpoints(
    port: ServicePort, slices: Collection[EndpointSlice], node: str, zone: str
) -> SelectedEndpoints:
    """Return the ready endpoints, falling back to terminating ones that are still serving.

    Topology hints apply only to the `Cluster` traffic policy. Raises `ValueError`.
    """
    ready: dict[str, bool] = {}
    terminating: dict[str, bool] = {}
    hints: dict[str, EndpointHints] = {}
    for endpoint_slice in slices:
        if not (target_port := _target_port_in_slice(port, endpoint_slice)):
            continue
        suffix = f" . {target_port}"
        for endpoint in endpoint_slice.get("endpoints") or ():
            ip, conditions = endpoint["addresses"][0], endpoint.get("conditions")
            target = (canonical_ip(ip) if ":" in ip else ip) + suffix
            if not conditions or conditions.get("ready") is not False:
                ready[target] = endpoint.get("nodeName") == node
                if "hints" in endpoint:
                    hints[target] = endpoint["hints"] or {}
            elif conditions.get("terminating") and conditions.get("serving") is not False:
                terminating[target] = endpoint.get("nodeName") == node
    preferred = (
        _filter_by_topology_hints(hints, node, zone) if hints and len(hints) == len(ready) else ()
    )
    return SelectedEndpoints(
        preferred or tuple(ready or terminating),
        _local_endpoints(ready) or _local_endpoints(terminating),
        tuple(ready | terminating) if port.get("protocol") == "UDP" else (),
    )


def select_endpoint_ips(slices: Collection[EndpointSlice], node: str) -> SelectedEndpoints:
    """Return the IPs behind a Service for all ports. Raises `ValueError`.

    If no pod serves, the others get the connections, as under Docker: the members of a quorum
    become ready only after they have reached each other.
    """
    ready: dict[str, bool] = {}
    terminating: dict[str, bool] = {}
    unready: dict[str, bool] = {}
    for endpoint_slice in slices:
        for endpoint in endpoint_slice.get("endpoints") or ():
            ip, conditions = canonical_ip(endpoint["addresses"][0]), endpoint.get("conditions")
            is_local = endpoint.get("nodeName") == node
            if not conditions or conditions.get("ready") is not False:
                ready[ip] = is_local
            elif not conditions.get("terminating"):
                unready[ip] = is_local
            elif conditions.get("serving") is not False:
                terminating[ip] = is_local
    chosen = ready or terminating or unready
    return SelectedEndpoints(
        tuple(chosen), _local_endpoints(chosen), tuple(ready | terminating | chosen)
    )


def canonical_ip(ip: str) -> str:
    """Return an IP in canonical form. Raises `ValueError` for a malformed IPv6 address."""
    try:
        return inet_ntop(AF_INET6, inet_pton(AF_INET6, ip)) if ":" in ip else ip
    except OSError:
        raise ValueError(f"{ip} is not an IPv6 address") from None


def _filter_by_topology_hints(
    hints: Mapping[str, EndpointHints], node: str, zone: str
) -> tuple[str, ...]:
    """Return the endpoints hinted for this node, or else those for its zone, or else none.

    Like kube-proxy's `topologyModeFromHints`: a kind of hint counts only if all endpoints have it.
    """
    for_nodes = {target: hint.get("forNodes") for target, hint in hints.items()}
    for_zones = {target: hint.get("forZones") for target, hint in hints.items()}
    for local_hint, names in (({"name": node}, for_nodes), ({"name": zone}, for_zones)):
        hinted = tuple(target for target in hints if local_hint in (names[target] or ()))
        if hinted and all(names.values()):
            return hinted
    return ()


def _local_endpoints(endpoints: dict[str, bool]) -> tuple[str, ...]:
    # Fast path: in a large cluster, most Services have no endpoint on this node.
    if True not in endpoints.values():
        return ()
    return tuple([endpoint for endpoint, is_local in endpoints.items() if is_local])


def _target_port_in_slice(port: ServicePort, endpoint_slice: EndpointSlice) -> int:
    """Return the port number that an EndpointSlice lists for a Service port, 0 if it has none."""
    name, protocol = port.get("name") or "", port.get("protocol", "TCP")
    for candidate in endpoint_slice.get("ports") or ():
        if (candidate.get("name") or "") == name and candidate.get("protocol", "TCP") == protocol:
            return candidate.get("port") or 0
    return 0
