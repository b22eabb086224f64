"""Two trial pods, and the connections that one of them makes.

A trial pod is a network namespace that the CNI plugins have connected. It needs no image, and
neither the container runtime nor an agent sees it. The sockets belong to this process.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import asynccontextmanager, closing, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, NamedTuple

import dns.exception
import dns.message

from decube.client.tls import insecure_tls_context
from decube.containers.simulated import namespaces
from decube.kit.errors import Unavailable, system_reason
from decube.kit.http.messages import MalformedMessage, encode_request_head, is_success, read_status
from decube.parts.orchestrator.agent.network.manager import API_PORT, DNS_PORT
from decube.parts.orchestrator.model.networks import API_ADDRESS, DNS_ADDRESS, SERVICE_NETWORK
from decube.parts.orchestrator.service_proxy.frontends import Frontend
from decube.parts.orchestrator.service_proxy.netlink import encode_batch, send_batch
from decube.parts.orchestrator.service_proxy.nft import has_table
from decube.parts.orchestrator.service_proxy.table import INITIAL_CHAINS, TableDelta

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable

    from decube.containers.simulated.network import CniNetwork
    from decube.parts.orchestrator.agent.traffic.probes import Outcome, TrialPod

PORT: Final = 8080
SERVICE_ADDRESS: Final = str(SERVICE_NETWORK.network_address)
"""No real Service gets the first address of the network."""
SERVICE_PORT: Final = 80
API_NAME: Final = "kubernetes.default.svc.cluster.local"
_RESPONSE_S_MAX: Final = 5.0
_RESPONSE_BYTES_MAX: Final = 4096


class Outcome(NamedTuple):
    """What a probe has found."""

    is_working: bool
    found: str


class TrialPod(NamedTuple):
    """The path of a network namespace, and its address."""

    namespace: str
    address: str


@asynccontextmanager
async def trial_pods(network: CniNetwork) -> AsyncIterator[tuple[TrialPod, TrialPod]]:
    """Provide a client, and a server that listens at `PORT`. Raises `Unavailable`."""
    async with _trial_pod(network, "client") as client, _trial_pod(network, "server") as server:
        with namespaces.socket_in(server.namespace) as listener:
            listener.bind((server.address, PORT))
            listener.listen()
            yield client, server


@asynccontextmanager
async def _trial_pod(network: CniNetwork, role: str) -> AsyncIterator[TrialPod]:
    name = f"decube-check-{role}"
    with closing(namespaces.create_namespaces(frozenset({"net"}), "", {})) as created:
        namespace = created.paths["net"]
        with suppress(Unavailable):  # A check that was killed has left its address reserved.
            await network.remove(name, namespace, ())
        try:
            addresses = await network.add(name, namespace, ())
            yield TrialPod(namespace, addresses[0])
        finally:
            await network.remove(name, namespace, ())


async def outcome_of(probe: Awaitable[str]) -> Outcome:
    """Return the result of a probe, or why it has failed."""
    try:
        return Outcome(is_working=True, found=await probe)
    except Unavailable as error:
        return Outcome(is_working=False, found=error.message)


async def connect(client: TrialPod, host: str, port: int) -> str:
    """Open a TCP connection. Raises `Unavailable`."""
    async with _connection(client, host, port):
        return f"{host}:{port} responds"


async def resolve(client: TrialPod) -> str:
    """Ask the node's DNS server for the name of the API. Raises `Unavailable`."""
    loop, query = asyncio.get_running_loop(), dns.message.make_query(API_NAME, "A")
    async with _connection(client, DNS_ADDRESS, DNS_PORT, socket.SOCK_DGRAM) as connection:
        await loop.sock_sendall(connection, query.to_wire())
        response = await loop.sock_recv(connection, _RESPONSE_BYTES_MAX)
    with suppress(dns.exception.DNSException):
        answer = dns.message.from_wire(response).answer
        if any(record.to_text() == API_ADDRESS for records in answer for record in records):
            return f"{API_NAME} is {API_ADDRESS}"
    raise Unavailable(f"{DNS_ADDRESS} does not know {API_NAME}")


async def request_api(client: TrialPod) -> str:
    """Send a request without credentials to the API. Raises `Unavailable`."""
    # Nothing secret is sent and nothing is trusted, so the check needs no CA.
    async with _connection(client, API_ADDRESS, API_PORT) as connection:
        reader, writer = await asyncio.open_connection(
            sock=connection, ssl=insecure_tls_context(), server_hostname=API_NAME
        )
        try:
            writer.write(encode_request_head("GET", "/version", [("host", API_NAME)]))
            status = await read_status(reader)
        except (EOFError, MalformedMessage) as error:
            raise Unavailable(f"{API_ADDRESS}:{API_PORT} does not respond with HTTP") from error
        finally:
            writer.transport.abort()
    if not is_success(status) and status not in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        raise Unavailable(f"{API_ADDRESS}:{API_PORT} responds with status {status}")
    return f"the server responds at {API_ADDRESS}:{API_PORT}"


@asynccontextmanager
async def _connection(
    client: TrialPod, host: str, port: int, kind: socket.SocketKind = socket.SOCK_STREAM
) -> AsyncIterator[socket.socket]:
    """Connect from a pod. Errors and delays of the whole block become `Unavailable`."""
    try:
        with namespaces.socket_in(client.namespace, kind) as connection:
            connection.settimeout(0)
            async with asyncio.timeout(_RESPONSE_S_MAX):
                await asyncio.get_running_loop().sock_connect(connection, (host, port))
                yield connection
    except TimeoutError as error:
        raise Unavailable(f"{host}:{port} does not respond") from error
    except OSError as error:
        raise Unavailable(f"{host}:{port}: {system_reason(error) or 'closed'}") from error


# MERGED Sends traffic through the network of a node, as its agent has set it up.
# MERGED
# MERGED The trial Service is two elements in the agent's table, at an address that the agent never uses.

_ADDRESS: Final = f"{SERVICE_ADDRESS} . 6 . {SERVICE_PORT}"


async def probe_live_node(network: CniNetwork) -> list[Outcome]:
    """Return whether a pod reaches a pod, a Service, DNS and the API. Raises `Unavailable`."""
    async with trial_pods(network) as (client, server):
        attempts = (
            connect(client, server.address, PORT),
            connect_through_service(client, server),
            resolve(client),
            request_api(client),
        )
        return await asyncio.gather(*map(outcome_of, attempts))


async def connect_through_service(client: TrialPod, server: TrialPod) -> str:
    """Add a Service for the server, connect to it, and remove it. Raises `Unavailable`."""
    if not await has_table():
        raise Unavailable("the rules of Services are not loaded")
    frontend = Frontend((f"{server.address} . {PORT}",))
    with suppress(Unavailable):  # It only exists after a check that was killed.
        _change(frontend, None)
    _change(None, frontend)
    try:
        return await connect(client, SERVICE_ADDRESS, SERVICE_PORT)
    finally:
        with suppress(Unavailable):  # The agent can have replaced the table.
            _change(frontend, None)


def _change(old: Frontend | None, new: Frontend | None) -> None:
    changes = TableDelta(set(INITIAL_CHAINS))
    changes.move(_ADDRESS, old, new)
    send_batch(encode_batch([changes]))
