"""The controllers of API aggregation: availability, local APIServices, and authentication."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

from decube.apiserver.aggregation.aggregator import is_built_in_api
from decube.controllers.runtime.controller import (
    ControllerContext,
    CustomQueueController,
    ObjectController,
)
from decube.controllers.runtime.plan import (
    CreateStep,
    ReconcilePlan,
    Step,
    plan_delete,
    plan_update,
    send_api_writes,
)
from decube.controllers.runtime.watches import Watch, map_endpoint_slice_to_service
from decube.kit.errors import Unavailable
from decube.kit.tasks import run_all
from decube.kube.api import APIService, APIServiceCondition, ConfigMap, Namespace
from decube.kube.conditions import with_condition
from decube.kube.kinds import (
    API_SERVICES,
    CONFIG_MAPS,
    CUSTOM_RESOURCE_DEFINITIONS,
    ENDPOINT_SLICES,
    NAMESPACES,
    SERVICES,
)
from decube.kube.metadata import ObjectKey, annotations_of, name_of
from decube.kube.networks import SERVICE_NAME
from decube.reconcile.informer import EntryChange, list_and_watch
from decube.registry.strategies.apiregistration import (
    AUTOMANAGED_LABEL,
    CUSTOM_PRIORITY,
    build_local_api_service,
    local_available_condition,
)
from decube.registry.upgrade_marks import INACTIVE
from decube.registry.webhooks.service_resolver import name_of_service_port, ready_endpoints_for_port
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.apiserver.aggregation.aggregator import Aggregator
    from decube.apiserver.aggregation.client import ApiServiceBackend
    from decube.apiserver.aggregation.extension_server import ExtensionServer
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.reconcile.queue import WorkQueue
    from decube.registry.storage.selection import IndexedObjectFields

_CHECK_S: Final = 30.0
_RECHECK_S: Final = 2.0
_REGISTRATION_RESYNC_S: Final = 300.0
"""Finds the deletions that a relist does not report, or that an unreadable CRD has put off."""
_ATTEMPTS: Final = 3
"""Each goes to a random endpoint, and one success is enough."""
_AUTHENTICATION: Final = ("kube-system", "extension-apiserver-authentication")


class APIServiceAvailabilityController(ObjectController[APIService]):
    """Sets the condition `Available` of APIServices, like `AvailableConditionController`."""

    name = "apiservice-availability-controller"
    field_manager = "kube-apiserver"
    kind = API_SERVICES

    def __init__(self, aggregator: Aggregator) -> None:
        self._aggregator = aggregator
        self.watches = (
            Watch(SERVICES, lambda service, _: self._map_services_to_api_services([service.key])),
            Watch(
                ENDPOINT_SLICES,
                lambda *change: self._map_services_to_api_services(
                    map_endpoint_slice_to_service(*change)
                ),
            ),
        )

    def _map_services_to_api_services(self, services: Iterable[ObjectKey]) -> list[ObjectKey]:
        """Return the queue keys of the APIServices that are backed by these Services."""
        return [
            ("", name)
            for service in services
            for name, server in self._aggregator.servers_by_api_service_name.items()
            if service == (server.client.target.namespace, server.client.target.name)
        ]

    @override
    async def reconcile(
        self, api_service: APIService, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        if INACTIVE in annotations_of(api_service):
            return ReconcilePlan()
        condition, requeue_after_s = local_available_condition(snapshot.timestamp), None
        if server := self._aggregator.servers_by_api_service_name.get(name_of(api_service)):
            failure = _service_unavailable_reason(
                server.client.target, snapshot
            ) or await _probe_for_discovery_failure(server)
            reason, message = failure or ("Passed", "all checks passed")
            condition |= {"status": str(not failure), "reason": reason, "message": message}
            requeue_after_s = _RECHECK_S if reason == "FailedDiscoveryCheck" else _CHECK_S
        elif "service" in api_service["spec"] and is_built_in_api(api_service):
            message = "an extension server cannot replace a built-in API; remove spec.service"
            condition |= {"status": "False", "reason": "BuiltInAPI", "message": message}
        return ReconcilePlan(
            _plan_available_condition_update(api_service, condition), requeue_after_s
        )


def _service_unavailable_reason(
    target: ApiServiceBackend, snapshot: CacheSnapshot
) -> tuple[str, str] | None:
    """Return why an APIService's Service is unusable (reason, message), or None if it is ready."""
    subject = f'service/{target.name} in "{target.namespace}"'
    service = snapshot.get(SERVICES, target.namespace, target.name)
    if service is None:
        return "ServiceNotFound", f"{subject} is not present"
    if service["spec"].get("type") == "ExternalName":
        return None
    port_name = name_of_service_port(service, target.port)
    if port_name is None:
        return "ServicePortError", f"{subject} is not listening on port {target.port}"
    slices = [
        snapshot.decode_full_object(cached)
        for cached in snapshot.list_undecoded_objects(ENDPOINT_SLICES, target.namespace)
        if cached.labels.get(SERVICE_NAME) == target.name
    ]
    if not slices:
        return "EndpointsNotFound", f"cannot find endpointslices for {subject}"
    if not any(ready_endpoints_for_port(slices, port_name)):
        message = f'endpointslices for {subject} have no addresses with port name "{port_name}"'
        return "MissingEndpoints", message
    return None


async def _probe_for_discovery_failure(server: ExtensionServer) -> tuple[str, str] | None:
    """Probe an extension API server's discovery. Return (reason, message) on failure, or None."""
    cause = ""
    for _ in range(_ATTEMPTS):
        try:
            await server.refresh_discovery()
        except Unavailable as error:
            cause = error.message
        else:
            return None
    return "FailedDiscoveryCheck", f"failing or missing response from {server.url}: {cause}"


def _plan_available_condition_update(
    api_service: APIService, condition: APIServiceCondition
) -> list[Step]:
    def mutate(current: APIService) -> APIService:
        conditions = with_condition(current.get("status", {}).get("conditions"), condition)
        is_checked = current["spec"] == api_service["spec"]
        return {**current, "status": {"conditions": conditions}} if is_checked else current

    return (
        [] if mutate(api_service) == api_service else [plan_update(api_service, mutate, "status")]
    )


class CrdAPIServiceRegistrationController(CustomQueueController[str]):
    """Registers an APIService for each served version of a CRD, like `autoRegisterController`.

    Its queue keys are API groups.
    """

    name = "apiservice-registration-controller"
    workers = 1

    @override
    async def feed_work_queue(self, context: ControllerContext, queue: WorkQueue[str]) -> None:
        def enqueue(changes: Iterable[EntryChange[IndexedObjectFields]]) -> None:
            for old, new in changes:
                if entry := new or old:
                    queue.add(entry.view.spec.group)

        caches = map(context.watch_cache_of_kind, (CUSTOM_RESOURCE_DEFINITIONS, API_SERVICES))
        await run_all(*(list_and_watch(cache, enqueue) for cache in caches))

    @override
    async def reconcile(self, key: str, context: ControllerContext) -> float | None:
        for kind in (CUSTOM_RESOURCE_DEFINITIONS, API_SERVICES):
            await context.watch_cache_of_kind(kind).wait_until_loaded()
        snapshot, group = context.new_cache_snapshot(), context.caches.catalogue.groups().get(key)
        served = {
            f"{version}.{key}": kinds[-1]
            for version, kinds in (group.by_version.items() if group else ())
            if kinds[-1].custom is not None
        }
        existing = {
            cached.name: cached for cached in snapshot.list_by_index(API_SERVICES, "group", key)
        }
        steps: list[Step] = [
            CreateStep(
                API_SERVICES,
                build_local_api_service(kind.group, kind.version, CUSTOM_PRIORITY, "true"),
            )
            for name, kind in served.items()
            if name not in existing
        ]
        if not snapshot.unreadable_object_keys(CUSTOM_RESOURCE_DEFINITIONS):
            obsolete = (
                snapshot.decode_full_object(cached)
                for name, cached in existing.items()
                if name not in served and cached.labels.get(AUTOMANAGED_LABEL) == "true"
            )
            # One with a Service has been taken over by the manifest of an extension server.
            steps += [plan_delete(item) for item in obsolete if "service" not in item["spec"]]
        result = await send_api_writes(context.registry, steps, "kube-apiserver")
        result.raise_if_any_write_failed()
        for revision in result.revisions.values():
            await context.watch_cache_of_kind(API_SERVICES).wait_until(Revision(revision))
        return _REGISTRATION_RESYNC_S if served or existing else None


def _map_auth_config_map_to_kube_system(
    changed: CachedObject[ConfigMap], _: CacheSnapshot
) -> list[ObjectKey]:
    """Return the queue key of `kube-system` if `extension-apiserver-authentication` changed."""
    return [("", changed.namespace)] if changed.key == _AUTHENTICATION else []


class ClusterAuthenticationTrustController(ObjectController[Namespace]):
    """Maintains the ConfigMap `extension-apiserver-authentication` for extension API servers.

    It holds the client CA and the front-proxy settings. Unlike upstream, previous CAs are removed,
    so a replaced CA is no longer trusted.
    """

    name = "cluster-authentication-trust-controller"
    field_manager = "kube-apiserver"
    kind = NAMESPACES
    watches = (Watch(CONFIG_MAPS, _map_auth_config_map_to_kube_system),)

    def __init__(self, ca_certificate: str, aggregator: Aggregator) -> None:
        self._ca_certificate = ca_certificate
        self._aggregator = aggregator

    @override
    async def reconcile(
        self, namespace: Namespace, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        if name_of(namespace) != _AUTHENTICATION[0]:
            return ReconcilePlan()
        settings = await self._aggregator.requestheader_config_map_data()
        data = {"client-ca-file": self._ca_certificate, **settings}
        config_map = snapshot.get(CONFIG_MAPS, *_AUTHENTICATION)
        if config_map is None:
            new: ConfigMap = {
                "metadata": {"namespace": _AUTHENTICATION[0], "name": _AUTHENTICATION[1]},
                "data": data,
            }
            return ReconcilePlan([CreateStep(CONFIG_MAPS, new)])
        if config_map.get("data") == data:
            return ReconcilePlan()
        return ReconcilePlan([plan_update(config_map, lambda current: {**current, "data": data})])
