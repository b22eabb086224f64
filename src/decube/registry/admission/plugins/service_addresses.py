"""Admission of the addresses that a Service takes outside of the Service network.

Every node sends the traffic for these addresses to the Service's pods. So nobody may take a
reserved one, and an address of one's own choice needs a permission for the whole cluster
(CVE-2020-8554). Only what a write adds is checked: a stored Service stays writable.

A port of the nodes goes to the oldest Service that has it, so an update must not add one that a
younger Service of another namespace is using. Leaving the pool of addresses adds all its ports.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from decube.access.permissions import Attributes, Permission, denial_message
from decube.kit.errors import Denied, Unauthenticated
from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import IPV4, IPV6
from decube.kube.errors import forbidden
from decube.kube.kinds import SERVICES
from decube.kube.metadata import key_of, namespace_of
from decube.kube.networks import (
    is_exposed_service,
    is_served_by_nodes,
    load_balancer_vips_of,
    pool_families_of,
    service_creation_order,
    uses_address_pool,
)
from decube.model.reserved_addresses import canonical_ip_or_empty

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.access.guard import Guard
    from decube.kube.api import Service, ServiceSpec
    from decube.model.reserved_addresses import ReservedAddressSet
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.reserved_addresses import ReservedAddressLister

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
    attributes: AdmissionAttributes,
    lister: ReservedAddressLister,
    listers: ObjectLister | None,
    guard: Guard,
) -> None:
    """Deny a Service an address that is reserved, or not its user's to take (`StatusError`)."""
    service, options = cast("Service | None", attributes.new), attributes.options
    if service is None or not is_exposed_service(service["spec"]):
        return
    if options.subresource == "status" and options.user is None:
        return  # The addresses of the nodes, at which their proxies skip reserved ports.
    if listers is not None:
        await _validate_added_ports_of_machines(attributes, listers)
    new, old = _claims_of(service), _claims_of(cast("Service | None", attributes.old))
    if new == old:
        return
    await lister.wait_until_synced()
    reason = _missing_permission(attributes, new, old, guard)
    if reason := reason or next(_conflicts(new, old, lister.current()), ""):
        raise forbidden(attributes.kind, attributes.name, reason)


async def _validate_added_ports_of_machines(
    attributes: AdmissionAttributes, listers: ObjectLister
) -> None:
    """Deny an update that would take a port of the nodes from another namespace (`StatusError`)."""
    service, old = cast("Service | None", attributes.new), cast("Service | None", attributes.old)
    if service is None or old is None:
        return
    is_leaving_pool = not _pool_families(old) <= _pool_families(service)
    claims = _ports_of_machines_by_family(service, is_leaving_pool=is_leaving_pool)
    if not (added := claims.keys() - _ports_of_machines_by_family(old)):
        return
    namespace, order = namespace_of(old), service_creation_order(old)
    for other in await listers.list_objects(SERVICES):
        if namespace_of(other) == namespace or service_creation_order(other) < order:
            continue
        if shared := added.intersection(_ports_of_machines_by_family(other)):
            _, protocol, port = first = min(shared)
            reason = (
                f"{claims[first]}: port {port}/{protocol} belongs to the Service "
                f"{'/'.join(key_of(other))}: use another port, or an Ingress"
            )
            raise forbidden(attributes.kind, attributes.name, reason)


def _pool_families(service: Service) -> set[str]:
    """Return the families in which it can stay in the pool. Its status alone would lag behind."""
    return set(pool_families_of(service, (IPV4, IPV6)) if uses_address_pool(service) else ())


def _ports_of_machines_by_family(
    service: Service, *, is_leaving_pool: bool = False
) -> dict[tuple[str, str, int], str]:
    spec, has_own_address = service["spec"], _pool_families(service) and not is_leaving_pool
    return {
        (family, *port): field
        for port, field in _ports_of_machines(spec).items()
        for family in spec.get("ipFamilies") or [IPV4]
        if not (has_own_address and field.endswith(".port"))
    }


def _ports_of_machines(spec: ServiceSpec) -> dict[tuple[str, int], str]:
    fields = {}
    for index, port in enumerate(spec.get("ports") or ()):
        protocol = port.get("protocol", "TCP")
        if is_served_by_nodes(spec):
            fields[protocol, port["port"]] = f"spec.ports[{index}].port"
        if port.get("nodePort") and spec.get("type") != "ExternalName":
            fields[protocol, port["nodePort"]] = f"spec.ports[{index}].nodePort"
    if health_port := spec.get("healthCheckNodePort"):
        fields["TCP", health_port] = "spec.healthCheckNodePort"
    return fields


def _claims_of(service: Service | None) -> _Claims:
    spec = service["spec"] if service else {}
    ports = {(port.get("protocol", "TCP"), port["port"]) for port in spec.get("ports") or ()}
    ips = {
        "spec.externalIPs": _canonical(spec.get("externalIPs") or ()),
        "spec.loadBalancerIP": _canonical([spec.get("loadBalancerIP") or ""]),
        "status.loadBalancer.ingress": _canonical(load_balancer_vips_of(service or {})),
    }
    return _Claims(ports, _ports_of_machines(spec), ips)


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
