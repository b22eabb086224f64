"""Serves what only the node of a pod has: logs, `exec`, `attach`, port-forward and its ports."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qsl

from decube.access.users import ADMINISTRATORS
from decube.parts.orchestrator.apiserver.answers import Pieces, Stream
from decube.parts.orchestrator.apiserver.links import pass_on
from decube.parts.orchestrator.apiserver.proxying import Proxy, proxied_path
from decube.parts.orchestrator.model.errors import StatusError, bad_request
from decube.parts.orchestrator.model.kinds import NODES
from decube.parts.orchestrator.model.node_users import node_of
from decube.parts.orchestrator.model.nodes import is_simulated
from decube.parts.orchestrator.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.parts.orchestrator.apiserver.incoming import Incoming
    from decube.parts.orchestrator.apiserver.links import Links
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.policies.following import PolicyAddresses
    from decube.parts.orchestrator.registry.service import Registry

ROOT: Final = "/decube/v1/agents/"
PARTS: Final = frozenset({"attach", "exec", "log", "portforward", "proxy"})

_PASSED: Final = (
    "origin",
    "sec-websocket-extensions",
    "sec-websocket-key",
    "sec-websocket-protocol",
    "sec-websocket-version",
    "x-stream-protocol-version",
)
"""The headers that decide how client and runtime talk."""
_STREAMS: Final = ("stdin", "stdout", "stderr", "tty")
_PULL_FAILURES: Final = {
    "ErrImagePull": "image can't be pulled",
    "ImagePullBackOff": "trying and failing to pull image",
}


class Containers:
    """Connects clients with the agents of their pods, and answers the agents."""

    def __init__(self, resources: Registry, addresses: PolicyAddresses, links: Links) -> None:
        self._resources = resources
        self._addresses = addresses
        self._links = links
        self._proxy = Proxy(resources, self._links)

    async def answer(self, target: Target, request: Incoming) -> Stream:
        """Answer a client. Raises `StatusError`."""
        if target.subresource != "log":
            client = WriteOptions(user=request.user, subresource=target.subresource)
            sent = _options_of(target, request)
            await self._resources.admit_connect(target.kind, target.place, sent, client)
        if target.subresource == "proxy":
            return await self._proxy.answer(target, request)
        pod = await self._resources.get(target.kind, *target.place)
        node = pod.get("spec", {}).get("nodeName", "")
        if not node:
            raise bad_request(f"pod {target.name} does not have a host assigned")
        await self._refuse_simulated(node, target)
        container = _container_of(pod, target, request)
        if target.subresource == "log" and request.query.get("previous") != "true":
            _refuse_waiting(pod, container)
        headers = {name: values for name in _PASSED if (values := request.headers(name.encode()))}
        task: dict[str, Any] = {
            "kind": target.subresource,
            "method": request.method,
            "pod": {name: pod["metadata"][name] for name in ("namespace", "name", "uid")},
            "container": container,
            "query": request.scope["query_string"].decode("latin-1"),
            "headers": headers,
        }
        link = await self._links.open(node, task)
        return Stream(partial(pass_on, link))

    async def _refuse_simulated(self, name: str, target: Target) -> None:
        """Say why a pod has no containers, if its node is simulated. Raises `StatusError`."""
        try:
            node = await self._resources.get(NODES, "", name)
        except StatusError:
            return  # its agent can still be connected
        if is_simulated(node):
            text = (
                f"{target.subresource} is not available: pod {target.name} is on the simulated "
                f"node {name}, which runs no containers"
            )
            raise StatusError("ServiceUnavailable", text)

    async def serve_agent(self, user: User, request: Incoming) -> Pieces | Stream:
        """Answer an agent. Raises `StatusError`.

        GET  NODE/tasks              what clients want from its pods
        POST NODE/links/ID           the connection for a task
        GET  NODE/policy-addresses   the addresses that the policies of its pods mean
        """
        node, _, rest = request.path.removeprefix(ROOT).partition("/")
        if (not node or node_of(user) != node) and ADMINISTRATORS not in user.groups:
            raise StatusError("Forbidden", f'"{user.name}" is not the agent of node "{node}"')
        if (request.method, rest) == ("GET", "tasks"):
            return Pieces(self._links.tasks(node), is_endless=True)
        if (request.method, rest) == ("GET", "policy-addresses"):
            return Pieces(self._addresses.lines(node), is_endless=True)
        kind, _, link_id = rest.partition("/")
        if (request.method, kind) == ("POST", "links"):
            return Stream(partial(self._links.serve, link_id))
        raise StatusError("NotFound", "the server could not find the requested resource")


def _options_of(target: Target, request: Incoming) -> Object:
    """Return the parameters of a connection as webhooks and policies get them."""
    query = request.query
    options: Object = {name: True for name in _STREAMS if query.flag(name)}
    if target.subresource == "proxy":
        options = {"path": proxied_path(request)}
    elif query.get("container"):
        options["container"] = query["container"]
    if target.subresource == "exec":
        pairs = parse_qsl(request.scope["query_string"].decode("latin-1"), keep_blank_values=True)
        options["command"] = [value for name, value in pairs if name == "command"]
    return {
        "kind": target.kind.subresources[target.subresource].kind,
        "apiVersion": "v1",
        **options,
    }


def _container_of(pod: Object, target: Target, request: Incoming) -> str:
    """Return the container that a client means. Raises `StatusError`."""
    if target.subresource == "portforward":
        return ""
    spec = pod["spec"]
    names = [one["name"] for one in spec.get("containers") or ()]
    others = (*spec.get("initContainers", ()), *spec.get("ephemeralContainers", ()))
    name = request.query.get("container", "")
    if not name and len(names) > 1:
        text = f"a container name must be specified for pod {target.name}, choose one of: "
        raise bad_request(f"{text}[{' '.join(names)}]")
    if name and name not in (*names, *(one["name"] for one in others)):
        raise bad_request(f"container {name} is not valid for pod {target.name}")
    return name or next(iter(names), "")


def _refuse_waiting(pod: Object, container: str) -> None:
    """Say why a container that never ran has no log. Raises `StatusError`."""
    status = pod.get("status", {})
    kinds = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")
    for one in (one for kind in kinds for one in status.get(kind) or ()):
        waiting = one.get("state", {}).get("waiting")
        if one["name"] == container and waiting and not one.get("lastState"):
            reason = waiting.get("reason", "")
            name = pod["metadata"]["name"]
            raise bad_request(
                f'container "{container}" in pod "{name}" is waiting to start: '
                f"{_PULL_FAILURES.get(reason, reason)}"
            )
