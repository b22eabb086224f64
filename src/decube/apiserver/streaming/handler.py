"""The subresources that a pod's agent serves: `log`, `exec`, `attach`, `portforward`, `proxy`."""

from __future__ import annotations

import re
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlencode

from decube.access.users import tenant_of
from decube.apiserver.http.limits import InFlightLimiter
from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.http.responses import (
    HijackedResponse,
    Response,
)
from decube.apiserver.http.websockets import select_log_subprotocol, wrap_send_for_websocket_log
from decube.apiserver.streaming.agent_connections import (
    pod_reference_for_agent,
    relay_agent_response_to_client,
)
from decube.apiserver.streaming.proxy import ProxyHandler, proxy_backend_path
from decube.apiserver.streaming.websocket_translation import select_websocket_translation
from decube.client.kubernetes.errors import SIMULATED_NODE
from decube.kit.net.addresses import PORT_MAX
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import NODES, SECRETS
from decube.kube.metadata import Object, labels_of, name_of, namespace_of
from decube.kube.nodes import is_simulated
from decube.kube.pods import all_containers
from decube.model.labels import LOG_SECRET_LABEL
from decube.model.names import quoted
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.kube.api import Pod
    from decube.registry.service import Registry

STREAMING_SUBRESOURCES: Final = frozenset({"attach", "exec", "log", "portforward", "proxy"})

_FORWARDED_HEADERS: Final = (
    "origin",
    "sec-websocket-extensions",
    "sec-websocket-key",
    "sec-websocket-protocol",
    "sec-websocket-version",
    "x-stream-protocol-version",
)
"""The headers that negotiate the streaming protocol between the client and the runtime."""
_STREAM_OPTIONS: Final = ("stdin", "stdout", "stderr", "tty")
_BOOLEAN_OPTIONS: Final = (*_STREAM_OPTIONS, "follow", "hangup", "previous", "timestamps")
_OF_TEAMS_MAX: Final = 10_000
_OF_ONE_TEAM_MAX: Final = 150
"""Through three servers, a team then has less than the 500 streams that an agent serves."""
_PORT: Final = re.compile(r"[0-9]{1,5}")
_PULL_FAILURES: Final = {
    "ErrImagePull": "image can't be pulled",
    "ImagePullBackOff": "trying and failing to pull image",
}


class PodStreamHandler:
    """Serves pod `log`, `exec`, `attach` and `portforward` by relaying to the node's agent."""

    def __init__(
        self,
        registry: Registry,
        links: AgentConnectionBroker,
        authorize: Callable[[User, ResourceRequest], None],
    ) -> None:
        self._authorize = authorize
        self._registry = registry
        self._links = links
        self._of_teams = InFlightLimiter("streams to pods", _OF_TEAMS_MAX, _OF_ONE_TEAM_MAX)
        self._proxy = ProxyHandler(registry, self._links)

    async def handle(
        self, target: ResourceRequest, request: ApiRequest, confinement: str
    ) -> Response | HijackedResponse:
        """Admit a client's request, and relay it to the pod's agent. Raises `StatusError`.

        `confinement` is the namespace of a user who has no such permission in all.
        """
        if confinement:
            tenant = tenant_of(request.user_name, confinement)
            request.cleanup_callbacks.enter_context(self._of_teams.hold_in_flight_slot(tenant))
        if target.subresource == "log":
            select_log_subprotocol(request)
        else:
            options = WriteOptions(user=request.user, subresource=target.subresource)
            connect_options = _connect_options_for_admission(target, request)
            await self._registry.admit_connect(target.kind, target.key, connect_options, options)
        if target.subresource == "proxy":
            return await self._proxy.handle(target, request)
        pod = await self._registry.get(target.kind, *target.key)
        if target.subresource == "log" and request.user is not None:
            self._authorize_log_with_secrets(request.user, pod)
        node = pod.get("spec", {}).get("nodeName", "")
        if not node and target.subresource == "log":
            return Response(HTTPStatus.NO_CONTENT, b"")
        if not node:
            raise bad_request(f"pod {target.name} does not have a host assigned")
        await self._reject_pod_on_simulated_node(node, target)
        container = _resolve_container_name(pod, target, request)
        if target.subresource == "log" and not request.query.get_bool("previous"):
            _reject_never_started_container(pod, container)
        headers = {
            name: values
            for name in _FORWARDED_HEADERS
            if (values := request.header_values(name.encode()))
        }
        task: dict[str, Any] = {
            "kind": target.subresource,
            "method": request.method,
            "pod": pod_reference_for_agent(pod),
            "container": container,
            "query": _canonical_query_for_node_agent(request),
            "headers": headers,
            "accepts_frames": True,  # Agents before 0.9.0 send raw bytes without it.
        }
        if translation := select_websocket_translation(target.subresource, request):
            task["method"] = "POST"
            task["headers"] = {"x-stream-protocol-version": [translation.spdy_protocol]}
        link = await self._links.request_dial_back_connection(node, task)
        if target.subresource == "log":
            return HijackedResponse(
                lambda scope, send: relay_agent_response_to_client(
                    link, scope, wrap_send_for_websocket_log(request, send)
                ),
                is_endless=request.query.get_bool("follow"),
            )
        serve = translation.serve if translation else None
        is_command = target.subresource != "portforward"
        return HijackedResponse(
            partial(relay_agent_response_to_client, link, on_upgrade=serve, is_command=is_command)
        )

    def _authorize_log_with_secrets(self, user: User, pod: Pod) -> None:
        """Raise a 403 `StatusError` if a log can show a Secret that the user may not read."""
        if not (name := labels_of(pod).get(LOG_SECRET_LABEL)):
            return
        try:
            # A patch returns the Secret too, and the role of executors has no `get`.
            self._authorize(user, ResourceRequest(SECRETS, "patch", namespace_of(pod), name))
        except StatusError:
            self._authorize(user, ResourceRequest(SECRETS, "get", namespace_of(pod), name))

    async def _reject_pod_on_simulated_node(self, name: str, target: ResourceRequest) -> None:
        """Raise a 503 `StatusError` if the pod's node is simulated, like a KWOK node."""
        try:
            node = await self._registry.get(NODES, "", name)
        except StatusError:
            return  # The agent of a deleted node may still be connected.
        if is_simulated(node):
            message = (
                f"{target.subresource} is not available: pod {target.name} is on the simulated "
                f"node {name}, which runs no containers"
            )
            raise StatusError("ServiceUnavailable", message, causes=[{"reason": SIMULATED_NODE}])


def _canonical_query_for_node_agent(request: ApiRequest) -> str:
    """Return the URL query in canonical form, so the kubelet parses it just as admission did."""
    query = request.query
    flags = {name: str(query.get_bool(name)).lower() for name in _BOOLEAN_OPTIONS if name in query}
    lists = {"command": request.query_values("command"), "ports": _forwarded_ports(request)}
    return urlencode({**query, **flags, **lists}, doseq=True)


def _forwarded_ports(request: ApiRequest) -> list[int]:
    """Return the `ports` query parameter of a WebSocket port-forward. Raises `StatusError`."""
    ports = [port for value in request.query_values("ports") for port in value.split(",")]
    for port in ports:
        if not (_PORT.fullmatch(port) and 0 < int(port) <= PORT_MAX):
            raise bad_request(f"ports: {quoted(port)} is not a port between 1 and {PORT_MAX}")
    return list(map(int, ports))


def _connect_options_for_admission(target: ResourceRequest, request: ApiRequest) -> Object:
    """Return the options object, such as `PodExecOptions`, that admission sees for CONNECT."""
    query = request.query
    options: Object = {name: True for name in _STREAM_OPTIONS if query.get_bool(name)}
    if target.subresource == "proxy":
        options = {"path": proxy_backend_path(target, request) or "/"}
    elif target.subresource == "portforward":
        options = {"ports": ports} if (ports := _forwarded_ports(request)) else {}
    elif query.get("container"):
        options["container"] = query["container"]
    if target.subresource == "exec":
        options["command"] = request.query_values("command")
    return {
        "kind": target.kind.subresources[target.subresource].kind,
        "apiVersion": "v1",
        **options,
    }


def _resolve_container_name(pod: Pod, target: ResourceRequest, request: ApiRequest) -> str:
    """Return the container named in the query, or the pod's only one. Raises `StatusError`."""
    if target.subresource == "portforward":
        return ""
    spec = pod["spec"]
    names = [container["name"] for container in spec.get("containers") or ()]
    name = request.query.get("container", "")
    if not name and len(names) > 1:
        message = f"a container name must be specified for pod {target.name}, choose one of: "
        raise bad_request(f"{message}[{' '.join(names)}]")
    if name and name not in (container["name"] for container in all_containers(spec)):
        raise bad_request(f"container {name} is not valid for pod {target.name}")
    return name or next(iter(names), "")


def _reject_never_started_container(pod: Pod, container: str) -> None:
    """Raise `StatusError` if a container is waiting for its first start, so it has no log."""
    pod_status = pod.get("status", {})
    for status in (
        *(pod_status.get("containerStatuses") or ()),
        *(pod_status.get("initContainerStatuses") or ()),
        *(pod_status.get("ephemeralContainerStatuses") or ()),
    ):
        waiting = status.get("state", {}).get("waiting")
        if status["name"] == container and waiting and not status.get("lastState"):
            reason = waiting.get("reason", "")
            raise bad_request(
                f'container "{container}" in pod "{name_of(pod)}" is waiting to start: '
                f"{_PULL_FAILURES.get(reason, reason)}"
            )
