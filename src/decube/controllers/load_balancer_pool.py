"""Gives each LoadBalancer Service its own addresses from a pool, like MetalLB's controller.

The only record of an allocation is the Service's status, so it survives a failover, and a restore
brings back both together. One worker allocates, from current caches. Should two Services still have
the same address, the older one keeps it. Agents announce the addresses.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.plan import (
    EventToRecord,
    ReconcilePlan,
    attach_events_to_api_write,
    plan_status_update_unless_stale,
    warning_event,
)
from decube.controllers.runtime.watches import Watch, map_object_to_own_key
from decube.kit.net.ip_families import ip_family_of
from decube.kube.api import Service
from decube.kube.conditions import find_condition
from decube.kube.kinds import NODES, SERVICES
from decube.kube.metadata import key_of
from decube.kube.networks import (
    is_served_by_nodes,
    load_balancer_vips_of,
    pool_families_of,
    service_creation_order,
    uses_address_pool,
)
from decube.model.reserved_addresses import canonical_ip_or_empty
from decube.model.timestamps import rfc3339
from decube.model.virtual_addresses import POOL_CONDITION

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Condition
    from decube.kube.metadata import ObjectKey
    from decube.model.reserved_addresses import ReservedAddressSet

_RESERVED_POLL_S: Final = 60.0
"""An address can become reserved without a watch event."""


class _NoAddressError(Exception):
    """Its arguments are the reason and the message of the condition."""


def _claimed_ips(cached: CachedObject[Service]) -> set[str]:
    service = cached.decode()
    ips = (*load_balancer_vips_of(service), *(service["spec"].get("externalIPs") or ()))
    return {*map(canonical_ip_or_empty, ips)} - {""}


def _requested_ip(service: Service) -> str:
    """Other types request nothing: they count towards no quota of load balancers."""
    spec = service["spec"]
    text = (spec.get("loadBalancerIP") or "") if is_served_by_nodes(spec) else ""
    return canonical_ip_or_empty(text) or text


def _is_waiting(cached: CachedObject[Service]) -> list[bool]:
    conditions = cached.decode().get("status", {}).get("conditions") or ()
    return [True] if find_condition(conditions, POOL_CONDITION).get("status") == "False" else []


_SERVICES_BY_IP: Final = ObjectIndex(SERVICES, _claimed_ips)
_SERVICES_BY_REQUEST: Final = ObjectIndex(SERVICES, lambda cached: [_requested_ip(cached.decode())])
_WAITING_SERVICES: Final = ObjectIndex(SERVICES, _is_waiting)


def _map_to_waiting_services(_: CachedObject[Service], snapshot: CacheSnapshot) -> list[ObjectKey]:
    return _WAITING_SERVICES.find_keys(snapshot, value=True)


class LoadBalancerPoolController(Controller[Service]):
    """Allocates `status.loadBalancer.ingress`, and reports the outcome in a condition."""

    name = "service-lb-pool-controller"
    event_source = "service-controller"
    kind = SERVICES
    workers = 1
    watches = (Watch(SERVICES, map_object_to_own_key), Watch(SERVICES, _map_to_waiting_services))
    reads = (NODES,)

    def __init__(self, pool: Sequence[str], reserved: Callable[[], ReservedAddressSet]) -> None:
        self._pool = dict.fromkeys(pool)
        self._families = frozenset(map(ip_family_of, pool))
        self._reserved = reserved

    @override
    def plan(self, service: Service, snapshot: CacheSnapshot) -> ReconcilePlan:
        if not (families := pool_families_of(service, self._families)):
            return ReconcilePlan()
        plan, ips = ReconcilePlan(requeue_after_s=_RESERVED_POLL_S), []
        failure: tuple[str, ...] = ()
        try:
            self._validate_request(service, families, snapshot)
        except _NoAddressError as error:
            families, failure = [], error.args
        for family in families:
            try:
                ips.append(self._allocate(service, family, snapshot))
            except _NoAddressError as error:
                failure = error.args
        reason, message = failure or ("Allocated", f"the pool has given it {', '.join(ips)}")
        if failure:
            plan.events.append(warning_event(reason, message))
        conditions = service["status"].get("conditions") or []
        old, status = find_condition(conditions, POOL_CONDITION), str(not failure)
        if old.get("message") == message and load_balancer_vips_of(service) == ips:
            return plan
        is_same = old.get("status") == status
        condition: Condition = {
            "type": POOL_CONDITION,
            "status": status,
            "reason": reason,
            "message": message,
            "lastTransitionTime": old["lastTransitionTime"] if is_same else rfc3339(snapshot.now),
        }
        step = plan_status_update_unless_stale(
            service,
            {
                "loadBalancer": {"ingress": [{"ip": ip} for ip in ips]} if ips else {},
                "conditions": [*(item for item in conditions if item is not old), condition],
            },
        )
        event = None if failure else EventToRecord("AddressAllocated", message)
        plan.steps.append(attach_events_to_api_write(step, on_success=event))
        plan.is_irreversible = True
        return plan

    def _validate_request(
        self, service: Service, families: Sequence[str], snapshot: CacheSnapshot
    ) -> None:
        if not (ip := _requested_ip(service)):
            return
        if ip not in self._pool:
            obstacle = "is not in orchestrator.load_balancer_pool"
        elif ip_family_of(ip) not in families:
            obstacle = "is not of the Service's IP families"
        elif not (obstacle := self._obstacle(service, ip, snapshot)):
            return
        message = f"spec.loadBalancerIP {ip[:64]} {obstacle}: request another address, or none"
        raise _NoAddressError("AddressUnavailable", message)

    def _allocate(self, service: Service, family: str, snapshot: CacheSnapshot) -> str:
        """Return the requested address, or else the current one, or else the first free one."""
        for ip in (_requested_ip(service), *load_balancer_vips_of(service)):
            is_candidate = ip in self._pool and ip_family_of(ip) == family
            if is_candidate and not self._obstacle(service, ip, snapshot):
                return ip
        taken = {
            *_SERVICES_BY_IP.count_by_value(snapshot),
            *_SERVICES_BY_REQUEST.count_by_value(snapshot),
        }
        for ip in self._pool:
            is_candidate = ip not in taken and ip_family_of(ip) == family
            if is_candidate and not self._obstacle(service, ip, snapshot):
                return ip
        raise _NoAddressError(
            "PoolExhausted",
            f"the pool has no free {family} address: extend orchestrator.load_balancer_pool, "
            "or delete another Service of the type LoadBalancer",
        )

    def _obstacle(self, service: Service, ip: str, snapshot: CacheSnapshot) -> str:
        """Return why a Service cannot have an address of the pool, or ""."""
        reserved = self._reserved()
        if ip in reserved.machines:
            return "is the address of a machine"
        if purpose := reserved.find_whole_address(ip):
            return f"is reserved for {purpose}"
        has_it, order = ip in load_balancer_vips_of(service), service_creation_order(service)
        for cached in _SERVICES_BY_IP.find(snapshot, ip):
            other = cached.decode()
            is_rival = uses_address_pool(other) and ip in load_balancer_vips_of(other)
            is_older = is_rival and service_creation_order(other) < order
            if cached.key != key_of(service) and (is_older or not has_it):
                return "belongs to another Service"
        return ""
