"""Maintains the Service `default/kubernetes` and its endpoints, the in-cluster API address."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Final, Protocol, cast, override

from decube.controllers.endpoints.mirroring import SKIP_MIRROR_LABEL
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    CreateStep,
    ReconcilePlan,
    Step,
    plan_delete,
    plan_update,
)
from decube.controllers.runtime.watches import Watch
from decube.kit.net.ip_families import first_of_family, ip_family_of
from decube.kube.api import (
    Endpoints,
    EndpointSlice,
    EndpointSubset,
    Namespace,
    ObjectMeta,
    Service,
    ServicePort,
)
from decube.kube.kinds import ENDPOINT_SLICES, ENDPOINTS, NAMESPACES, SERVICES, ResourceKind
from decube.kube.metadata import (
    AnyObject,
    ObjectKey,
    annotations_of,
    is_terminating,
    name_of,
    with_annotations,
)
from decube.kube.networks import SERVERS_ANNOTATION, SERVICE_NAME
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot

_NAMESPACE: Final = "default"
_NAME: Final = "kubernetes"
_LABELS: Final = {"component": "apiserver", "provider": "kubernetes"}
_SERVICE_PORT: Final = 443
_POLL_S: Final = 5.0
"""API servers join and leave without a watch event. Their list is refreshed as often."""
_STARTUP_POLL_S: Final = 1.0


class ApiServerAddress(Protocol):
    """The advertised address of an API server."""

    @property
    def host(self) -> str:
        """The IP address or host name of the API server."""
        ...

    @property
    def port(self) -> int:
        """The HTTPS port of the API server."""
        ...


def _map_kubernetes_service_to_namespace(
    changed: CachedObject, _: CacheSnapshot
) -> Iterator[ObjectKey]:
    if changed.key in (("", _NAMESPACE), (_NAMESPACE, _NAME)):
        yield "", _NAMESPACE


class KubernetesServiceController(Controller[Namespace]):
    """Creates the `kubernetes` Service, and keeps the API servers as its endpoints."""

    name = "kubernetes-service-controller"
    kind = NAMESPACES
    watches = tuple(
        Watch(watched, _map_kubernetes_service_to_namespace)
        for watched in (NAMESPACES, SERVICES, ENDPOINTS, ENDPOINT_SLICES)
    )

    def __init__(
        self,
        api_servers: Callable[[], Sequence[ApiServerAddress]],
        networks: ClusterNetworks = DEFAULT_NETWORKS,
        server_hosts: Callable[[], Sequence[str] | None] = lambda: None,
    ) -> None:
        self._server_hosts = server_hosts
        self._cluster_ip = networks.api_address
        self._api_servers = api_servers

    @override
    def plan(self, namespace: Namespace, snapshot: CacheSnapshot) -> ReconcilePlan:
        if name_of(namespace) != _NAMESPACE or is_terminating(namespace):
            return ReconcilePlan()
        servers = self._api_servers()
        if not servers:
            return ReconcilePlan(requeue_after_s=_STARTUP_POLL_S)
        # A Service port has one target port, so servers on another port are left out.
        port = servers[0].port
        hosts = sorted(
            server.host
            for server in servers
            if server.port == port and _is_non_loopback_ip(server.host)
        )
        steps: list[Step] = []
        if snapshot.get(SERVICES, _NAMESPACE, _NAME) is None:
            steps.append(CreateStep(SERVICES, _new_kubernetes_service(self._cluster_ip, port)))
        steps += _plan_create_or_update(ENDPOINTS, _new_endpoints(hosts, port), snapshot)
        desired = _new_endpoint_slice(hosts, port, ip_family_of(self._cluster_ip))
        if (listed := self._server_hosts()) is not None:
            desired["metadata"]["annotations"] = {SERVERS_ANNOTATION: ",".join(sorted(listed))}
        stored = snapshot.get(ENDPOINT_SLICES, _NAMESPACE, _NAME)
        if stored is not None and stored["addressType"] != desired["addressType"]:
            steps.append(plan_delete(stored))  # The type is immutable.
        else:
            steps += _plan_create_or_update(ENDPOINT_SLICES, desired, snapshot)
        return ReconcilePlan(steps, _POLL_S)


def _plan_create_or_update[AnyObjectT: AnyObject](
    kind: ResourceKind[AnyObjectT], desired: AnyObjectT, snapshot: CacheSnapshot
) -> list[Step]:
    """Plan creating the `kubernetes` Service or its endpoints, or restoring their desired fields.

    Of `metadata`, an update only sets annotations. Empty lists are written as null.
    """
    fields = {name: value or None for name, value in desired.items() if name != "metadata"}
    stored = snapshot.get(kind, _NAMESPACE, _NAME)
    if stored is None:
        return [CreateStep(kind, cast("AnyObjectT", {**desired, **fields}))]
    annotations = annotations_of(desired)
    is_annotated = annotations.items() <= annotations_of(stored).items()
    if is_annotated and all((stored.get(name) or None) == value for name, value in fields.items()):
        return []

    def update(current: AnyObjectT) -> AnyObjectT:
        annotated = current if is_annotated else with_annotations(current, annotations)
        return cast("AnyObjectT", {**annotated, **fields})

    return [plan_update(stored, update)]


def _is_non_loopback_ip(host: str) -> bool:
    """Return whether a host is an IP address other than loopback, as Endpoints require."""
    try:
        return not ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _kubernetes_service_metadata(labels: dict[str, str]) -> ObjectMeta:
    return {"namespace": _NAMESPACE, "name": _NAME, "labels": labels}


def _new_kubernetes_service(cluster_ip: str, port: int) -> Service:
    ports: list[ServicePort] = [{"name": "https", "port": _SERVICE_PORT, "targetPort": port}]
    return {
        "metadata": _kubernetes_service_metadata(_LABELS),
        "spec": {"clusterIP": cluster_ip, "ports": ports},
    }


def _new_endpoints(hosts: list[str], port: int) -> Endpoints:
    subset: EndpointSubset = {
        "addresses": [{"ip": host} for host in hosts],
        "ports": [{"name": "https", "port": port, "protocol": "TCP"}],
    }
    return {
        "metadata": _kubernetes_service_metadata({SKIP_MIRROR_LABEL: "true"}),
        "subsets": [subset] if hosts else [],
    }


def _new_endpoint_slice(hosts: list[str], port: int, family: str) -> EndpointSlice:
    """Return the `kubernetes` Service's EndpointSlice, with the API server IPs of one IP family.

    If no IP in `hosts` belongs to `family`, uses the family of the first IP instead.
    """
    if hosts and not first_of_family(hosts, family):
        family = ip_family_of(hosts[0])
    hosts = [host for host in hosts if ip_family_of(host) == family]
    return {
        "metadata": _kubernetes_service_metadata({SERVICE_NAME: _NAME}),
        "addressType": family,
        "ports": [{"name": "https", "port": port, "protocol": "TCP"}] if hosts else [],
        "endpoints": [{"addresses": [host], "conditions": {"ready": True}} for host in hosts],
    }
