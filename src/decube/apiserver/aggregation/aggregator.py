"""The extension API servers of a cluster, as its APIServices register them.

Every DeCube server keeps its own connections to them, and caches their discovery documents. Only
the leader checks availability; all servers use the `Available` condition that it writes.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.apiserver.identity.front_proxy import requestheader_config_map_data
from decube.kit.supervision import run_supervised
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import API_SERVICES, built_in_kinds
from decube.kube.metadata import annotations_of
from decube.kube.usage.kinds import METRICS_GROUP, NODE_REPORTS
from decube.reconcile.informer import list_and_watch
from decube.registry.storage.rows import decode_stored_object
from decube.registry.upgrade_marks import INACTIVE

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.apiserver.aggregation.extension_server import ExtensionServer
    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.kit.clock import Clock
    from decube.kube.api import APIService
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.webhooks.service_resolver import ServiceListerAndPodDialer


def is_built_in_api(api_service: APIService) -> bool:
    """Return whether an APIService is for a built-in group version, which is never proxied."""
    spec = api_service["spec"]
    named = spec.get("group", ""), spec.get("version", "")
    return any(named == (kind.group, kind.version) for kind in (*built_in_kinds(), NODE_REPORTS))


class Aggregator:
    """Finds the extension server of an API group version, like `APIAggregator`."""

    def __init__(
        self,
        caches: WatchCacheManager,
        backend: ServiceListerAndPodDialer,
        identity: ClusterIdentity,
        clock: Clock,
    ) -> None:
        """Derive the front proxy CA from the same secret as the CA of `identity`."""
        self._cache = caches.for_kind(API_SERVICES).cache
        self._aggregated_objects = caches.owner_graph.aggregated
        self._backend = backend
        self._identity = identity
        self._clock = clock
        self._changes = -1
        self._servers: dict[str, ExtensionServer] = {}
        self._serving: dict[str, ExtensionServer] = {}
        self._has_changed = asyncio.Event()
        self._has_had_server = asyncio.Event()
        self._is_closed = False

    @property
    def servers(self) -> Mapping[str, ExtensionServer]:
        """The extension API servers to which requests are proxied, by `GROUP/VERSION`.

        Omits metrics-server while it is unavailable, so that the built-in metrics API responds.
        """
        self._sync_servers_with_api_services()
        return self._serving

    @property
    def servers_by_api_service_name(self) -> Mapping[str, ExtensionServer]:
        """All extension API servers, available or not, by the name of their APIService."""
        self._sync_servers_with_api_services()
        return self._servers

    @property
    def has_synced_api_services(self) -> bool:
        """Whether the APIServices have been read from the store."""
        return self._cache.revision > 0

    def extension_server_for_path(self, path: str) -> ExtensionServer | None:
        """Return the extension API server for a URL path, or None if the path is served locally."""
        if self._changes != self._cache.changes:
            self._sync_servers_with_api_services()
        if not (servers := self._serving):
            return None
        match path.split("/", 6):
            case ["", "apis", group, version, *_]:
                return servers.get(f"{group}/{version}")
            case ["", "openapi", "v3", "apis", group, version]:
                return servers.get(f"{group}/{version}")
        return None

    def openapi_v3_hashes(self) -> dict[str, str]:
        """Return the hashes of the servers' OpenAPI v3 documents, by `apis/GROUP/VERSION`."""
        return {
            f"apis/{api_version}": server.openapi_v3_hash
            for api_version, server in self.servers.items()
            if server.is_available and server.openapi_v3_hash is not None
        }

    def openapi_v2_documents(self) -> tuple[bytes, ...]:
        """Return the last known OpenAPI v2 documents of all extension servers, as JSON."""
        return tuple(filter(None, (server.openapi_v2 for server in self.servers.values())))

    async def requestheader_config_map_data(self) -> dict[str, str]:
        """Return the front-proxy authentication settings that extension API servers need."""
        secrets = self._identity.versions("ca").trusted
        return await asyncio.to_thread(requestheader_config_map_data, secrets)

    async def wait_for_first_extension_server(self) -> None:
        """Wait until an extension API server has been registered for the first time."""
        self._sync_servers_with_api_services()
        await self._has_had_server.wait()

    async def run(self) -> None:
        """Keep all extension servers' discovery and OpenAPI documents current, until cancelled."""
        pollers: dict[ExtensionServer, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as tasks:
            informer = list_and_watch(self._cache, lambda _: self._sync_servers_with_api_services())
            tasks.create_task(informer, name="api-services")
            while True:
                await self._has_changed.wait()
                self._has_changed.clear()
                current = set(self._servers.values())
                for server in current - pollers.keys():
                    pollers[server] = tasks.create_task(run_supervised(server), name=server.name)
                await cancel_and_wait(*map(pollers.pop, pollers.keys() - current))

    def close(self) -> None:
        """End the proxied watches and idle connections to extension API servers, for shutdown."""
        self._is_closed = True
        for server in self._servers.values():
            server.client.close()

    def _sync_servers_with_api_services(self) -> None:
        if self._changes == self._cache.changes:
            return
        self._changes = self._cache.changes
        previous, self._servers, unchecked = self._servers, {}, set()
        for entry in self._cache.entries():
            if b'"service"' not in entry.row.value:
                continue  # Most are local, and there is one for each version of each CRD group.
            api_service = decode_stored_object(API_SERVICES, entry.row.value, 0)
            if INACTIVE in annotations_of(api_service):
                continue
            if api_service["spec"].get("service") and not is_built_in_api(api_service):
                name = api_service["metadata"]["name"]
                self._servers[name] = self._create_or_update_extension_server(
                    previous.pop(name, None), api_service
                )
                if _has_status_of_older_release(api_service):
                    unchecked.add(name)
        for server in previous.values():
            server.client.close()
        self._serving = {
            server.api_version: server
            for name, server in self._servers.items()
            # The built-in resource metrics stand in for a metrics-server that does not work.
            if name not in unchecked and (server.is_available or server.group != METRICS_GROUP)
        }
        self._aggregated_objects.api_versions = frozenset(self._serving)
        self._has_changed.set()

    def _create_or_update_extension_server(
        self, server: ExtensionServer | None, api_service: APIService
    ) -> ExtensionServer:
        # Most clusters have no extension server, and need none of this code.
        from decube.apiserver.aggregation import client, extension_server  # noqa: PLC0415

        target = client.ApiServiceBackend.from_api_service(api_service)
        if server is None or server.client.target != target:
            if server is not None:
                server.client.close()
            new_client = client.ExtensionServerClient(
                target, self._backend, self._identity, self._clock
            )
            server = extension_server.ExtensionServer(api_service, new_client, self._clock)
            if self._is_closed:
                new_client.close()
        server.update_from_api_service(api_service)
        self._has_had_server.set()
        return server


def _has_status_of_older_release(api_service: APIService) -> bool:
    """Return whether no upgraded leader has checked an APIService, or marked it as inactive."""
    conditions = api_service.get("status", {}).get("conditions") or ()
    return any(condition.get("reason") == "NotSupported" for condition in conditions)
