"""The `proxy` subresource: forwards HTTP requests and upgrades to a pod, a Service or a node.

    /api/v1/namespaces/default/services/web:80/proxy/status?full=1
    /api/v1/namespaces/default/pods/https:web-0:8443/proxy/
    /api/v1/nodes/one/proxy/metrics/cadvisor

The node's agent makes the connection, so the server needs no route to the node or its pods. The
name may include a scheme and a port. The default is the pod's first port, the Service's unnamed
one, or the node's kubelet API.
"""

from __future__ import annotations

from random import choice  # noqa: TID251 - endpoints share the load
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.apiserver.http.responses import HijackedResponse, Response
from decube.apiserver.streaming.agent_connections import (
    pod_reference_for_agent,
    relay_agent_response_to_client,
)
from decube.kit.net.addresses import Address
from decube.kube.errors import StatusError, bad_request, ignore_status
from decube.kube.kinds import ENDPOINTS, NODES, PODS, SERVICES
from decube.kube.metadata import name_of
from decube.kube.nodes import KUBELET_PORT, is_simulated, kubelet_port_of
from decube.serving.rest.transport.connection import address_of

if TYPE_CHECKING:
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.apiserver.streaming.agent_connections import AgentConnection, AgentConnectionBroker
    from decube.kube.api import Endpoints, ObjectReference, Pod
    from decube.registry.service import Registry

_MOVED_PERMANENTLY: Final = 301
_DROPPED_HEADERS: Final = frozenset(
    {
        "authorization",
        "connection",
        "content-length",
        "expect",
        "host",
        "keep-alive",
        "te",
        "transfer-encoding",
        "upgrade",
    }
)
"""Hop-by-hop headers, and the client's credentials, which pods must not see."""


class _ProxySchemeNamePort(NamedTuple):
    """The scheme, pod or Service name, and port in a proxy URL, such as `https:web:8443`."""

    scheme: str
    name: str
    port: str


class _ProxyTarget(NamedTuple):
    """The target of a proxied request: a node, and the pod or port that its agent connects to."""

    node: str
    kind: str
    identity: dict[str, str]
    port: int
    ip: str = ""


class ProxyHandler:
    """Serves `pods/proxy`, `services/proxy` and `nodes/proxy`, like `UpgradeAwareHandler`."""

    def __init__(self, registry: Registry, links: AgentConnectionBroker) -> None:
        self._registry = registry
        self._links = links

    async def handle(
        self, target: ResourceRequest, request: ApiRequest
    ) -> Response | HijackedResponse:
        """Forward a request through the agent of a node. Raises `StatusError`."""
        address = _parse_scheme_name_port(target.name)
        backend = await self._resolve_proxy_target(target, address)
        path, query = (
            proxy_backend_path(target, request),
            request.scope["query_string"].decode("latin-1"),
        )
        if not path and request.method in ("GET", "HEAD") and not request.upgrade:
            # Relative links in the page need the slash.
            location = f"{request.path_with_url_prefix}/{query and '?'}{query}".encode("latin-1")
            return Response(_MOVED_PERMANENTLY, b"", b"text/plain", [(b"location", location)])
        body = await request.read_body()
        task: dict[str, Any] = {
            "kind": backend.kind,
            "method": request.method,
            "pod": backend.identity,
            "container": "",
            "query": query,
            "headers": _headers_for_proxy_target(request, len(body)),
            "path": path or "/",
            "port": backend.port,
            "is_secure": address.scheme == "https",
            "accepts_frames": True,  # Agents before 0.9.0 send raw bytes without it.
        }
        link = await self._links.request_dial_back_connection(backend.node, task)
        request.cleanup_callbacks.callback(link.close)
        if body:
            await link.write(body)
        prefix = request.path_with_url_prefix.removesuffix(
            _url_path_after_proxy_subresource(target, request)
        )
        return _link_rewriting_proxy_response(link, backend, prefix)

    async def _resolve_proxy_target(
        self, target: ResourceRequest, address: _ProxySchemeNamePort
    ) -> _ProxyTarget:
        if target.kind is NODES:
            return await self._resolve_node_proxy_target(address)
        if target.kind is PODS:
            pod = await self._registry.get(PODS, target.namespace, address.name)
            port = _parse_port(address.port or _default_pod_proxy_port(pod))
        else:
            pod, port = await self._pick_service_pod_and_port(target.namespace, address)
        if not (node := pod["spec"].get("nodeName", "")):
            raise StatusError("ServiceUnavailable", f"pod {name_of(pod)} does not run")
        ip = pod.get("status", {}).get("podIP", "")
        return _ProxyTarget(node, "proxy", pod_reference_for_agent(pod), port, ip)

    async def _resolve_node_proxy_target(self, address: _ProxySchemeNamePort) -> _ProxyTarget:
        name = address.name
        node = await self._registry.get(NODES, "", name)
        if is_simulated(node):
            message = f'node "{name}" is simulated, and has no kubelet API'
            raise StatusError("ServiceUnavailable", message)
        if not (kubelet_port := kubelet_port_of(node)):
            message = f'node "{name}" reports no kubelet API: upgrade its agent'
            raise StatusError("ServiceUnavailable", message)
        port = _parse_port(address.port or str(kubelet_port))
        kind = "kubelet" if port in (kubelet_port, KUBELET_PORT) else "node"
        return _ProxyTarget(name, kind, {"namespace": "", "name": name, "uid": ""}, port)

    async def _pick_service_pod_and_port(
        self, namespace: str, address: _ProxySchemeNamePort
    ) -> tuple[Pod, int]:
        """Pick a random ready pod of a Service, with its port. Raises `StatusError`."""
        service = await self._registry.get(SERVICES, namespace, address.name)
        port_name = address.port
        if port_name.isdecimal():
            ports = service["spec"].get("ports", ())
            names = {str(port["port"]): port.get("name", "") for port in ports}
            if port_name not in names:
                message = f'no service port {port_name} found for service "{address.name}"'
                raise StatusError("ServiceUnavailable", message)
            port_name = names[port_name]
        endpoints = await self._get_endpoints(namespace, address.name)
        candidates = [
            (endpoint["targetRef"], port["port"])
            for subset in endpoints.get("subsets") or ()
            for port in subset.get("ports") or ()
            if port.get("name", "") == port_name
            for endpoint in subset.get("addresses") or ()
            if _is_pod_reference_in_namespace(endpoint.get("targetRef", {}), namespace)
        ]
        if not candidates:
            message = f'no endpoints available for service "{address.name}"'
            raise StatusError("ServiceUnavailable", message)
        reference, port_number = choice(candidates)  # noqa: S311 - guards no secret
        pod = await self._registry.get(PODS, namespace, reference["name"])
        return pod, port_number

    async def _get_endpoints(self, namespace: str, name: str) -> Endpoints:
        """Return a Service's Endpoints, or empty ones before its controller has written them."""
        with ignore_status("NotFound"):
            return await self._registry.get(ENDPOINTS, namespace, name)
        return {}


def proxy_backend_path(target: ResourceRequest, request: ApiRequest) -> str:
    """Return the URL path to request from the backend: whatever follows `/proxy`, or "".

    As in Kubernetes, `%2F` becomes `/`, because generated clients escape the slashes in the path.
    """
    return (
        _url_path_after_proxy_subresource(target, request).replace("%2F", "/").replace("%2f", "/")
    )


def _url_path_after_proxy_subresource(target: ResourceRequest, request: ApiRequest) -> str:
    slashes = 8 if target.namespace else 6
    return "".join(f"/{path}" for path in request.path.split("/", slashes)[slashes:])


def _headers_for_proxy_target(request: ApiRequest, body_bytes: int) -> dict[str, list[str]]:
    headers: dict[str, list[str]] = {}
    for name, value in request.scope["headers"]:
        field = name.decode("latin-1")
        if field not in _DROPPED_HEADERS and not field.startswith("impersonate-"):
            headers.setdefault(field, []).append(value.decode("latin-1"))
    headers["x-forwarded-uri"] = [request.path_with_url_prefix]
    if client := address_of(request.scope):
        headers["x-forwarded-for"] = [", ".join([*headers.get("x-forwarded-for", ()), client])]
    if body_bytes or request.method not in ("GET", "HEAD"):
        headers["content-length"] = [str(body_bytes)]
    if request.upgrade:
        headers["upgrade"] = [request.upgrade]
    return headers


def _link_rewriting_proxy_response(
    link: AgentConnection, backend: _ProxyTarget, prefix: str
) -> HijackedResponse:
    from decube.apiserver.streaming.link_rewriting import LinkRewriter, LinkRewritingAsgiSender  # noqa: PLC0415 - few servers proxy

    hosts = (str(Address(host, backend.port)) for host in (backend.identity["name"], backend.ip))
    rewriter = LinkRewriter(prefix.encode("latin-1"), frozenset(map(str.encode, hosts)))
    return HijackedResponse(
        lambda scope, send: relay_agent_response_to_client(
            link, scope, LinkRewritingAsgiSender(send, rewriter).send
        )
    )


def _parse_scheme_name_port(name: str) -> _ProxySchemeNamePort:
    """Parse `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`. Raises `StatusError`."""
    match name.split(":"):
        case [only]:
            return _ProxySchemeNamePort("http", only, "")
        case [only, port]:
            return _ProxySchemeNamePort("http", only, port)
        case [("" | "http" | "https") as scheme, only, port]:
            return _ProxySchemeNamePort(scheme or "http", only, port)
    raise bad_request(f'invalid request "{name}": write it like https:name:port')


def _is_pod_reference_in_namespace(reference: ObjectReference, namespace: str) -> bool:
    """Return whether an endpoint's `targetRef` is a pod in the given namespace."""
    is_pod = reference.get("kind") == "Pod" and "name" in reference
    return is_pod and reference.get("namespace", namespace) == namespace


def _default_pod_proxy_port(pod: Pod) -> str:
    containers = pod["spec"].get("containers") or ()
    ports = (
        port["containerPort"] for container in containers for port in container.get("ports") or ()
    )
    return str(next(ports, 80))


def _parse_port(port: str) -> int:
    if not port.isdecimal() or not 0 < int(port) < 1 << 16:
        raise bad_request(f'"{port}" is not the number of a port')
    return int(port)
