"""Creates the objects that every cluster has: system namespaces, priority classes and others."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.authorization.kubernetes_policies import reconcile_kubernetes_policies
from decube.kit.backoff import Backoff
from decube.kit.errors import Exhausted, Unavailable
from decube.kit.ids import RandomIds
from decube.kube.errors import StatusError
from decube.kube.kinds import (
    API_SERVICES,
    CONFIG_MAPS,
    NAMESPACES,
    PRIORITY_CLASSES,
    SERVICE_CIDRS,
    SERVICES,
    built_in_kinds,
)
from decube.kube.namespaces import NODE_LEASE_NAMESPACE, SYSTEM_NAMESPACES
from decube.kube.pod_tunnel import TUNNEL_CONFIG_MAP, TUNNEL_MODE_KEY
from decube.model.reserved_keys import KUBERNETES_SECRET_KEY
from decube.registry.admission.plugins.priority import SYSTEM_PRIORITY_CLASSES
from decube.registry.batches import create_default_objects
from decube.registry.networks import (
    require_matching_network_settings,
    store_cluster_networks_if_absent,
)
from decube.registry.options import WriteOptions
from decube.registry.storage.containerless_pods import find_missing_namespaces
from decube.registry.strategies.apiregistration import build_built_in_api_service
from decube.store.pages import has_rows
from decube.store.row_format import RAW
from decube.store.table import Table
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kube.api import Condition, Service, ServiceCIDR
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject
    from decube.registry.service import Registry
    from decube.store.protocol import Store

_SERVICE_CIDR_NAME: Final = "kubernetes"
_RECREATE_INTERVAL_S: Final = 10.0
"""Well below the time after which a node without a Lease is not ready."""
_log = structlog.get_logger("decube.kubernetes")


async def create_system_objects(
    registry: Registry, store: Store, pod_tunnel: str, *, has_dns: bool = True
) -> None:
    """Create the system namespaces, PriorityClasses, default ServiceCIDR and DNS Service."""
    networks = registry.networks
    require_matching_network_settings(
        networks._asdict(), await store_cluster_networks_if_absent(store, networks)
    )
    secret = Table(KUBERNETES_SECRET_KEY, RAW, "the secret of the servers").row()
    await secret.create(store, RandomIds().token().encode())
    for priority_class in SYSTEM_PRIORITY_CLASSES:
        await _create_object_if_missing(registry, PRIORITY_CLASSES, priority_class)
    for name in (*await _namespaces_to_migrate(store), *SYSTEM_NAMESPACES):
        await _create_object_if_missing(registry, NAMESPACES, {"metadata": {"name": name}})
    await _ensure_default_service_cidr(registry)
    if has_dns:
        await _create_object_if_missing(
            registry, SERVICES, _new_kube_dns_service(networks.dns_address)
        )
    if pod_tunnel:
        await _ensure_pod_network_config_map(registry, pod_tunnel)
    await reconcile_kubernetes_policies(store)


async def bootstrap_cluster(
    registry: Registry, store: Store, clock: Clock, pod_tunnel: str, *, has_dns: bool = True
) -> None:
    """Create the system objects, then recreate a deleted `kube-node-lease` or `kube-dns`."""
    backoff = Backoff(clock=clock)
    while True:
        try:
            await create_system_objects(registry, store, pod_tunnel, has_dns=has_dns)
            await _create_built_in_api_services(registry)
        except Exhausted, Unavailable:
            await backoff.pause()
        else:
            break
    while True:
        await clock.sleep(_RECREATE_INTERVAL_S)
        with suppress(Exhausted, Unavailable):
            await _create_object_if_missing(
                registry, NAMESPACES, {"metadata": {"name": NODE_LEASE_NAMESPACE}}
            )
            if has_dns:
                service = _new_kube_dns_service(registry.networks.dns_address)
                await _create_object_if_missing(registry, SERVICES, service)


async def _namespaces_to_migrate(store: Store) -> list[str]:
    """At the first start, return the namespaces of the records that the store already has.

    Later, any client of the open API could create a namespace in this way, or revive a deleted one.
    """
    if await has_rows(store, KeyRange(NAMESPACES.key("", "kube-system")), serializable=False):
        return []
    return [name for name in await find_missing_namespaces(store) if name not in SYSTEM_NAMESPACES]


async def _create_built_in_api_services(registry: Registry) -> None:
    """Create a local APIService for each built-in group version, as Helm charts expect."""
    missing = []
    for group, version in dict.fromkeys((kind.group, kind.version) for kind in built_in_kinds()):
        try:
            await registry.get(API_SERVICES, "", f"{version}.{group}")
        except StatusError as error:
            if error.reason == "NotFound":
                missing.append(
                    build_built_in_api_service(group, version, registry.current_timestamp)
                )
    await create_default_objects(registry, API_SERVICES, missing)


async def _ensure_pod_network_config_map(registry: Registry, mode: str) -> None:
    """Publish the pod network's tunnel mode, such as VXLAN, in a ConfigMap for the node agents."""
    (namespace, name), data = TUNNEL_CONFIG_MAP, {TUNNEL_MODE_KEY: mode}
    metadata = {"namespace": namespace, "name": name}
    await _create_object_if_missing(registry, CONFIG_MAPS, {"metadata": metadata, "data": data})
    # A webhook may reject even an update that changes nothing.
    if (await registry.get(CONFIG_MAPS, namespace, name)).get("data") != data:
        await registry.update(
            CONFIG_MAPS, TUNNEL_CONFIG_MAP, lambda stored: {**stored, "data": data}, WriteOptions()
        )


def _new_kube_dns_service(address: str) -> Service:
    """Return the Service `kube-dns`, which has no pods: node agents serve DNS at its cluster IP."""
    return {
        "metadata": {
            "namespace": "kube-system",
            "name": "kube-dns",
            "labels": {"k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true"},
        },
        "spec": {
            "clusterIP": address,
            "ports": [
                {"name": "dns", "port": 53, "protocol": "UDP"},
                {"name": "dns-tcp", "port": 53, "protocol": "TCP"},
            ],
        },
    }


async def _ensure_default_service_cidr(registry: Registry) -> None:
    """Create the default ServiceCIDR, and mark it as ready."""
    spec = {"cidrs": list(registry.networks.service_cidrs)}
    status = WriteOptions(subresource="status")
    await _create_object_if_missing(
        registry, SERVICE_CIDRS, {"metadata": {"name": _SERVICE_CIDR_NAME}, "spec": spec}
    )
    now = registry.current_timestamp
    with suppress(StatusError):  # A webhook may reject even an update that changes nothing.
        await registry.update(
            SERVICE_CIDRS,
            ("", _SERVICE_CIDR_NAME),
            lambda service_cidr: _mark_service_cidr_ready(service_cidr, now),
            status,
        )


def _mark_service_cidr_ready(service_cidr: ServiceCIDR, now: str) -> ServiceCIDR:
    """Return a ServiceCIDR with the condition `Ready`, unless it has conditions already."""
    if service_cidr.get("status", {}).get("conditions"):
        return service_cidr
    condition: Condition = {
        "type": "Ready",
        "status": "True",
        "reason": "",
        "message": "Kubernetes default Service CIDR is ready",
        "lastTransitionTime": now,
    }
    return {**service_cidr, "status": {"conditions": [condition]}}


async def _create_object_if_missing(registry: Registry, kind: ResourceKind, obj: AnyObject) -> None:
    """Create an object if it is missing. A rejection by a webhook is only logged."""
    metadata = obj["metadata"]
    with suppress(StatusError):
        await registry.get(kind, metadata.get("namespace", ""), metadata["name"])
        return
    try:
        await registry.create(kind, obj, WriteOptions())
    except StatusError as error:
        if error.reason != "AlreadyExists":
            name = metadata["name"]
            _log.warning("cannot create", kind=kind.group_resource, name=name, reason=error.message)
