"""Resolves the Service of a webhook or an APIService to an endpoint, like `ServiceResolver`.

A pod is reached through the agent of its node, so the server needs no route to pods. If that agent
is not connected to this server, the server dials the address itself.

Link-local, multicast and other special addresses and cloud metadata services are rejected. Many
users can write the endpoints of a Service, so loopback is rejected for these too. Simulated pods
have invented addresses that real machines may own, and get no requests. An endpoint counts as a pod
only if that pod is in the Service's namespace and has the address.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from ipaddress import ip_network
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from decube.client.http_connection import connect
from decube.kit.errors import Unavailable, system_reason
from decube.kit.net.denied_addresses import denial_reason, read_address
from decube.kube.kinds import ENDPOINT_SLICES, NODES, PODS, SERVICES, ResourceKind
from decube.kube.metadata import labels_of
from decube.kube.networks import SERVICE_NAME
from decube.kube.nodes import is_simulated

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.client.destination import Destination
    from decube.kit.http.async_connections import Connection
    from decube.kube.api import Endpoint, EndpointSlice, Pod, Service

_LOOPBACK: Final = (ip_network("127.0.0.0/8"), ip_network("::1/128"))


class PodTunnelDialer(Protocol):
    """Opens connections to pods through the node agents (DeCube's kubelets)."""

    def dial_pod_port(
        self, pod: Pod, port: int
    ) -> AbstractAsyncContextManager[socket.socket | None]:
        """Open a tunnel to a pod's port through its node agent (kubelet), and yield the socket.

        Yields None if that agent is not connected. Raises `Unavailable`.
        """
        ...


class ServiceListerAndPodDialer(Protocol):
    """The interface for reaching a webhook's Service: reads API objects, and tunnels to pods."""

    tunnels: PodTunnelDialer | None

    async def get_from_cache_or_store[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], namespace: str, name: str
    ) -> ObjectT | None:
        """Read an API object from the cache or from storage. Return None if it does not exist."""
        ...

    async def list_objects[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], namespace: str = ""
    ) -> list[ObjectT]:
        """Return the objects of a kind in a namespace."""
        ...


class ResolvedEndpoint(NamedTuple):
    """The IP address and port to connect to, and the pod that has them, if any."""

    address: str
    port: int
    pod: Pod | None = None


class EndpointDialer:
    """Opens HTTP connections to Service endpoints, directly or tunnelled through the pod's node."""

    def __init__(self, listers: ServiceListerAndPodDialer) -> None:
        self._listers = listers
        self._tunnel_tasks: dict[asyncio.Task[None], Connection] = {}

    async def connect(self, destination: Destination, endpoint: ResolvedEndpoint) -> Connection:
        """Connect to an endpoint, tunnelling through its pod's node agent (kubelet) if possible.

        Raises `Unavailable` or `OSError`.
        """
        if endpoint.pod is None or (tunnels := self._listers.tunnels) is None:
            return await connect(destination)
        async with AsyncExitStack() as stack:
            tunnel = await stack.enter_async_context(
                tunnels.dial_pod_port(endpoint.pod, endpoint.port)
            )
            connection = await connect(destination, tunnel)
            task = asyncio.create_task(
                _close_tunnel_when_connection_closes(connection, stack.pop_all()), name="tunnel"
            )
        self._tunnel_tasks[task] = connection
        task.add_done_callback(self._tunnel_tasks.pop)
        return connection

    async def wait_for_closing_tunnels(self) -> None:
        """Wait for the teardown of each tunnel to a pod whose HTTP connection has been closed."""
        tasks = self._tunnel_tasks.items()
        await asyncio.gather(*(task for task, connection in tasks if not connection.is_open))


async def _close_tunnel_when_connection_closes(
    connection: Connection, tunnel: AsyncExitStack
) -> None:
    async with tunnel:
        await connection.closed.wait()


async def resolve_service_to_endpoint(
    listers: ServiceListerAndPodDialer, namespace: str, name: str, port: int
) -> ResolvedEndpoint:
    """Pick a random ready endpoint of a Service's port. Raises `Unavailable`."""
    service = await listers.get_from_cache_or_store(SERVICES, namespace, name)
    if service is None:
        raise Unavailable(f'service "{name}" not found')
    if service["spec"].get("type") == "ExternalName":
        return await resolve_host_to_safe_ip(
            service["spec"]["externalName"], port, allows_loopback=False
        )
    port_name = name_of_service_port(service, port)
    if port_name is None:
        raise Unavailable(f'no service port {port} found for service "{name}"')
    slices = [
        endpoint_slice
        for endpoint_slice in await listers.list_objects(ENDPOINT_SLICES, namespace)
        if labels_of(endpoint_slice).get(SERVICE_NAME) == name
    ]
    ready = list(ready_endpoints_for_port(slices, port_name))
    if not ready:
        raise Unavailable(f'no endpoints available for service "{name}"')
    endpoint, target_port = secrets.choice(ready)
    pod = await _target_pod_of_endpoint(endpoint, namespace, listers)
    node_name = (endpoint if pod is None else pod["spec"]).get("nodeName")
    node = await listers.get_from_cache_or_store(NODES, "", node_name) if node_name else None
    if node is not None and is_simulated(node):
        message = f'service "{name}" leads to a simulated pod, to which this server sends nothing'
        raise Unavailable(message)
    address = first_ssrf_safe_ip(endpoint["addresses"][:1], allows_loopback=False)
    return ResolvedEndpoint(address, target_port, pod)


async def resolve_host_to_safe_ip(
    name: str, port: int, *, allows_loopback: bool
) -> ResolvedEndpoint:
    """Resolve a host name to its first IP that SSRF protection allows. Raises `Unavailable`."""
    try:
        infos = await asyncio.get_running_loop().getaddrinfo(name, port, type=socket.SOCK_STREAM)
    except OSError as error:
        raise Unavailable(f"lookup {name}: {system_reason(error)}") from error
    addresses = (str(info[4][0]) for info in infos)
    return ResolvedEndpoint(first_ssrf_safe_ip(addresses, allows_loopback=allows_loopback), port)


def first_ssrf_safe_ip(addresses: Iterable[str], *, allows_loopback: bool) -> str:
    """Return the first IP that SSRF protection allows. Raises `Unavailable` if there is none."""
    rejections = []
    for address in addresses:
        reason = denial_reason(read_address(address), _LOOPBACK if allows_loopback else ())
        if not reason:
            return address
        rejections.append(f"{address} is {reason}, to which this server sends nothing")
    raise Unavailable(", ".join(rejections))


def name_of_service_port(service: Service, port: int) -> str | None:
    """Return the name of a Service's port, which may be "", or None if it has no such port."""
    ports = service["spec"].get("ports") or ()
    return next((entry.get("name") or "" for entry in ports if entry["port"] == port), None)


async def _target_pod_of_endpoint(
    endpoint: Endpoint, namespace: str, listers: ServiceListerAndPodDialer
) -> Pod | None:
    """Return the pod in an endpoint's `targetRef`, if it really has the endpoint's address."""
    reference = endpoint.get("targetRef") or {}
    if reference.get("kind") != "Pod" or not reference.get("name"):
        return None
    pod = await listers.get_from_cache_or_store(PODS, namespace, reference["name"])
    status = {} if pod is None else pod.get("status", {})
    addresses = [pod_ip["ip"] for pod_ip in status.get("podIPs", ())]
    return pod if endpoint["addresses"][0] in (status.get("podIP"), *addresses) else None


def ready_endpoints_for_port(
    slices: list[EndpointSlice], port_name: str
) -> Iterator[tuple[Endpoint, int]]:
    """Yield each ready endpoint with the number of the named port."""
    for endpoint_slice in slices:
        for port in endpoint_slice.get("ports") or ():
            if (port.get("name") or "") != port_name or not port.get("port"):
                continue
            for endpoint in endpoint_slice.get("endpoints") or ():
                if endpoint.get("conditions", {}).get("ready", True):
                    yield endpoint, port["port"]
