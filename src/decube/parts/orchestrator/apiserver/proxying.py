"""Passes HTTP requests on to pods, directly or as endpoints of a Service.

    /api/v1/namespaces/default/services/web:80/proxy/status?full=1
    /api/v1/namespaces/default/pods/https:web-0:8443/proxy/

The agent of a pod connects to it, so the server needs no way to the network of pods. The name can
have a scheme and a port. Without a port, it is the first one of the pod, or the unnamed one of the
Service.
"""

from __future__ import annotations

from functools import partial
from random import choice  # noqa: TID251 - endpoints share the load
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.apiserver.answers import Stream
from decube.parts.orchestrator.apiserver.links import pass_on
from decube.parts.orchestrator.model.errors import StatusError, bad_request
from decube.parts.orchestrator.model.kinds import ENDPOINTS, PODS, SERVICES

if TYPE_CHECKING:
    from decube.parts.orchestrator.apiserver.incoming import Incoming
    from decube.parts.orchestrator.apiserver.links import Links
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.service import Registry

_NOT_PASSED: Final = frozenset(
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
"""Headers between the client and this server. Its credentials are not for pods."""


class _Place(NamedTuple):
    """What a name like `https:web:8443` means."""

    scheme: str
    name: str
    port: str


class Proxy:
    """Answers requests with the answers of pods."""

    def __init__(self, resources: Registry, links: Links) -> None:
        self._resources = resources
        self._links = links

    async def answer(self, target: Target, request: Incoming) -> Stream:
        """Pass a request on. Raises `StatusError`."""
        place = _place_of(target.name)
        if target.kind.group_resource == "pods":
            pod = await self._resources.get(PODS, target.namespace, place.name)
            port = _port(place.port or _first_port(pod))
        elif target.kind.group_resource == "services":
            pod, port = await self._endpoint(target.namespace, place)
        else:
            text = f"no agent offers proxy for {target.kind.resource} {target.name}"
            raise StatusError("ServiceUnavailable", text)
        node = pod["spec"].get("nodeName", "")
        if not node:
            raise StatusError("ServiceUnavailable", f"pod {place.name} does not run")
        body = await request.body()
        headers: dict[str, list[str]] = {}
        for name, value in request.scope["headers"]:
            if (field := name.decode("latin-1")) not in _NOT_PASSED:
                headers.setdefault(field, []).append(value.decode("latin-1"))
        task: dict[str, Any] = {
            "kind": "proxy",
            "method": request.method,
            "pod": {name: pod["metadata"][name] for name in ("namespace", "name", "uid")},
            "container": "",
            "query": request.scope["query_string"].decode("latin-1"),
            "headers": {**headers, "content-length": [str(len(body))]},
            "path": proxied_path(request),
            "port": port,
            "is_secure": place.scheme == "https",
        }
        link = await self._links.open(node, task)
        if body:
            await link.write(body)
        return Stream(partial(pass_on, link))

    async def _endpoint(self, namespace: str, place: _Place) -> tuple[Object, int]:
        """Return a ready pod of a Service, and its port. Raises `StatusError`."""
        service = await self._resources.get(SERVICES, namespace, place.name)
        wanted = place.port
        if wanted.isdecimal():
            ports = service["spec"].get("ports", ())
            wanted = next(
                (one.get("name", "") for one in ports if str(one["port"]) == wanted), wanted
            )
        endpoints = await self._resources.get(ENDPOINTS, namespace, place.name)
        found = [
            (one["targetRef"], port["port"])
            for subset in endpoints.get("subsets") or ()
            for port in subset.get("ports") or ()
            if port.get("name", "") == wanted
            for one in subset.get("addresses") or ()
            if _is_pod_in(one.get("targetRef", {}), namespace)
        ]
        if not found:
            text = f'no endpoints available for service "{place.name}"'
            raise StatusError("ServiceUnavailable", text)
        reference, number = choice(found)  # noqa: S311 - guards no secret
        pod = await self._resources.get(PODS, namespace, reference["name"])
        return pod, number


def proxied_path(request: Incoming) -> str:
    """Return the end of `/api/v1/namespaces/NAMESPACE/KIND/NAME/proxy/PATH`."""
    return "/" + "".join(request.path.split("/", 8)[8:])


def _place_of(name: str) -> _Place:
    """Read a name with its optional parts. Raises `StatusError`."""
    match name.split(":"):
        case [only]:
            return _Place("http", only, "")
        case [only, port]:
            return _Place("http", only, port)
        case [("" | "http" | "https") as scheme, only, port]:
            return _Place(scheme or "http", only, port)
    raise bad_request(f'invalid request "{name}": write it like https:name:port')


def _is_pod_in(reference: Object, namespace: str) -> bool:
    """Return whether an endpoint is a pod. Users write endpoints, and could name any namespace."""
    is_pod = reference.get("kind") == "Pod" and "name" in reference
    return is_pod and reference.get("namespace", namespace) == namespace


def _first_port(pod: Object) -> str:
    containers = pod["spec"].get("containers") or ()
    ports = (port["containerPort"] for one in containers for port in one.get("ports") or ())
    return str(next(ports, 80))


def _port(text: str) -> int:
    if not text.isdecimal() or not 0 < int(text) < 1 << 16:
        raise bad_request(f'"{text}" is not the number of a port')
    return int(text)
