"""Starts the parts of a cluster of `decube dev`, watches them, and stops them in reverse order.

The server starts first, because it takes longest. Meanwhile the main process imports the code of
the other parts, so that their forks are ready at once when the server is.
"""

import importlib
import json
import os
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.cli.dev.directory import can_everybody_enter, temporary_directory
from decube.cli.dev.options import DevOptions
from decube.cli.dev.processes import Child, Signals
from decube.cli.dev.real_node import NODE_NAME, Obstacle, find_obstacle
from decube.cli.dev.server import ServerPlan
from decube.cli.kubernetes.connection import find_kubeconfig_in_data_dir
from decube.client.rest import RestClient
from decube.client.routes import EXECUTORS, KUBERNETES_MOUNT
from decube.daemon.data_directory import NODE_FILE
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kit.imports import import_structlog
from decube.kit.net.unix_sockets import OWNER_SOCKET

if TYPE_CHECKING:
    from decube.kube.api import Node

_NODES: Final = f"{KUBERNETES_MOUNT}/api/v1/nodes"
_REAL_NODE: Final = "decube.cli.dev.isolated_node"
_SIMULATED_NODES: Final = "decube.agent.simulation.cluster"
_START_S_MAX: Final = 120.0
_STOP_S_MAX: Final = 20.0
_POLL_S_MIN: Final = 0.01
_REQUEST_S_MAX: Final = 60.0
_STARTUP_TAINTS: Final = frozenset({"not-ready", "unreachable", "network-unavailable"})


class DevCluster:
    """A server, its nodes and an executor. `resources` stops those that have started."""

    def __init__(
        self, options: DevOptions, directory: Path, signals: Signals, resources: ExitStack
    ) -> None:
        self.options = options
        self.directory = directory
        self.server_data = directory / "server"
        self.owner = RestClient(f"unix:{self.server_data / OWNER_SOCKET}", _REQUEST_S_MAX)
        """A client with all permissions."""
        self.addresses: dict[str, Any] = {}
        """The server's `node.json`."""
        self.node_names: list[str] = []
        self.has_real_node = False
        self.obstacle: Obstacle | None = None
        """Why the node is simulated although a real one was preferred."""
        # A server with kept data still has the executor of a killed cluster for a while.
        self._executor_name = f"dev-{os.getpid()}" if options.data_dir else "dev"
        self._signals = signals
        self._resources = resources
        self._children: list[Child] = []

    @property
    def url(self) -> str:
        """The address of the REST API and the web page."""
        return f"http://{self.addresses['rest_address']}"

    @property
    def kubeconfig(self) -> Path:
        """The file of an administrator."""
        return find_kubeconfig_in_data_dir(self.server_data)

    def start(self, plan: ServerPlan) -> None:
        """Start all parts, and wait until they are ready. Raises `DecubeError`, `Interrupted`."""
        node_file = self.server_data / NODE_FILE
        node_file.unlink(missing_ok=True)
        # Data that is removed anyway needs no orderly stop.
        grace_s = _STOP_S_MAX if self.options.data_dir else 0.0
        self._start_child("server", partial(plan.run, self.server_data), grace_s)
        import_structlog()
        if self.options.prefers_real_node:
            self._choose_kind_of_node()
        importlib.import_module(_REAL_NODE if self.has_real_node else _SIMULATED_NODES)
        importlib.import_module("decube.cli.dev.executor")
        self.wait_until(node_file.exists, "the server")
        self.addresses = json.loads(node_file.read_text())
        self._start_executor()
        earlier = {node["metadata"]["name"]: node for node in self._list_nodes()}
        if self.has_real_node:
            self._try_real_node(earlier)
        if not self.has_real_node:
            self._start_simulated_nodes(earlier)
        self._delete_unused_nodes()
        self.wait_until(self._has_executor, "the executor")

    def require_running(self) -> None:
        """Raise `Unavailable` if a part has ended."""
        for child in self._children:
            child.require_running()

    def wait_until(self, is_ready: Callable[[], object], subject: str) -> None:
        """Poll a condition while all parts run. Raises `Unavailable` and `Interrupted`."""
        clock = SystemClock()
        deadline_s = clock.monotonic_s() + _START_S_MAX
        while True:
            self.require_running()
            asked_s = clock.monotonic_s()
            if is_ready():
                return
            if asked_s > deadline_s:
                raise Unavailable(
                    f"{subject} is not ready after {_START_S_MAX:.0f} s",
                    hint=self._children[-1].describe_log(),
                )
            # A long list of nodes must leave the server time for its work.
            self._signals.pause(max(_POLL_S_MIN, clock.monotonic_s() - asked_s))

    def _start_child(self, name: str, work: Callable[[], object], grace_s: float) -> Child:
        self._log_file(name).unlink(missing_ok=True)
        child = Child(name, work, self._log_file(name))
        self._children.append(child)
        self._resources.callback(child.stop, grace_s)
        return child

    def _log_file(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def _choose_kind_of_node(self) -> None:
        self.obstacle = find_obstacle()
        self.has_real_node = self.obstacle is None
        if self.obstacle is not None and self.options.is_real:
            reason, remedy = self.obstacle
            raise Unavailable(f"the node cannot be real, because {reason}", hint=remedy)

    def _start_executor(self) -> None:
        from decube.cli.dev.executor import job_user, run_executor

        parent = self.directory
        if self.options.data_dir or (job_user() and not can_everybody_enter(parent)):
            parent = self._resources.enter_context(temporary_directory(self._signals.pause))
        # A client of its own: the fork must not share an idle connection of `self.owner`.
        owner = RestClient(self.owner.address, _REQUEST_S_MAX)
        work = partial(run_executor, owner, self.url, self._executor_name, parent / "executor")
        self._start_child("executor", work, _STOP_S_MAX)

    def _has_executor(self) -> bool:
        executors = self.owner.call("GET", EXECUTORS)["executors"]
        return any(executor["name"] == self._executor_name for executor in executors)

    def _try_real_node(self, earlier: dict[str, Node]) -> None:
        """Start the real node. If that fails and the user has not demanded it, record why."""
        from decube.cli.dev.isolated_node import STOP_S_MAX, NodeDirectory, run_node

        directory, grace_s = NodeDirectory(self.directory / "node"), STOP_S_MAX + _STOP_S_MAX
        work = partial(run_node, directory, self.kubeconfig, self._log_file("node"))
        node = self._start_child("node", work, grace_s)
        try:
            self._wait_for_nodes([NODE_NAME], earlier)
        except Unavailable:
            if self.options.is_real:
                raise
            node.stop(grace_s)
            self._children.remove(node)
            self.has_real_node = False
            self.obstacle = Obstacle("containerd or the agent does not start", "--real shows why")

    def _start_simulated_nodes(self, earlier: dict[str, Node]) -> None:
        from decube.agent.simulation.cluster import run_simulated_nodes
        from decube.agent.simulation.nodes import SimulatedNodeTemplate, node_name
        from decube.cli.terminal.output import log_to_stderr
        from decube.client.kubernetes.kubeconfig import load_client_config

        template, count = SimulatedNodeTemplate(), self.options.nodes

        def simulate() -> None:
            log_to_stderr()
            run_simulated_nodes(
                load_client_config(self.kubeconfig), template, count, lambda _: None
            )

        self._start_child("simulation", simulate, grace_s=0.0)
        self._wait_for_nodes([node_name(template, index) for index in range(count)], earlier)

    def _wait_for_nodes(self, names: list[str], earlier: dict[str, Node]) -> None:
        """Wait until nodes have reported in this run, and pods can be scheduled to them."""

        def are_ready() -> bool:
            nodes = {node["metadata"]["name"]: node for node in self._list_nodes()}
            return all(
                name in nodes and nodes[name] != earlier.get(name) and _accepts_pods(nodes[name])
                for name in names
            )

        self.wait_until(are_ready, "the node")
        self.node_names = names

    def _delete_unused_nodes(self) -> None:
        """Delete the nodes of earlier starts with other options, so that their pods move."""
        from decube.kube.nodes import is_simulated

        used = set(self.node_names)
        for node in self._list_nodes() if self.options.data_dir or self.obstacle else ():
            name = node["metadata"]["name"]
            if name not in used and (name == NODE_NAME or is_simulated(node)):
                self.owner.call("DELETE", f"{_NODES}/{name}")

    def _list_nodes(self) -> list[Node]:
        nodes: list[Node] = self.owner.call("GET", _NODES)["items"]
        return nodes


def _accepts_pods(node: Node) -> bool:
    from decube.kube.nodes import is_node_ready

    taints = {taint["key"].rpartition("/")[2] for taint in node.get("spec", {}).get("taints", ())}
    return is_node_ready(node) and not taints & _STARTUP_TAINTS
