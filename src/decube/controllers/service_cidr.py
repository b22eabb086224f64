"""The ServiceCIDR controller: keeps a ServiceCIDR until no Service depends on it.

A cluster IP is allocated in a transaction that fails if its ServiceCIDR has changed, so no
allocation can follow the start of a deletion, and upstream's grace period is not needed.
"""

from __future__ import annotations

from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Final, override

import msgspec

from decube.controllers.runtime.controller import ControllerContext, ObjectController
from decube.controllers.runtime.plan import (
    ReconcilePlan,
    Step,
    plan_finalizer_removal,
    plan_status_update,
    plan_update,
)
from decube.controllers.runtime.snapshot import new_partial_object_decoder
from decube.kube.api import Condition, ServiceCIDR
from decube.kube.conditions import with_condition
from decube.kube.kinds import SERVICE_CIDRS, SERVICES
from decube.kube.metadata import has_finalizer, is_terminating, with_finalizer
from decube.store.types import Revision

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot

_FINALIZER: Final = "networking.k8s.io/service-cidr-finalizer"
_IN_USE_POLL_S: Final = 2.0
_IN_USE: Final = (
    "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new "
    "ServiceCIDR"
)


class _PartialServiceSpec(msgspec.Struct, frozen=True):
    cluster_ips: tuple[str, ...] = msgspec.field(default=(), name="clusterIPs")


class _PartialService(msgspec.Struct):
    spec: _PartialServiceSpec = _PartialServiceSpec()


_CLUSTER_IPS: Final = new_partial_object_decoder(_PartialService)


class ServiceCIDRController(ObjectController[ServiceCIDR]):
    """Maintains the finalizer and the condition `Ready` of ServiceCIDRs."""

    name = "service-cidr-controller"
    kind = SERVICE_CIDRS
    reads = (SERVICES,)

    @override
    async def reconcile(
        self, service_cidr: ServiceCIDR, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        if not is_terminating(service_cidr):
            if not has_finalizer(service_cidr, _FINALIZER):
                return ReconcilePlan(
                    [plan_update(service_cidr, _with_finalizer_unless_terminating)]
                )
            message = "Kubernetes Service CIDR is ready"
            return ReconcilePlan(
                _plan_ready_condition_update(service_cidr, ("True", "", message), snapshot)
            )
        if not has_finalizer(service_cidr, _FINALIZER):
            return ReconcilePlan()
        revision = Revision(int(service_cidr["metadata"]["resourceVersion"]))
        await context.watch_cache_of_kind(SERVICES).wait_until(revision)
        if not _would_deletion_orphan_cluster_ips(service_cidr, snapshot):
            return ReconcilePlan([plan_finalizer_removal(service_cidr, _FINALIZER)])
        steps = _plan_ready_condition_update(
            service_cidr, ("False", "Terminating", _IN_USE), snapshot
        )
        return ReconcilePlan(steps, _IN_USE_POLL_S)


def _with_finalizer_unless_terminating(service_cidr: ServiceCIDR) -> ServiceCIDR:
    return (
        service_cidr if is_terminating(service_cidr) else with_finalizer(service_cidr, _FINALIZER)
    )


def _would_deletion_orphan_cluster_ips(service_cidr: ServiceCIDR, snapshot: CacheSnapshot) -> bool:
    """Return whether deleting a ServiceCIDR would leave a cluster IP outside all remaining ones."""
    own = [ip_network(cidr, strict=False) for cidr in service_cidr["spec"]["cidrs"]]
    staying = [
        ip_network(cidr, strict=False)
        for other in snapshot.list_all_objects(SERVICE_CIDRS)
        if not is_terminating(other)
        for cidr in other["spec"]["cidrs"]
    ]
    addresses = (
        ip_address(address)
        for service in snapshot.list_undecoded_objects(SERVICES)
        for address in service.decode_selected_fields(_CLUSTER_IPS).spec.cluster_ips
        if address != "None"
    )
    return any(
        any(address in network for network in own)
        and not any(address in network for network in staying)
        for address in addresses
    )


def _plan_ready_condition_update(
    service_cidr: ServiceCIDR, state: tuple[str, str, str], snapshot: CacheSnapshot
) -> list[Step]:
    status, reason, message = state
    condition: Condition = {
        "type": "Ready",
        "status": status,
        "lastTransitionTime": snapshot.timestamp,
        "reason": reason,
        "message": message,
    }
    old = service_cidr.get("status", {}).get("conditions")
    new = with_condition(old, condition)
    return [] if new == old else [plan_status_update(service_cidr, {"conditions": new})]
