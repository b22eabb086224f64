"""Admission of the addresses that a Service takes outside of the Service network.

Every node sends the traffic for these addresses to the Service's pods. So nobody may take a
reserved one, and an address of one's own choice needs a permission for the whole cluster
(CVE-2020-8554). Only what a write adds is checked: a stored Service stays writable.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from decube.access.permissions import Attributes, Permission, denial_message
from decube.kit.errors import Denied, Unauthenticated
from decube.kit.net.addresses import Address
from decube.model.reserved_addresses import canonical_ip_or_empty
from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.networks import (
    is_exposed_service,
    is_served_by_nodes,
    load_balancer_vips_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.access.guard import Guard
    from decube.model.reserved_addresses import ReservedAddressSet
    from decube.parts.orchestrator.model.api import Service
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.reserved_addresses import ReservedAddressLister

    _Ports = set[tuple[str, int]]

_USE_EXTERNAL_IP: Final = Permission("create", "services/externalips", "")
"""The names of its objects are IPs."""
_WRITE_ANY_STATUS: Final = (
    Attributes(Permission("update", "services/status", "")),
    Attributes(Permission("patch", "services/status", "")),
)
"""What the controller of a load balancer has."""


class _Claims(NamedTuple):
    """What a Service takes. Ports are pairs of a protocol and a number."""

    ports: _Ports
    ports_of_machines: dict[tuple[str, int], str]
    """Its node ports, and the ports of a load balancer that the nodes serve, with their fields."""
    ips: dict[str, set[str]]
    """By field."""


async def validate_service_addresses(
    attributes: AdmissionAttributes, lister: ReservedAddressLister, guard: Guard
) -> None:
    """Deny a Service a reserved address, or an IP that its user may not take (`StatusError`)."""
    service, options = cast("Service | None", attributes.new), attributes.options
    if service is None or not is_exposed_service(service["spec"]):
        return
    if options.subresource == "status" and options.user is None:
        return  # The addresses of the nodes, at which their proxies skip reserved ports.
    new, old = _claims_of(service), _claims_of(cast("Service | None", attributes.old))
    if new == old:
        return
    await lister.wait_until_synced()
    reason = _missing_permission(attributes, new, old, guard)
    if reason := reason or next(_conflicts(new, old, lister.current()), ""):
        raise forbidden(attributes.kind, attributes.name, reason)


def _claims_of(service: Service | None) -> _Claims:
    spec = service["spec"] if service else {}
    ports: _Ports = set()
    of_machines = {}
    for index, port in enumerate(spec.get("ports") or ()):
        protocol = port.get("protocol", "TCP")
        ports.add((protocol, port["port"]))
        if is_served_by_nodes(spec):
            of_machines[protocol, port["port"]] = f"spec.ports[{index}].port"
        if port.get("nodePort") and spec.get("type") != "ExternalName":
            of_machines[protocol, port["nodePort"]] = f"spec.ports[{index}].nodePort"
    if health_port := spec.get("healthCheckNodePort"):
        of_machines["TCP", health_port] = "spec.healthCheckNodePort"
    ips = {
        "spec.externalIPs": _canonical(spec.get("externalIPs") or ()),
        "spec.loadBalancerIP": _canonical([spec.get("loadBalancerIP") or ""]),
        "status.loadBalancer.ingress": _canonical(load_balancer_vips_of(service or {})),
    }
    return _Claims(ports, of_machines, ips)


def _canonical(ips: Iterable[str]) -> set[str]:
    return set(filter(None, map(canonical_ip_or_empty, ips)))


def _missing_permission(
    attributes: AdmissionAttributes, new: _Claims, old: _Claims, guard: Guard
) -> str:
    """Return why the user may not add the IPs of a write, or "" if they may."""
    if (user := attributes.options.user) is None:
        return ""

    def is_allowed(action: Attributes) -> bool:
        with suppress(Denied, Unauthenticated):
            guard.check(user, action)
            return True
        return False

    if attributes.options.subresource == "status":
        field = "status.loadBalancer.ingress"
        ips = set() if any(map(is_allowed, _WRITE_ANY_STATUS)) else new.ips[field] - old.ips[field]
    else:
        # Another port of the same IP intercepts other traffic.
        field = "spec.externalIPs"
        ips = new.ips[field] if new.ports - old.ports else new.ips[field] - old.ips[field]
    for ip in sorted(ips):
        if not is_allowed(action := Attributes(_USE_EXTERNAL_IP, name=ip)):
            return (
                f"{field}: {denial_message(user.name, action)}, which the address {ip} needs: "
                "use an Ingress, or ask an administrator for that permission"
            )
    return ""


def _conflicts(new: _Claims, old: _Claims, reserved: ReservedAddressSet) -> Iterator[str]:
    """Yield a message for each reserved address that a write adds."""
    for (protocol, port), field in new.ports_of_machines.items():
        purpose = reserved.find_on_any_machine(protocol, port)
        if purpose and (protocol, port) not in old.ports_of_machines:
            yield f"{field}: port {port}/{protocol} is reserved for {purpose}: use another port"
    added_ports = new.ports - old.ports
    for field, ips in new.ips.items():
        for ip in sorted(ips):
            is_new = ip not in old.ips[field]
            if (is_new or added_ports) and (purpose := reserved.find_whole_address(ip)):
                yield f"{field}: {ip} is reserved for {purpose}: use another address"
            ports = (new.ports if is_new else added_ports) if reserved.has_ports_of(ip) else ()
            for protocol, port in ports:
                if purpose := reserved.find(ip, protocol, port):
                    address = f"{Address(ip, port)}/{protocol}"
                    yield f"{field}: {address} is reserved for {purpose}: use another port"
