"""Deletes the objects that a terminating namespace has on extension API servers.

Only a live, empty list proves that nothing is left. So a server that cannot be asked holds up the
deletion, as in Kubernetes: its objects would otherwise reappear in a new namespace of that name.
Unlike in Kubernetes, a server that is known to store nothing in namespaces does not.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.controllers.garbage_collector.aggregated import (
    AggregatedResourceClient,
    aggregated_resource_clients,
)
from decube.controllers.namespace.conditions import RemainingNamespaceContent
from decube.kube.errors import StatusError, ignore_status
from decube.kube.usage.kinds import METRICS_API_GROUPS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.apiserver.aggregation.extension_server import ExtensionServer

_DELETIONS_PER_KIND_MAX: Final = 500


async def delete_aggregated_api_objects(
    servers: Iterable[ExtensionServer], namespace: str
) -> RemainingNamespaceContent | None:
    """Delete a namespace's objects on aggregated API servers, and return what remains.

    Returns None if no such server can store namespaced objects.
    """
    storing = [server for server in servers if _may_serve_namespaced_resources(server)]
    if not storing:
        return None
    remaining = RemainingNamespaceContent()
    remaining.undiscovered = [server.name for server in storing if not server.is_discovery_current]
    current = (server for server in storing if server.is_discovery_current)
    kinds = aggregated_resource_clients(current, "list", "delete").values()
    await asyncio.gather(
        *(
            _delete_namespace_objects_of_kind(aggregated, namespace, remaining)
            for aggregated in kinds
            if aggregated.kind.is_namespaced
        )
    )
    return remaining


def _may_serve_namespaced_resources(server: ExtensionServer) -> bool:
    if server.resources is None:
        return server.group not in METRICS_API_GROUPS
    return any(kind.is_namespaced for kind in server.kinds_supporting_verbs("list", "delete"))


async def _delete_namespace_objects_of_kind(
    remote: AggregatedResourceClient, namespace: str, remaining: RemainingNamespaceContent
) -> None:
    try:
        objects, _ = await remote.list_metadata(namespace)
        live = [metadata for metadata in objects if not metadata.deletion_timestamp]
        for metadata in live[:_DELETIONS_PER_KIND_MAX]:
            await _delete_ignoring_not_found(remote, namespace, metadata.name)
        if live:
            objects, _ = await remote.list_metadata(namespace)
    except StatusError as error:
        remaining.failures.append(f"{remote.kind.group_resource}: {error.message}")
        return
    for metadata in objects:
        remaining.add(remote.kind, metadata.finalizers or ())


async def _delete_ignoring_not_found(
    remote: AggregatedResourceClient, namespace: str, name: str
) -> None:
    with ignore_status("NotFound"):
        await remote.delete(namespace, name, "Background", {})
