"""Servers that replicate to each other through proxies that tests can interrupt."""

from __future__ import annotations

import asyncio
import json
import time
import urllib.request
from contextlib import AsyncExitStack, closing, contextmanager
from typing import TYPE_CHECKING, Any, Self

import grpc
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.pb.etcd.rpc_pb2_grpc import KVStub, MaintenanceStub
from tests.support.users import logged_in, turn_on_access_control
from tools.ports import free_port
from tools.servers import NodeProcess

from decube.client.local_token import local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS
from decube.model.reserved_keys import OWNER_HEADER, OWNER_TOKEN_FILE
from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path
    from types import TracebackType

    from tests.support.cli import InnerCli

TOKEN = "the same on all servers of the test"  # noqa: S105
WAIT_SECONDS_MAX = 60.0
CALL_SECONDS_MAX = 60.0


class Replica(NodeProcess):
    """A server with a role in replication."""

    def __init__(self, directory: Path, name: str, role: str, peer_port: int) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.name = name
        self.peer_address = f"127.0.0.1:{peer_port}"
        self.has_access_control = False
        super().__init__(
            directory,
            DECUBE_NODE_ID=name,
            DECUBE_REPLICATION_ROLE=role,
            DECUBE_REPLICATION_LISTEN_ADDRESS=self.peer_address,
            DECUBE_REPLICATION_TOKEN=TOKEN,
            DECUBE_REPLICATION_RETRY_INTERVAL="100ms",
            DECUBE_REPLICATION_PEER_TIMEOUT="5s",
            DECUBE_REPLICATION_MAX_RETRIES="1",
            DECUBE_ETCD_AUTO_COMPACTION_RETENTION="0",
            DECUBE_SNAPSHOT_ENABLED="false",
        )

    def set_peers(self, *peers: str) -> None:
        """Set the addresses of its peers, before its start."""
        self.environment = {**self.environment, "DECUBE_NODE_PEER_ADDRESSES": ",".join(peers)}

    def state(self) -> dict[str, Any]:
        """Return its role, its peers and their state."""
        return self._rest("GET", "/api/v1/replication")

    def health(self) -> dict[str, Any]:
        """Return its health."""
        return self._rest("GET", "/health")

    def promote(self) -> dict[str, Any]:
        """Make it the primary."""
        return self._rest("POST", "/api/v1/replication/promote")

    def demote(self) -> dict[str, Any]:
        """Make it a standby."""
        return self._rest("POST", "/api/v1/replication/demote")

    def _rest(self, method: str, path: str) -> dict[str, Any]:
        if self.has_access_control:
            socket = f"unix:{self.directory}/data/rest.sock"
            with closing(RestClient(socket, WAIT_SECONDS_MAX)) as owner:
                return dict(owner.call(method, path))
        request = urllib.request.Request(f"http://{self.rest_address}{path}", method=method)
        if method != "GET":
            # With jobs or Kubernetes objects, only the owner changes the role.
            token = local_token(RestClient(self.rest_address, WAIT_SECONDS_MAX))
            if token:
                request.add_header("Authorization", f"Bearer {token}")
        with urllib.request.urlopen(request, timeout=WAIT_SECONDS_MAX) as response:  # noqa: S310
            state: dict[str, Any] = json.load(response)
            return state

    def channel(self) -> grpc.Channel:
        """Open a channel to its etcd port."""
        return grpc.insecure_channel(self.etcd_address)

    def put(self, key: str, value: str = "v") -> int:
        """Write through its etcd port; return the revision."""
        with self.channel() as channel:
            request = pb.PutRequest(key=key.encode(), value=value.encode())
            response = KVStub(channel).Put(request, timeout=CALL_SECONDS_MAX, wait_for_ready=True)
            return int(response.header.revision)

    def get(self, key: str, *, local: bool = True) -> str | None:
        """Read through its etcd port; `local` means a serializable read."""
        with self.channel() as channel:
            request = pb.RangeRequest(key=key.encode(), serializable=local)
            response = KVStub(channel).Range(request, timeout=CALL_SECONDS_MAX, wait_for_ready=True)
            return response.kvs[0].value.decode() if response.kvs else None

    def hash_kv(self) -> tuple[int, int, int]:
        """Return the hash of its keys, its revision and its compact revision."""
        with self.channel() as channel:
            request = pb.HashKVRequest()
            # With jobs or Kubernetes objects, the hash is only for the owner.
            file = self.directory / "data" / OWNER_TOKEN_FILE
            owner = ((OWNER_HEADER, file.read_text().strip()),) if file.exists() else ()
            response = MaintenanceStub(channel).HashKV(
                request, timeout=CALL_SECONDS_MAX, metadata=owner, wait_for_ready=True
            )
            return response.hash, response.hash_revision, response.compact_revision


@contextmanager
def lone_standby(directory: Path, **settings: str) -> Iterator[Replica]:
    """Run a standby that has data, but no primary."""
    with Replica(directory, "alone", "standby", free_port()) as standby:
        role = {**standby.environment, **settings}
        standby.environment = {**role, "DECUBE_REPLICATION_ROLE": "none"}
        standby.ensure_started()
        standby.put("kept")
        standby.stop()
        standby.environment = role
        standby.set_peers(f"127.0.0.1:{free_port()}")
        standby.ensure_started()
        yield standby


class Replicas:
    """A primary and standbys. Each pair has a `TcpProxy` for each direction.

    `network(a, b)` is the proxy through which a connects to b.
    """

    def __init__(self, directory: Path, standbys: int = 1) -> None:
        names = ["a", "b", "c", "d"][: standbys + 1]
        ports = {name: free_port() for name in names}
        self.nodes = {
            name: Replica(directory / name, name, "primary" if name == "a" else "standby", port)
            for name, port in ports.items()
        }
        self._networks = {
            (peer, other): TcpProxy(f"127.0.0.1:{ports[other]}")
            for peer in names
            for other in names
            if peer != other
        }
        for name, node in self.nodes.items():
            node.set_peers(*(p.address for (one, _), p in self._networks.items() if one == name))

    def __getitem__(self, name: str) -> Replica:
        return self.nodes[name]

    def network(self, one: str, other: str) -> TcpProxy:
        """Return the proxy through which `one` connects to `other`."""
        return self._networks[one, other]

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            for proxy in self._networks.values():
                await stack.enter_async_context(proxy)
            for node in self.nodes.values():
                stack.enter_context(node)
            await self.start(*self.nodes)
            await self.wait_until_connected()
            self._stack = stack.pop_all()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._stack.aclose()

    async def start(self, *names: str) -> None:
        """Start servers together and wait until they are ready."""
        for name in names:
            self.nodes[name].start()
        for name in names:
            await asyncio.to_thread(self.nodes[name].wait_until_ready)

    async def wait_until_connected(self) -> None:
        """Wait until all servers are connected to each other.

        The address of a proxy does not identify the peer, so each is listed twice until then.
        """

        def are_connected() -> bool:
            others = len(self.nodes) - 1
            lists = [node.state()["peers"] for node in self.nodes.values()]
            return all(len(p) == others and all(peer["connected"] for peer in p) for p in lists)

        await wait_until(are_connected, self.describe)

    async def turn_on_access_control(self) -> None:
        """Turn it on at the primary, and wait until all servers require logins."""
        await asyncio.to_thread(turn_on_access_control, self["a"])
        for node in self.nodes.values():
            node.has_access_control = True
            await wait_until(lambda node=node: node._rest("GET", ACCESS)["is_on"], self.describe)

    async def log_in(self, name: str, role: str) -> InnerCli:
        """Return the commands of a user with a role, who has logged in at a server."""
        cli = await asyncio.to_thread(logged_in, self[name], role)
        await self.wait_until_equal()
        return cli

    async def wait_until_equal(self) -> None:
        """Wait until all running servers have the same HashKV at the same revision."""
        running = [node for node in self.nodes.values() if node.process is not None]
        await wait_until(lambda: len({node.hash_kv() for node in running}) == 1, self.describe)

    async def wait_until_role(self, name: str, role: str) -> None:
        """Wait until a server has a role."""
        await wait_until(lambda: self.nodes[name].state()["role"] == role, self.describe)

    def describe(self) -> str:
        """Return the state and the log of all running servers, for a failing test."""
        running = [node for node in self.nodes.values() if node.process is not None]
        return "\n".join(
            f"{n.name}: {n.state()} {n.hash_kv()}\n{n.last_output()[-1500:]}" for n in running
        )


async def wait_until(condition: Callable[[], bool], describe: Callable[[], str]) -> None:
    """Wait for a condition on real processes, with a time limit."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not await asyncio.to_thread(condition):
        if time.monotonic() > deadline:
            raise AssertionError(f"timeout:\n{describe()}")
        await asyncio.sleep(0.05)
