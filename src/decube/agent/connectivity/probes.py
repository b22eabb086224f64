"""Connectivity probes from a test pod to another pod, a Service, DNS and the API server.

A test pod is only a network namespace that the CNI plugins have set up. It needs no image, and
neither the container runtime nor an agent sees it. Its sockets belong to this process.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, NamedTuple

import dns.exception
import dns.message

from decube.agent.node_services.standby import API_PORT, DNS_PORT
from decube.agent.service_proxy.change_set import NftablesChangeSet
from decube.agent.service_proxy.frontends import ServiceFrontend
from decube.agent.service_proxy.netlink import (
    encode_nftables_batch,
    proxy_nft_table_exists,
    send_netlink_batch,
)
from decube.agent.service_proxy.table import INITIAL_CHAINS
from decube.client.tls import insecure_tls_context
from decube.cri.simulated import namespaces
from decube.kit.errors import Unavailable, system_reason
from decube.kit.http.messages import (
    MalformedMessage,
    encode_request_head,
    is_success,
    read_response_head,
)
from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import IPV4, ip_family_of, socket_family_of

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable

    from decube.cri.simulated.network import CniNetwork
    from decube.model.cluster_networks import ClusterNetworks

PORT: Final = 8080
SERVICE_PORT: Final = 80
_SERVICE_ATTEMPTS: Final = 3
"""An agent reverts changes to its table, sometimes before the probe has connected."""
_TIMEOUT_S: Final = 5.0
_RESPONSE_BYTES_MAX: Final = 4096


class ConnectivityResult(NamedTuple):
    """Whether a connectivity probe succeeded, and a message for the user."""

    is_working: bool
    detail: str


class ConnectivityTestPod(NamedTuple):
    """The path and IPs of a network namespace that acts as a pod in connectivity checks."""

    namespace: str
    addresses: list[str]


@asynccontextmanager
async def temporary_client_and_server_pods(
    network: CniNetwork,
) -> AsyncIterator[tuple[ConnectivityTestPod, ConnectivityTestPod]]:
    """Create a client pod, and a server pod that listens on `PORT`. Raises `Unavailable`."""
    async with (
        _temporary_test_pod(network, "client") as client,
        _temporary_test_pod(network, "server") as server,
    ):
        with ExitStack() as listeners:
            for address in server.addresses:
                listener = listeners.enter_context(_create_socket_in_test_pod(server, address))
                listener.bind((address, PORT))
                listener.listen()
            yield client, server


def _create_socket_in_test_pod(
    pod: ConnectivityTestPod, address: str, kind: socket.SocketKind = socket.SOCK_STREAM
) -> socket.socket:
    """Return a socket in a test pod's network namespace, in the IP family of `address`."""
    return namespaces.create_socket_in_namespace(pod.namespace, kind, socket_family_of(address))


@asynccontextmanager
async def _temporary_test_pod(network: CniNetwork, role: str) -> AsyncIterator[ConnectivityTestPod]:
    name = f"decube-check-{role}"
    with closing(namespaces.create_namespaces(frozenset({"net"}), "", {})) as created:
        namespace = created.paths["net"]
        with suppress(Unavailable):  # A killed check may have left its IP allocated.
            await network.remove(name, namespace, ())
        try:
            yield ConnectivityTestPod(namespace, await network.add(name, namespace, ()))
        finally:
            await network.remove(name, namespace, ())


async def run_connectivity_probe(probe: Awaitable[str]) -> ConnectivityResult:
    """Run a connectivity probe, and return whether it succeeded, with a message."""
    try:
        return ConnectivityResult(is_working=True, detail=await probe)
    except Unavailable as error:
        return ConnectivityResult(is_working=False, detail=error.message)


async def probe_tcp_connection(client: ConnectivityTestPod, host: str, port: int) -> str:
    """Open a TCP connection from a test pod. Raises `Unavailable`."""
    async with _connect_from_pod(client, host, port):
        return f"{Address(host, port)} responds"


async def probe_pod_to_pod_connection(
    client: ConnectivityTestPod, server: ConnectivityTestPod
) -> str:
    """Connect from one test pod to each IP of another. Raises `Unavailable`."""
    return ", ".join([await probe_tcp_connection(client, ip, PORT) for ip in server.addresses])


async def probe_dns_lookup(client: ConnectivityTestPod, networks: ClusterNetworks) -> str:
    """Resolve `kubernetes.default` with the node's DNS server. Raises `Unavailable`."""
    name, address, server = networks.api_name, networks.api_address, networks.dns_address
    query = dns.message.make_query(name, "A" if ip_family_of(address) == IPV4 else "AAAA")
    loop = asyncio.get_running_loop()
    async with _connect_from_pod(client, server, DNS_PORT, socket.SOCK_DGRAM) as connection:
        await loop.sock_sendall(connection, query.to_wire())
        response = await loop.sock_recv(connection, _RESPONSE_BYTES_MAX)
    with suppress(dns.exception.DNSException):
        answer = dns.message.from_wire(response).answer
        if any(record.to_text() == address for records in answer for record in records):
            return f"{name} is {address}"
    raise Unavailable(f"{server} does not know {name}")


async def probe_api_server(client: ConnectivityTestPod, networks: ClusterNetworks) -> str:
    """Send an anonymous request to the API server. Raises `Unavailable`."""
    name, address = networks.api_name, networks.api_address
    # Nothing secret is sent and nothing is trusted, so the check needs no CA.
    async with _connect_from_pod(client, address, API_PORT) as connection:
        reader, writer = await asyncio.open_connection(
            sock=connection, ssl=insecure_tls_context(), server_hostname=name
        )
        try:
            writer.write(encode_request_head("GET", "/version", [("host", name)]))
            status, _ = await read_response_head(reader)
        except (EOFError, MalformedMessage) as error:
            raise Unavailable(f"{Address(address, API_PORT)} does not respond with HTTP") from error
        finally:
            writer.transport.abort()
    if not is_success(status) and status not in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        raise Unavailable(f"{Address(address, API_PORT)} responds with status {status}")
    return f"the server responds at {Address(address, API_PORT)}"


@asynccontextmanager
async def _connect_from_pod(
    client: ConnectivityTestPod,
    host: str,
    port: int,
    socket_type: socket.SocketKind = socket.SOCK_STREAM,
) -> AsyncIterator[socket.socket]:
    """Open a connection from a test pod. Errors and timeouts while using it raise `Unavailable`."""
    try:
        with _create_socket_in_test_pod(client, host, socket_type) as connection:
            connection.settimeout(0)
            async with asyncio.timeout(_TIMEOUT_S):
                await asyncio.get_running_loop().sock_connect(connection, (host, port))
                yield connection
    except TimeoutError as error:
        raise Unavailable(f"{Address(host, port)} does not respond") from error
    except OSError as error:
        raise Unavailable(f"{Address(host, port)}: {system_reason(error) or 'closed'}") from error


async def probe_existing_pod_network(
    network: CniNetwork, networks: ClusterNetworks
) -> list[ConnectivityResult]:
    """Test pod, Service, DNS and API server connectivity in the node's live pod network.

    Raises `Unavailable`.
    """
    async with temporary_client_and_server_pods(network) as (client, server):
        attempts = (
            probe_pod_to_pod_connection(client, server),
            probe_service_cluster_ip(client, server, networks),
            probe_dns_lookup(client, networks),
            probe_api_server(client, networks),
        )
        return await asyncio.gather(*map(run_connectivity_probe, attempts))


async def probe_service_cluster_ip(
    client: ConnectivityTestPod, server: ConnectivityTestPod, networks: ClusterNetworks
) -> str:
    """Connect through a temporary Service IP of each IP family. Raises `Unavailable`."""
    # No real Service gets the network address.
    results = [
        await _create_and_probe_test_service(client, cidr.partition("/")[0], pod_ip)
        for pod_ip in server.addresses
        if (cidr := networks.service_cidr_of(ip_family_of(pod_ip)))
    ]
    return ", ".join(results)


async def _create_and_probe_test_service(
    client: ConnectivityTestPod, address: str, pod_ip: str
) -> str:
    if not proxy_nft_table_exists(ip_family_of(address)):
        raise Unavailable("the rules of Services are not loaded")
    frontend = ServiceFrontend((f"{pod_ip} . {PORT}",))
    _remove_test_service(address, frontend)  # It exists only after a killed check.
    attempts_left = _SERVICE_ATTEMPTS
    while True:
        attempts_left -= 1
        _update_test_service_rules(address, None, frontend)
        try:
            return await probe_tcp_connection(client, address, SERVICE_PORT)
        except Unavailable:
            if _remove_test_service(address, frontend) or not attempts_left:
                raise
        finally:
            _remove_test_service(address, frontend)


def _remove_test_service(address: str, frontend: ServiceFrontend) -> bool:
    """Remove the nftables rules of the temporary test Service. Return whether they existed."""
    try:
        _update_test_service_rules(address, frontend, None)
    except Unavailable:
        return False
    return True


def _update_test_service_rules(
    address: str, old: ServiceFrontend | None, new: ServiceFrontend | None
) -> None:
    delta = NftablesChangeSet(ip_family_of(address), set(INITIAL_CHAINS))
    delta.update_service_frontend(f"{address} . 6 . {SERVICE_PORT}", old, new)
    send_netlink_batch(encode_nftables_batch([delta]))
