"""Collects the state of an application's machines from the watch caches."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.applications.addresses import addresses_of
from decube.applications.names import APPLICATION_LABEL
from decube.applications.placement.replicas import group_replicas
from decube.applications.status.evaluation import SERVICE_KINDS
from decube.applications.status.services import pod_spec_of
from decube.applications.status.survival.inputs import EntryPoint, SurvivalInputs, Volume
from decube.applications.status.survival.services import service_of
from decube.applications.status.survival.volumes import claim_names_of
from decube.kit.net.addresses import parse_address
from decube.kube import kinds
from decube.kube.databases.replicated import is_replicated_database
from decube.kube.metadata import key_of, labels_of, name_of, namespace_of
from decube.kube.networks import uses_address_pool
from decube.kube.nodes import node_ips_of
from decube.kube.pods import is_active, is_ready
from decube.kube.replicated_volumes import copy_status, wants_copy
from decube.kube.resource_lists import parse_resources

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from decube.applications.needs import ApplicationsNeeds, CachedObjects
    from decube.applications.status.services import ObservedApplication
    from decube.applications.status.types import ApplicationStatus
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Deployment, Node, Pod, PodSpec, ResourceQuota, Service
    from decube.kube.metadata import ObjectKey
    from decube.model.servers import ServerInfo

_KINDS: Final = (kinds.REPLICA_SETS, kinds.PERSISTENT_VOLUMES, kinds.RESOURCE_QUOTAS)
_WEB_PORTS: Final = {80, 443}
_QUOTAS_OF_PODS: Final = ("pods", "cpu", "memory", "ephemeral-storage")


async def read_inputs(
    needs: ApplicationsNeeds, status: ApplicationStatus, observed: ObservedApplication
) -> SurvivalInputs:
    """Return the inputs of the verdict on an application."""
    caches, namespace, objects = needs.listers, status.namespace, list(observed.objects.values())
    await caches.wait_until_current(_KINDS)
    nodes = {name_of(node): node for node in await caches.list_objects(kinds.NODES)}
    replicas = group_replicas(
        cast("list[Deployment]", [obj for obj in objects if obj["kind"] == "Deployment"]),
        await caches.list_with_labels(
            kinds.REPLICA_SETS, namespace, frozenset([APPLICATION_LABEL])
        ),
        cast("list[Pod]", observed.pods),
    )
    running, needed = needs.servers()
    hosts = [_machine_of(server, nodes) for server in running]
    volumes = await _read_volumes(caches, namespace, objects)
    has_copies = any(wants_copy(volume.claim) for volume in volumes.values())
    return SurvivalInputs(
        observed=observed,
        replicas=replicas,
        nodes=nodes,
        node_timeout_s=needs.node_timeout_s,
        unready_services=[service.name for service in status.services if not service.is_ready],
        essential_servers={name for name in hosts if len(hosts) - hosts.count(name) < needed},
        servers_needed=needed,
        server_machines=hosts,
        volumes=volumes,
        copy_nodes=await _read_copy_nodes(caches) if has_copies else {},
        entry_points=await _read_entry_points(caches, objects),
        simulation=await needs.simulate_scheduler(),
        exceeded_quota=_exceeded(await caches.list_objects(kinds.RESOURCE_QUOTAS, namespace)),
    )


def _machine_of(server: ServerInfo, nodes: Mapping[str, Node]) -> str:
    if server.name in nodes:
        return server.name
    host = parse_address(server.kubernetes_address).host
    return next((name for name, node in nodes.items() if host in node_ips_of(node)), server.name)


async def _read_volumes(
    caches: CachedObjects, namespace: str, objects: Sequence[Object]
) -> dict[str, Volume]:
    """Return the claims that the workloads mount, also external ones."""
    workloads = (obj for obj in objects if obj["kind"] in SERVICE_KINDS)
    specs = (pod_spec_of(obj) for obj in workloads if not is_replicated_database(obj))
    names = {name for spec in specs for name in claim_names_of(cast("PodSpec", spec))}
    volumes = {}
    for name in sorted(names):
        get = caches.get_from_cache_or_store
        if claim := await get(kinds.PERSISTENT_VOLUME_CLAIMS, namespace, name):
            bound = claim["spec"].get("volumeName")
            volume = await get(kinds.PERSISTENT_VOLUMES, "", bound) if bound else None
            volumes[name] = Volume(claim, volume)
    return volumes


async def _read_copy_nodes(caches: CachedObjects) -> dict[ObjectKey, str]:
    claims = await caches.list_objects(kinds.PERSISTENT_VOLUME_CLAIMS)
    return {key_of(claim): copy.node for claim in claims if (copy := copy_status(claim))}


async def _read_entry_points(caches: CachedObjects, objects: Sequence[Object]) -> list[EntryPoint]:
    entries = []
    for obj in objects:
        if obj["kind"] == "Service" and obj["spec"].get("type") == "LoadBalancer":
            is_virtual = uses_address_pool(cast("Service", obj))
            entries.append(EntryPoint(service_of(obj), addresses_of(obj), is_virtual))
        elif obj["kind"] == "Ingress":
            hosts = (rule.get("host") for rule in obj["spec"].get("rules") or ())
            entry = EntryPoint(next(filter(None, hosts), service_of(obj)), addresses_of(obj))
            entries.append(await _with_proxy(caches, entry))
    return entries


async def _with_proxy(caches: CachedObjects, entry: EntryPoint) -> EntryPoint:
    """Add what is known about the ingress controller: the Service that has a domain's address."""
    for service in await caches.list_objects(kinds.SERVICES):
        spec = service["spec"]
        if set(addresses_of(cast("Object", service))).isdisjoint(entry.addresses):
            continue
        if _WEB_PORTS.isdisjoint(port["port"] for port in spec.get("ports") or ()):
            continue
        nodes, selector = set[str](), spec.get("selector") or {}
        if selector:
            pods = await caches.list_with_labels(
                kinds.PODS, namespace_of(service), frozenset(selector)
            )
            selected = (pod for pod in pods if selector.items() <= labels_of(pod).items())
            nodes = {
                pod["spec"]["nodeName"] for pod in selected if is_active(pod) and is_ready(pod)
            }
        return entry._replace(is_virtual=uses_address_pool(service), proxy_nodes=nodes)
    return entry


def _exceeded(quotas: Iterable[ResourceQuota]) -> str:
    """Return a quota that would have no room for a pod even after its predecessor has gone."""
    for quota in quotas:
        used = parse_resources(quota.get("status", {}).get("used"))
        for name, hard in parse_resources(quota.get("spec", {}).get("hard")).items():
            if name.endswith(_QUOTAS_OF_PODS) and name in used and used[name].nano > hard.nano:
                return name_of(quota)
    return ""
