"""Looks names up in the Kubernetes API of the server that decides on access.

It never uses `$KUBECONFIG`, which can name another cluster.
"""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import quote

from decube.cli.options import Server
from decube.kit.errors import DecubeError, NotFound

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ResourceMapper

_T = TypeVar("_T")


def read_resources(server: Server) -> "ResourceMapper":
    """Return the resources that the server has. Raises `DecubeError`."""
    from decube.client.kubernetes.discovery import discover_resources

    return _read(server, discover_resources)


def is_namespace_missing(server: Server, namespace: str) -> bool:
    """Return whether a namespace is known to be absent; False without the API or permission."""

    async def is_missing(api: "KubernetesClient") -> bool:
        try:
            await api.call("GET", f"/api/v1/namespaces/{quote(namespace, safe='')}")
        except NotFound:
            return True
        return False

    try:
        return _read(server, is_missing)
    except DecubeError:
        return False


def _read(server: Server, read: Callable[["KubernetesClient"], Awaitable[_T]]) -> _T:
    import asyncio

    from decube.cli.orchestrator.connection import config_through_rest_port, connect
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.kubeconfig import load_client_config

    connection = connect(server)
    file = connection.owner_file
    config = load_client_config(file) if file else config_through_rest_port(connection.client)

    async def run() -> _T:
        api = KubernetesClient(config, timeout_s=server.timeout.seconds)
        try:
            return await read(api)
        finally:
            api.close()

    return asyncio.run(run())
