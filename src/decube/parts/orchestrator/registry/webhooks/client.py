"""Where a webhook is: the address for its URL or Service.

Only users who may write webhook configurations choose a URL, so it can also lead to this machine.
Its link-local, multicast and special addresses and the metadata services of clouds are refused. The
endpoints of a Service can have other authors, so loopback addresses are refused for these, too.
Simulated pods have invented addresses, which can belong to real machines: they get no requests.

An endpoint counts as a pod only if the pod is in the namespace of the Service and has that address.
"""

from __future__ import annotations

import asyncio
import base64
import secrets
import socket
import ssl
from contextlib import AbstractAsyncContextManager, closing, nullcontext
from functools import lru_cache
from ipaddress import ip_network
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol
from urllib.parse import urlsplit

import msgspec

from decube.client.destination import Destination
from decube.client.http_client import HttpClient, Request
from decube.kit.errors import DecubeError, system_reason
from decube.kit.refused_addresses import read_address, refusal_of
from decube.parts.orchestrator.model.kinds import (
    ENDPOINT_SLICES,
    NODES,
    PODS,
    SERVICES,
)
from decube.parts.orchestrator.model.metadata import Object
from decube.parts.orchestrator.model.networks import SERVICE_NAME
from decube.parts.orchestrator.model.nodes import is_simulated

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from contextlib import AbstractAsyncContextManager

    from decube.client.http_client import Response
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers

_PORT: Final = 443
_THIS_MACHINE: Final = (ip_network("127.0.0.0/8"), ip_network("::1/128"))


_AUTHORITIES_MAX: Final = 64
_LATE: Final = "context deadline exceeded"
_NOT_FOUND: Final = 404
_SUCCESS: Final = range(200, 300)


class WebhookFailed(Exception):
    """A webhook that could not be called, or whose answer is invalid."""


class PodTunnels(Protocol):
    """Connections to pods through the agents of their nodes."""

    def open(self, pod: Object, port: int) -> AbstractAsyncContextManager[socket.socket | None]:
        """Yield a connection, or None without an agent. Raises `Unavailable`."""
        ...


class Place(NamedTuple):
    """An address, the name in the server's certificate, and the path.

    `url` is for messages. `pod` is the pod with this address, if there is one.
    """

    address: str
    port: int
    name: str
    path: str
    url: str
    pod: Object | None = None


async def post(config: Object, review: Object, timeout_s: int, known: Listers) -> bytes:
    """Send a review to the server of a `clientConfig`, and return its answer.

    Raises `WebhookFailed`.
    """
    place = await place_of(config, known)
    url = f"{place.url}?timeout={timeout_s}s"
    context = _trusting(config.get("caBundle") or "")
    to = Destination(
        f"{place.name}:{place.port}", place.address, place.port, "", context, None, place.name
    )
    sent = Request("POST", f"{place.path}?timeout={timeout_s}s", msgspec.json.encode(review))
    try:
        async with asyncio.timeout(timeout_s), _tunnel(place, known) as tunnel:
            with closing(HttpClient(to, tunnel)) as client:
                answer = await client.send(sent, token="", timeout_s=timeout_s)
    except TimeoutError as error:
        raise unreachable(url, _LATE) from error
    except DecubeError as error:
        is_late = isinstance(error.__cause__, TimeoutError)
        raise unreachable(url, _LATE if is_late else error.message) from error
    if answer.status not in _SUCCESS:
        raise WebhookFailed(f"failed to call webhook: {_refusal(answer)}")
    return answer.body


def _tunnel(place: Place, known: Listers) -> AbstractAsyncContextManager[socket.socket | None]:
    if place.pod is None or known.tunnels is None:
        return nullcontext()
    return known.tunnels.open(place.pod, place.port)


@lru_cache(_AUTHORITIES_MAX)
def _trusting(authority: str) -> ssl.SSLContext:
    """Return a context that trusts the CA in a `caBundle`, or those of the system without one.

    Kubernetes also accepts certificates without some extensions, and a bundle that has only the
    certificate of the server.
    """
    try:
        text = base64.b64decode(authority).decode()
        context = ssl.create_default_context(cadata=text or None)
    except (ValueError, ssl.SSLError) as error:
        text = f"could not get REST client: unable to load root certificates: {error}"
        raise WebhookFailed(text) from error
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def _refusal(answer: Response) -> str:
    """Return what an HTTP status means, in the words of Kubernetes' client."""
    if answer.status == _NOT_FOUND:
        return "the server could not find the requested resource"
    text = answer.body[:1024].decode(errors="replace").strip() or "unknown"
    return f'an error on the server ("{text}") has prevented the request from succeeding'


async def place_of(config: Object, known: Listers) -> Place:
    """Return where the requests for a `clientConfig` go. Raises `WebhookFailed`."""
    if service := config.get("service"):
        port = service.get("port") or _PORT
        name = f"{service['name']}.{service['namespace']}.svc"
        path = "/" + (service.get("path") or "").lstrip("/")
        url = f"https://{name}:{port}{path}"
        address, target, pod = await _endpoint_of(service, port, known, url)
        return Place(address, target, name, path, url, pod)
    url = config["url"]
    parts = urlsplit(url)
    name, port = parts.hostname or "", parts.port or _PORT
    try:
        found = await asyncio.get_running_loop().getaddrinfo(name, port, type=socket.SOCK_STREAM)
    except OSError as error:
        raise unreachable(url, f"lookup {name}: {system_reason(error)}") from error
    address = permitted((one[4][0] for one in found), url, is_url=True)
    return Place(address, port, name, parts.path or "/", url)


def permitted(addresses: Iterable[str | int], url: str, *, is_url: bool) -> str:
    """Return the first address to which requests may go. Raises `WebhookFailed`."""
    refusals = []
    for address in map(str, addresses):
        allowed = _THIS_MACHINE if is_url else ()
        reason = refusal_of(read_address(address), allowed)
        if not reason:
            return address
        refusals.append(f"{address} is {reason}, to which this server sends nothing")
    raise unreachable(url, ", ".join(refusals))


async def _endpoint_of(
    service: Object, port: int, known: Listers, url: str
) -> tuple[str, int, Object | None]:
    """Return the address, port and pod of a random endpoint. Raises `WebhookFailed`."""
    namespace, name = service["namespace"], service["name"]
    found = await known.get(SERVICES, namespace, name)
    if found is None:
        raise unreachable(url, f'service "{name}" not found')
    wanted = next((one for one in found["spec"].get("ports") or () if one["port"] == port), None)
    if wanted is None:
        raise unreachable(url, f'no service port {port} found for service "{name}"')
    slices = [
        one
        for one in await known.all(ENDPOINT_SLICES, namespace)
        if one["metadata"].get("labels", {}).get(SERVICE_NAME) == name
    ]
    ready = list(_ready(slices, wanted.get("name") or ""))
    if not ready:
        raise unreachable(url, f'no endpoints available for service "{name}"')
    endpoint, target = secrets.choice(ready)
    pod = await _pod_of(endpoint, namespace, known)
    node_name = (endpoint if pod is None else pod["spec"]).get("nodeName")
    node = await known.get(NODES, "", node_name) if node_name else None
    if node is not None and is_simulated(node):
        text = f'service "{name}" leads to a simulated pod, to which this server sends nothing'
        raise unreachable(url, text)
    return permitted(endpoint["addresses"][:1], url, is_url=False), target, pod


async def _pod_of(endpoint: Object, namespace: str, known: Listers) -> Object | None:
    """Return the pod that an endpoint stands for, if any."""
    reference = endpoint.get("targetRef") or {}
    if reference.get("kind") != "Pod" or not reference.get("name"):
        return None
    pod = await known.get(PODS, namespace, reference["name"])
    address = None if pod is None else pod.get("status", {}).get("podIP")
    return pod if address == endpoint["addresses"][0] else None


def _ready(slices: list[Object], port_name: str) -> Iterator[tuple[Object, int]]:
    """Return the endpoints that are ready, each with its port."""
    for one in slices:
        for port in one.get("ports") or ():
            if (port.get("name") or "") != port_name or not port.get("port"):
                continue
            for endpoint in one.get("endpoints") or ():
                if endpoint.get("conditions", {}).get("ready", True):
                    yield endpoint, port["port"]


def unreachable(url: str, reason: str) -> WebhookFailed:
    """Return the failure of a request."""
    return WebhookFailed(f'failed to call webhook: Post "{url}": {reason}')
