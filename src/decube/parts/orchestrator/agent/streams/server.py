"""Gets tasks from the server, and opens a connection for each."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.client.http_client import HttpClient
from decube.kit.errors import DecubeError
from decube.kit.http.messages import MalformedMessage
from decube.parts.orchestrator.agent.streams.connection import Upstream
from decube.parts.orchestrator.agent.streams.logs import send_log
from decube.parts.orchestrator.agent.streams.proxy import connect_runtime, pass_bytes, pass_request

if TYPE_CHECKING:
    from decube.client.destination import ServerAddress
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.parts.orchestrator.agent.api_servers import Servers
    from decube.parts.orchestrator.agent.pods.context import NodeContext

_SILENCE_S_MAX: Final = 45.0
_RETRY_S: Final = 1.0
_AT_ONCE_MAX: Final = 500
_log = structlog.get_logger("decube.agent")


class Task(msgspec.Struct):
    """What a client wants. `query` and `headers` are those of its request.

    `path`, `port` and `is_secure` say where in a pod an HTTP request or a tunnel leads.
    """

    id: str
    kind: str
    method: str
    pod: dict[str, str]
    container: str
    query: str
    headers: dict[str, list[str]]
    path: str = ""
    port: int = 0
    is_secure: bool = False


_DECODER: Final = msgspec.json.Decoder(Task)


class Tasks:
    """The tasks of an agent, each served by itself."""

    def __init__(self, servers: Servers, node: NodeContext) -> None:
        self._servers = servers
        self._node = node
        self._path = f"/decube/v1/agents/{node.name}"
        self._running: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Serve the tasks of all servers until cancelled."""
        followed: dict[ServerAddress, asyncio.Task[None]] = {}
        known: frozenset[ServerAddress] = frozenset()
        try:
            while True:
                known = await self._servers.wait(known)
                for place in followed.keys() - known:
                    followed.pop(place).cancel()
                for place in known - followed.keys():
                    task = asyncio.create_task(self._serve_server(place), name="agent-tasks")
                    followed[place] = task
        finally:
            tasks = (*followed.values(), *self._running)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _serve_server(self, place: ServerAddress) -> None:
        """Serve the tasks of one server until cancelled."""
        access = self._servers.access
        to = access.destination._replace(host=place.host, port=place.port, failover=None)
        access, http = access._replace(destination=to), HttpClient(to)
        try:
            while True:
                try:
                    await self._follow(http, access)
                except DecubeError as error:
                    _log.debug("no tasks can be served", server=place.host, error=error.message)
                except Exception:  # noqa: BLE001 - the root of this server's tasks
                    _log.exception("tasks of a server cannot be read", server=place.host)
                await asyncio.sleep(_RETRY_S)
        finally:
            http.close()

    async def _follow(self, http: HttpClient, access: ClientConfig) -> None:
        """Read tasks from one connection. Raises `DecubeError`."""
        path, token = f"{self._path}/tasks", access.token
        opened = http.stream(path, token=token, idle_timeout_s=_SILENCE_S_MAX)
        async with opened as (answer, arriving):
            if answer.status != 200:  # noqa: PLR2004 - its own name
                _log.warning("the server has no tasks for this node", status=answer.status)
                return
            async for lines in arriving:
                for line in lines:
                    self._begin(_DECODER.decode(line), access)

    def _begin(self, task: Task, access: ClientConfig) -> None:
        if len(self._running) >= _AT_ONCE_MAX:
            return
        running = asyncio.create_task(self._serve(task, access), name=f"agent-{task.kind}")
        self._running.add(running)
        running.add_done_callback(self._running.discard)

    async def _serve(self, task: Task, access: ClientConfig) -> None:
        """Serve a task on a new connection."""
        task.pod["uid"] = self._node.static_pods.translate_uid(task.pod["uid"])
        path = f"{self._path}/links/{task.id}"
        try:
            async with Upstream.open(access, path) as upstream:
                try:
                    if task.kind == "log":
                        await send_log(task, self._node, upstream)
                    elif task.kind == "proxy":
                        await pass_request(task, self._node, upstream)
                    elif task.kind == "tunnel":
                        await pass_bytes(task, self._node, upstream)
                    else:
                        await connect_runtime(task, self._node, upstream)
                except DecubeError as error:
                    await upstream.refuse(error)
        except (OSError, DecubeError, EOFError, MalformedMessage) as error:
            _log.debug("a stream ended early", kind=task.kind, error=str(error))
