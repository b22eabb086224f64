"""Posts a review to a webhook's `clientConfig`, each time over a new connection.

A pod is reached through the agent of its node, so the server needs no route to pods. If that agent
is not connected to this server, the server dials the address itself.

Only users who may write webhook configurations choose a URL, so it may point to loopback.
Link-local, multicast and other special addresses and cloud metadata services are rejected. Others
can write the endpoints of a Service, so loopback is rejected for these too. Simulated pods have
invented addresses that real machines may own, and get no requests. An endpoint counts as a pod only
if that pod is in the Service's namespace and has the address.
"""

from __future__ import annotations

import asyncio
import base64
import posixpath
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
from decube.client.http_client import HttpClient, Request, Response
from decube.kit.crypto.trust import client_context
from decube.kit.errors import DecubeError, system_reason
from decube.kit.net.denied_addresses import denial_reason, read_address
from decube.parts.orchestrator.model.kinds import (
    ENDPOINT_SLICES,
    NODES,
    PODS,
    SERVICES,
    ObjectT,
    ResourceKind,
)
from decube.parts.orchestrator.model.metadata import Object, labels_of
from decube.parts.orchestrator.model.networks import SERVICE_NAME
from decube.parts.orchestrator.model.nodes import is_simulated

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.parts.orchestrator.model.api import (
        Endpoint,
        EndpointSlice,
        Pod,
        ServiceReference,
        WebhookClientConfig,
    )

_REVIEW_VERSIONS: Final = ("v1", "v1beta1")
_HTTPS_PORT: Final = 443
_LOOPBACK: Final = (ip_network("127.0.0.0/8"), ip_network("::1/128"))


_TLS_CONTEXTS_MAX: Final = 64
_DEADLINE_EXCEEDED: Final = "context deadline exceeded"
_NOT_FOUND: Final = 404
_SUCCESS: Final = range(200, 300)


class WebhookFailed(Exception):
    """A webhook could not be called, or its response is invalid; subject to `failurePolicy`."""


class PodTunnelDialer(Protocol):
    """Opens connections to pods through the node agents (DeCube's kubelets)."""

    def open(self, pod: Pod, port: int) -> AbstractAsyncContextManager[socket.socket | None]:
        """Connect to a pod, or yield None if its agent is not connected. Raises `Unavailable`."""
        ...


class WebhookServiceBackend(Protocol):
    """Provides the cached objects and pod tunnels needed to reach a webhook's Service."""

    tunnels: PodTunnelDialer | None

    async def get_from_cache_or_store(
        self, kind: ResourceKind[ObjectT], namespace: str, name: str
    ) -> ObjectT | None:
        """Return an object, None if it does not exist."""
        ...

    async def list_objects(self, kind: ResourceKind[ObjectT], namespace: str = "") -> list[ObjectT]:
        """Return the objects of a kind in a namespace."""
        ...


class WebhookTarget(NamedTuple):
    """A resolved webhook. `name` is the TLS server name, and `url` appears in error messages."""

    address: str
    port: int
    name: str
    path: str
    url: str
    pod: Pod | None = None


def pick_review_version(accepted: Iterable[str]) -> str:
    """Return the first AdmissionReview or ConversionReview version that is supported, or ""."""
    return next((version for version in accepted if version in _REVIEW_VERSIONS), "")


async def post_review_to_webhook(
    config: WebhookClientConfig, review: Object, timeout_s: int, listers: WebhookServiceBackend
) -> bytes:
    """POST an AdmissionReview or ConversionReview; return the response. Raises `WebhookFailed`."""
    target = await _resolve_webhook_address(config, listers)
    url = f"{target.url}?timeout={timeout_s}s"
    context = _tls_context(config.get("caBundle") or "")
    destination = Destination(
        f"{target.name}:{target.port}", target.address, target.port, "", context, None, target.name
    )
    path = f"{target.path}?timeout={timeout_s}s"
    request = Request("POST", path, msgspec.json.encode(review), accept="application/json, */*")
    try:
        async with asyncio.timeout(timeout_s), _open_tunnel_to_pod(target, listers) as tunnel:
            with closing(HttpClient(destination, tunnel)) as client:
                response = await client.send(request, token="", timeout_s=timeout_s)
    except TimeoutError as error:
        raise _no_response_error(url, _DEADLINE_EXCEEDED) from error
    except DecubeError as error:
        is_timeout = isinstance(error.__cause__, TimeoutError)
        raise _no_response_error(
            url, _DEADLINE_EXCEEDED if is_timeout else error.message
        ) from error
    if response.status not in _SUCCESS:
        raise WebhookFailed(f"failed to call webhook: {_http_error_message(response)}")
    return response.body


def _open_tunnel_to_pod(
    target: WebhookTarget, listers: WebhookServiceBackend
) -> AbstractAsyncContextManager[socket.socket | None]:
    if target.pod is None or listers.tunnels is None:
        return nullcontext()
    return listers.tunnels.open(target.pod, target.port)


@lru_cache(_TLS_CONTEXTS_MAX)
def _tls_context(ca_bundle: str) -> ssl.SSLContext:
    """Return a TLS context that trusts a `caBundle`, or the system's CAs if the bundle is empty."""
    try:
        return client_context(base64.b64decode(ca_bundle).decode())
    except (ValueError, ssl.SSLError) as error:
        message = f"could not get REST client: unable to load root certificates: {error}"
        raise WebhookFailed(message) from error


def _http_error_message(response: Response) -> str:
    """Describe an HTTP error status in the words of client-go."""
    if response.status == _NOT_FOUND:
        return "the server could not find the requested resource"
    body = response.body[:1024].decode(errors="replace").strip() or "unknown"
    return f'an error on the server ("{body}") has prevented the request from succeeding'


async def _resolve_webhook_address(
    config: WebhookClientConfig, listers: WebhookServiceBackend
) -> WebhookTarget:
    """Resolve the `url` or `service` of a `clientConfig`. Raises `WebhookFailed`."""
    if service := config.get("service"):
        port = service.get("port") or _HTTPS_PORT
        name = f"{service['name']}.{service['namespace']}.svc"
        path = _clean_path(service.get("path") or "")
        url = f"https://{name}:{port}{path}"
        address, target_port, pod = await _pick_endpoint(service, port, listers, url)
        return WebhookTarget(address, target_port, name, path, url, pod)
    url = config["url"]
    parts = urlsplit(url)
    name, port = parts.hostname or "", parts.port or _HTTPS_PORT
    try:
        address_infos = await asyncio.get_running_loop().getaddrinfo(
            name, port, type=socket.SOCK_STREAM
        )
    except OSError as error:
        raise _no_response_error(url, f"lookup {name}: {system_reason(error)}") from error
    address = first_allowed_webhook_ip((info[4][0] for info in address_infos), url, is_url=True)
    return WebhookTarget(address, port, name, _clean_path(parts.path), url)


def _clean_path(path: str) -> str:
    """Normalize a path as client-go does. envtest's URLs of webhooks start with two slashes."""
    return posixpath.normpath("/" + path.lstrip("/"))


def first_allowed_webhook_ip(addresses: Iterable[str | int], url: str, *, is_url: bool) -> str:
    """Return the first IP address that a webhook is allowed to have. Raises `WebhookFailed`."""
    rejections = []
    for address in map(str, addresses):
        allowed = _LOOPBACK if is_url else ()
        reason = denial_reason(read_address(address), allowed)
        if not reason:
            return address
        rejections.append(f"{address} is {reason}, to which this server sends nothing")
    raise _no_response_error(url, ", ".join(rejections))


async def _pick_endpoint(
    reference: ServiceReference, port: int, listers: WebhookServiceBackend, url: str
) -> tuple[str, int, Pod | None]:
    """Pick a random ready endpoint of a Service. Return its address, port and pod, if any."""
    namespace, name = reference["namespace"], reference["name"]
    service = await listers.get_from_cache_or_store(SERVICES, namespace, name)
    if service is None:
        raise _no_response_error(url, f'service "{name}" not found')
    ports = service["spec"].get("ports") or ()
    service_port = next((candidate for candidate in ports if candidate["port"] == port), None)
    if service_port is None:
        raise _no_response_error(url, f'no service port {port} found for service "{name}"')
    slices = [
        endpoint_slice
        for endpoint_slice in await listers.list_objects(ENDPOINT_SLICES, namespace)
        if labels_of(endpoint_slice).get(SERVICE_NAME) == name
    ]
    ready = list(_ready_endpoints(slices, service_port.get("name") or ""))
    if not ready:
        raise _no_response_error(url, f'no endpoints available for service "{name}"')
    endpoint, target_port = secrets.choice(ready)
    pod = await _target_pod_of_endpoint(endpoint, namespace, listers)
    node_name = (endpoint if pod is None else pod["spec"]).get("nodeName")
    node = await listers.get_from_cache_or_store(NODES, "", node_name) if node_name else None
    if node is not None and is_simulated(node):
        message = f'service "{name}" leads to a simulated pod, to which this server sends nothing'
        raise _no_response_error(url, message)
    return first_allowed_webhook_ip(endpoint["addresses"][:1], url, is_url=False), target_port, pod


async def _target_pod_of_endpoint(
    endpoint: Endpoint, namespace: str, listers: WebhookServiceBackend
) -> Pod | None:
    """Return the pod in an endpoint's `targetRef`, if it really has the endpoint's address."""
    reference = endpoint.get("targetRef") or {}
    if reference.get("kind") != "Pod" or not reference.get("name"):
        return None
    pod = await listers.get_from_cache_or_store(PODS, namespace, reference["name"])
    status = {} if pod is None else pod.get("status", {})
    addresses = [pod_ip["ip"] for pod_ip in status.get("podIPs", ())]
    return pod if endpoint["addresses"][0] in (status.get("podIP"), *addresses) else None


def _ready_endpoints(slices: list[EndpointSlice], port_name: str) -> Iterator[tuple[Endpoint, int]]:
    """Yield each ready endpoint with the number of the named port."""
    for endpoint_slice in slices:
        for port in endpoint_slice.get("ports") or ():
            if (port.get("name") or "") != port_name or not port.get("port"):
                continue
            for endpoint in endpoint_slice.get("endpoints") or ():
                if endpoint.get("conditions", {}).get("ready", True):
                    yield endpoint, port["port"]


def _no_response_error(url: str, reason: str) -> WebhookFailed:
    """Return the error for a request that got no response, worded like Go's HTTP client."""
    return WebhookFailed(f'failed to call webhook: Post "{url}": {reason}')
