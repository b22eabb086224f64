"""Servers with `store.backend: auto`, as plain processes on machines of one switch."""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import shutil
import signal
import sys
import threading
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final

from tests.support.access.secured import printed_login
from tests.support.cli import InnerCli
from tests.support.network.switch import Switch
from tests.support.peers import etcd_of
from tests.support.users import as_owner, laptop_beside
from tests.support.waiting import wait_until
from tools.servers import DECUBE, ServerProcess

from decube.client.join import request_join
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.installation.server_list import prepare_joining_server, read_server_state
from decube.kit.errors import DecubeError
from decube.model.joining import JoinRequest, JoinResponse

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from tests.support.network.switch import MachineNetwork

CONFIG_MAPS: Final = "/api/v1/namespaces/default/configmaps"
WAIT_S_MAX: Final = 180.0
_CONFIGURATION: Final = """\
store: {backend: auto}
security: {issue_certificates: true}
access: {required: true}
orchestrator: {enabled: true, address: ":6443"}
api: {rest: {address: ":8080"}, grpc: {enabled: false}}
logging: {output: stderr}
# A busy test machine needs longer for the restart than executors wait by default.
jobs: {executor_ttl: 2m}
"""


class GrowingServer(ServerProcess):
    """`decube up` on a machine with default ports."""

    def __init__(self, name: str, directory: Path, network: MachineNetwork) -> None:
        self.name, self.network, self.host = name, network, network.address
        self.directory = directory
        self.data, self.config = directory / "data", directory / "config.yaml"
        self.data.mkdir(parents=True)
        command = [str(DECUBE), "up", "--config", str(self.config)]
        super().__init__(command, f"https://{self.host}:8080/health", directory / "log")
        self.environment = {
            "DECUBE_NODE_ID": name,
            "DECUBE_NODE_DATA_DIR": str(self.data),
            "DECUBE_CLUSTER_ETCD_BINARY": etcd_of("3.7"),
            # etcd must not use it. Nothing listens there.
            "HTTPS_PROXY": "http://127.0.0.1:9",
        }

    def start(self) -> None:
        """Start it in the network of its machine."""
        with self.network.entered():
            super().start()

    def cut_power(self) -> None:
        """End all processes of the machine at once."""

        def are_gone() -> bool:
            for pid in self.network.processes():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            return not self.network.processes()

        wait_until(are_gone, f"all processes of {self.name} have ended")
        self.kill()

    def lose_disk(self) -> None:
        """Replace the disk by an empty one, while the machine is off."""
        shutil.rmtree(self.data)
        self.data.mkdir()

    @property
    def backend(self) -> str:
        """The backend in its `servers.json`."""
        state = read_server_state(self.data)
        return state.backend if state else ""

    def run(self, *arguments: str) -> tuple[int, str]:
        """Run a command as its owner. Returns the exit code and all output."""
        cli = InnerCli(
            {"DECUBE_NODE_DATA_DIR": str(self.data), "KUBECONFIG": ""},
            reason="these machines join, grow and restore a cluster from their files",
        )
        done = cli(*arguments)
        return done.returncode, done.stdout + done.stderr

    def log_in(self, role: str) -> InnerCli:
        """Return the commands of a new user with a role, who logs in at this server."""
        owner = as_owner(self, reason="somebody has to create the first token")
        user = f"{role}-user"
        owner.succeed("access", "grant", role, "--user", user)
        laptop = laptop_beside(self, self.directory / user)
        laptop.succeed(*printed_login(owner, user))
        return laptop

    def status(self) -> dict[str, Any]:
        """Return `decube cluster status`, empty if that does not respond."""
        with suppress(ValueError):
            return dict(json.loads(self.run("cluster", "status", "-o", "json")[1]))
        return {}

    def wait_for_health(self, text: str = "") -> None:
        """Wait until `decube health` prints a text, or without one until it succeeds."""

        def holds() -> bool:
            self.require_alive()
            code, output = self.run("health")
            return text in output if text else code == 0

        wait_until(holds, f"the health of {self.name} is {text or 'good'}", WAIT_S_MAX)

    def call(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        """Call its Kubernetes API as the owner. Raises `DecubeError`."""
        config = load_client_config(self.data / "kubernetes" / "kubeconfig")
        destination = config.destination._replace(host=self.host)

        async def send() -> dict[str, Any]:
            api = KubernetesClient(config._replace(destination=destination), timeout_s=10)
            try:
                return dict(await api.call(method, path, body))
            finally:
                api.close()

        return asyncio.run(send())

    def config_maps(self) -> dict[str, str]:
        """Return the `resourceVersion` of each ConfigMap in the namespace `default`."""
        items = self.call("GET", CONFIG_MAPS)["items"]
        return {item["metadata"]["name"]: item["metadata"]["resourceVersion"] for item in items}


class GrowingCluster:
    """The machines of a cluster, whose first server runs."""

    def __init__(self, directory: Path, switch: Switch) -> None:
        self._directory, self._switch = directory, switch
        self.test_host = switch.address
        self.servers: list[GrowingServer] = []
        self.written: dict[str, str] = {}
        """The `resourceVersion` of each ConfigMap whose creation was acknowledged."""
        self._numbers = itertools.count()
        self.first = self.add_machine(reason="it is the first server")
        self.first.config.write_text(_CONFIGURATION)
        # It executes its command line again, so it cannot be a fork of the warm process.
        self.first.command.insert(0, sys.executable)

    def add_machine(self, *, reason: str) -> GrowingServer:  # noqa: ARG002 - for readers
        """Add an empty machine, whose commands are its owner's. The `reason` says why."""
        name = f"m{len(self.servers) + 1}"
        self.servers.append(GrowingServer(name, self._directory / name, self._switch.add()))
        return self.servers[-1]

    def join(self, server: GrowingServer, via: GrowingServer | None = None) -> JoinResponse:
        """Join a machine as `decube join --as server` does, without starting it."""
        via = via or self.first
        token = via.call("POST", "/decube/v1/node-tokens", {"role": "server"})["token"]
        request = JoinRequest(role="server", name=server.name, host=server.host)
        response = asyncio.run(request_join(via.host, token, request))
        prepare_joining_server(server.data, request, response)
        server.config.write_text(response.configuration)
        return response

    def add_server(self, via: GrowingServer | None = None) -> GrowingServer:
        """Add a machine, join it and start it."""
        server = self.add_machine(reason="it joins")
        self.join(server, via)
        server.start()
        return server

    def write(self, server: GrowingServer) -> None:
        """Create a ConfigMap, and remember it. Raises `DecubeError`."""
        name = f"write-{next(self._numbers)}"
        created = server.call("POST", CONFIG_MAPS, {"metadata": {"name": name}})
        self.written[name] = created["metadata"]["resourceVersion"]

    def wait_until_writable(self, server: GrowingServer) -> None:
        """Wait until a server acknowledges a write."""

        def is_written() -> bool:
            with suppress(DecubeError):
                self.write(server)
                return True
            return False

        wait_until(is_written, f"{server.name} accepts a write", WAIT_S_MAX)

    @contextmanager
    def load(self) -> Iterator[None]:
        """Write through the first server during the block."""
        stopped = threading.Event()

        def work() -> None:
            while not stopped.wait(0.1):
                with suppress(DecubeError):
                    self.write(self.first)

        thread = threading.Thread(target=work)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    def wait_for_members(self, *servers: GrowingServer) -> None:
        """Wait until exactly these servers vote, and each has all acknowledged writes."""
        names = sorted(server.name for server in servers)

        def voters() -> list[str]:
            machines = servers[0].status().get("machines", ())
            roles = ("leader", "follower", "unknown")
            return [machine["name"] for machine in machines if machine["role"] in roles]

        wait_until(lambda: voters() == names, f"{names} vote", WAIT_S_MAX)
        for server in servers:
            server.wait_for_health()
            self.wait_until_writable(server)
            written = dict(self.written)
            assert written.items() <= server.config_maps().items()


@contextmanager
def growing_cluster(
    directory: Path, prepare: Callable[[GrowingCluster], None] = lambda _: None
) -> Iterator[GrowingCluster]:
    """Start a first server, after `prepare`. Both run in the network of the test."""
    switch = Switch("172.30.0")
    cluster = GrowingCluster(directory, switch)
    try:
        with switch.entered():
            prepare(cluster)
            cluster.first.start()
            cluster.first.wait_for_health()
            yield cluster
    finally:
        for server in cluster.servers:
            server.cut_power()
        switch.close()
