"""A small extension API server, and a control plane that reaches it through a tunnel."""

from __future__ import annotations

import asyncio
import base64
import json
import socket
import ssl
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.support.access.certificates import TestCa
from tests.support.orchestrator.control_plane import ControlPlane, new_control_plane

from decube.kit.http.messages import Headers, encode_response_head
from decube.kit.ids import RandomIds
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import PODS
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.kube.metadata import Object

GROUP = "wardle.example.com"
BASE = f"/apis/{GROUP}/v1"
_FLUNDERS = {
    "name": "flunders",
    "kind": "Flunder",
    "namespaced": True,
    "verbs": ["delete", "get", "list", "patch", "watch"],
}


class ReceivedRequest(NamedTuple):
    """A request with the names of its headers in lower case."""

    method: str
    target: str
    headers: Headers


class FakeExtensionServer:
    """Stores Flunders, and serves `documents` by path. It is also the tunnel to itself."""

    def __init__(self, directory: Path) -> None:
        self.ca = TestCa(directory)
        self.documents: dict[str, Object] = {BASE: {"resources": [_FLUNDERS]}}
        self.flunders: dict[tuple[str, str], Object] = {}
        self.received: list[ReceivedRequest] = []
        self.is_hanging = False
        self.sends_events = True
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.verify_mode = ssl.CERT_REQUIRED
        pair = self.ca.issue("server", "api.default.svc")
        self.tls.load_cert_chain(pair.cert_file, pair.key_file)
        self.watches: list[asyncio.StreamWriter] = []

    @asynccontextmanager
    async def dial_pod_port(self, _pod: object, _port: int) -> AsyncIterator[socket.socket]:
        """Yield a connection to this server, as the agent of its node would."""
        near, far = socket.socketpair()
        serving = asyncio.create_task(self._serve(far))
        try:
            with near:
                yield near
        finally:
            await cancel_and_wait(serving)
            far.close()

    async def serve_listener(self, listener: socket.socket) -> None:
        """Serve the connections of a listening socket, until cancelled."""

        async def serve_and_close(connection: socket.socket) -> None:
            with connection:
                await self._serve(connection)

        listener.setblocking(False)  # noqa: FBT003
        async with asyncio.TaskGroup() as tasks:
            while True:
                connection, _ = await asyncio.get_running_loop().sock_accept(listener)
                tasks.create_task(serve_and_close(connection))

    def put(self, name: str, namespace: str = "default", **metadata: object) -> Object:
        """Create or change a Flunder, and return a reference to it as an owner."""
        new = {"name": name, "namespace": namespace, "uid": RandomIds().uid()}
        item = self.flunders.setdefault((namespace, name), {"metadata": new})
        item["metadata"] |= {**metadata, "resourceVersion": "1"}
        self._notify("MODIFIED", item)
        uid = item["metadata"]["uid"]
        return {"apiVersion": f"{GROUP}/v1", "kind": "Flunder", "name": name, "uid": uid}

    def delete(self, name: str, namespace: str = "default") -> None:
        """Delete a Flunder."""
        self._notify("DELETED", self.flunders.pop((namespace, name)))

    def _notify(self, event_type: str, item: Object) -> None:
        for watch in self.watches if self.sends_events else ():
            watch.write(_chunk({"type": event_type, "object": item}))

    async def _serve(self, connection: socket.socket) -> None:
        reader, loop = asyncio.StreamReader(), asyncio.get_running_loop()
        protocol = asyncio.StreamReaderProtocol(reader)
        with suppress(OSError, EOFError):
            transport, _ = await loop.connect_accepted_socket(
                lambda: protocol, connection.dup(), ssl=self.tls
            )
            writer = asyncio.StreamWriter(transport, protocol, reader, loop)
            try:
                while True:
                    await self._serve_request(reader, writer)
            finally:
                self.watches = [watch for watch in self.watches if watch is not writer]
                transport.abort()

    async def _serve_request(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        method, target, _ = first.split()
        headers = [(name.lower(), value) for name, value in (x.split(": ", 1) for x in lines)]
        body = await reader.readexactly(int(dict(headers).get("content-length", 0)))
        self.received.append(ReceivedRequest(method, target, headers))
        if self.is_hanging:
            return
        if "watch=true" in target:
            writer.write(encode_response_head(200, [("Transfer-Encoding", "chunked")]))
            self.watches.append(writer)
            return
        status, document = self._respond(method, target.partition("?")[0], body)
        fields = [("Transfer-Encoding", "chunked"), ("Content-Type", "application/json")]
        writer.write(encode_response_head(status, fields) + _chunk(document) + b"0\r\n\r\n")

    def _respond(self, method: str, path: str, body: bytes) -> tuple[int, Object]:
        if path in self.documents:
            return 200, self.documents[path]
        match path.removeprefix(f"{BASE}/").split("/"):
            case ["flunders"]:
                return 200, _list_of(list(self.flunders.values()))
            case ["namespaces", namespace, "flunders"]:
                return 200, _list_of([v for k, v in self.flunders.items() if k[0] == namespace])
            case ["namespaces", namespace, "flunders", name]:
                if (item := self.flunders.get((namespace, name))) is None:
                    return 404, {"details": {"name": name}}
                if method == "DELETE":
                    self.delete(name, namespace)
                elif method == "PATCH":
                    self.put(name, namespace, **json.loads(body)["metadata"])
                return 200, item
        return 404, {}


def _list_of(items: list[Object]) -> Object:
    return {"metadata": {"resourceVersion": "1"}, "items": items}


def _chunk(document: Object) -> bytes:
    line = json.dumps(document).encode() + b"\n"
    return b"%x\r\n%b\r\n" % (len(line), line)


def availability(plane: ControlPlane, name: str = f"v1.{GROUP}") -> str:
    """Return the reason of an APIService's condition `Available`, or ""."""
    statuses = [item.get("status", {}) for item in plane.all("APIService", name)]
    return "".join(each["reason"] for status in statuses for each in status.get("conditions", ()))


async def register(
    plane: ControlPlane, server: FakeExtensionServer, group: str = GROUP, version: str = "v1"
) -> None:
    """Create an APIService for the server, and wait until it is available."""
    server.documents.setdefault(f"/apis/{group}/{version}", {"resources": []})
    spec = {
        "group": group,
        "version": version,
        "groupPriorityMinimum": 100,
        "versionPriority": 100,
        "service": {"namespace": "default", "name": "api"},
        "caBundle": base64.b64encode(server.ca.ca_file.read_bytes()).decode(),
    }
    name = f"{version}.{group}"
    await plane.create({"kind": "APIService", "metadata": {"name": name}, "spec": spec})
    await plane.until(lambda: availability(plane, name) == "Passed", f"{name} is available")


async def run_pod(plane: ControlPlane, name: str, labels: dict[str, str]) -> None:
    """Create a ready pod with an address for documentation, which only the tunnel reaches."""
    metadata = {"namespace": "default", "name": name, "labels": labels}
    spec = {"nodeName": "one", "containers": [{"name": "a", "image": "a"}]}
    await plane.create({"kind": "Pod", "metadata": metadata, "spec": spec})
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"}
    address = {"podIP": "192.0.2.1", "podIPs": [{"ip": "192.0.2.1"}]}
    status: Any = {"phase": "Running", "conditions": [ready], **address}
    options = WriteOptions(subresource="status")
    await plane.registry.update(PODS, ("default", name), lambda p: {**p, "status": status}, options)


@asynccontextmanager
async def plane_with_extension_server(
    directory: Path,
) -> AsyncIterator[tuple[ControlPlane, FakeExtensionServer]]:
    """Run a control plane in which the Service `api` leads to a server without an APIService."""
    server = FakeExtensionServer(directory)
    async with new_control_plane(server) as plane:
        await plane.create({"kind": "Namespace", "metadata": {"name": "kube-system"}})
        await plane.create({"kind": "Node", "metadata": {"name": "one"}})
        await run_pod(plane, "api", {"app": "api"})
        spec = {"selector": {"app": "api"}, "ports": [{"port": 443}]}
        metadata = {"namespace": "default", "name": "api"}
        await plane.create({"kind": "Service", "metadata": metadata, "spec": spec})
        await plane.until(lambda: plane.all("ConfigMap", "extension-"), "the front proxy's CA")
        (published,) = plane.all("ConfigMap", "extension-")
        server.tls.load_verify_locations(cadata=published["data"]["requestheader-client-ca-file"])
        try:
            yield plane, server
        finally:
            plane.api.aggregator.close()
