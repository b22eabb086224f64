"""Agents that run pods on private container runtimes."""

from __future__ import annotations

import os
import re
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from tests.support.nodes.containerd import IMAGE, Containerd, private_containerd
from tests.support.nodes.object_client import ObjectClient
from tests.support.orchestrator.server import Orchestrator
from tools.servers import DECUBE

from decube.agent.disk_images.store import IMAGES_DIRECTORY
from decube.kube.conditions import is_condition_true
from decube.kube.kinds import EVENTS, NODES, PODS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from tests.support.network.switch import MachineNetwork


class Agent:
    """`decube agent` in the network of its containerd."""

    def __init__(self, server: Cluster, containerd: Containerd, name: str, address: str) -> None:
        self.containerd = containerd
        self.program = DECUBE
        self.directory = server.directory / name
        self.static_pods = self.directory / "static"
        self.registries = self.directory / "registries.yaml"
        self.images = self.directory / "images"
        self._server = server
        self._options = {
            "--server": server.kubernetes_address,
            "--name": name,
            "--ip": address,
            "--containerd": containerd.socket,
            "--data-dir": self.directory / "data",
            "--log-dir": self.directory / "logs",
            "--cni-dir": containerd.directory / "cni",
            "--kubelet-dir": containerd.directory / "kubelet",
            "--static-pods": self.static_pods,
            "--registries": self.registries,
            "--images-dir": self.images,
        }
        self._process: subprocess.Popen[str] | None = None
        self.machine: MachineNetwork | None = None
        """Its machine, if it has one."""
        self.static_pods.mkdir(parents=True)
        data = self.directory / "data"
        containerd.pod_directories.update(
            (data / "volume-subpaths", data / "pods", data / "storage" / IMAGES_DIRECTORY)
        )

    @property
    def kubeconfig(self) -> Path:
        """The access that the agent has itself."""
        return self.directory / "data" / "kubeconfig"

    @property
    def pid(self) -> int:
        """The running process."""
        assert self._process is not None
        return self._process.pid

    def set_option(self, name: str, value: str | None) -> None:
        """Set an option for the next start, or leave it out."""
        self._options.pop(name, None)
        if value is not None:
            self._options[name] = value

    def start(self) -> None:
        """Start it, and wait until its node is there."""
        self.begin()
        assert self._process is not None
        assert self._process.stdout is not None
        assert "ready for pods" in self._process.stdout.readline()

    def begin(self) -> None:
        """Start it. The first time, it joins."""
        options = dict(self._options)
        if not self.kubeconfig.exists():
            options["--token"] = self._server.node_token()
        arguments = (str(part) for pair in options.items() for part in pair)
        command = [self.program, "agent", *arguments]
        # A variable, because older releases lack the option. All agents share the host's cgroups.
        variables = os.environ | {"DECUBE_SYSTEM_RESERVED": "cpu=0,memory=0,pid=0"}
        with (self.directory / "log").open("ab") as log, self.containerd.network.entered():
            self._process = subprocess.Popen(
                command, stdout=subprocess.PIPE, stderr=log, text=True, env=variables
            )

    def stop(self) -> None:
        """Stop it, if it runs. Its containers continue."""
        assert self._process is not None
        if self._process.returncode == 0:
            return
        self._process.terminate()
        self._end()
        assert self._process.returncode == 0

    def reset(self, *, is_ok: bool = True) -> str:
        """Run `decube agent reset`, and return what it says."""
        names = ("--containerd", "--data-dir", "--log-dir", "--cni-dir")
        options = [str(part) for name in names for part in (name, self._options[name])]
        command = [DECUBE, "agent", "reset", "--yes", *options]
        with self.containerd.network.entered():
            done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert (done.returncode == 0) is is_ok, done.stderr
        return done.stdout + done.stderr

    def kill(self) -> None:
        """End it at once."""
        assert self._process is not None
        self._process.kill()
        self._end()

    def _end(self) -> None:
        assert self._process is not None
        assert self._process.stdout is not None
        self._process.stdout.close()
        self._process.wait(30)


@contextmanager
def cluster_of_one(
    directory: Path, kind: type[Containerd] = Containerd, **settings: str
) -> Iterator[Cluster]:
    """Run a server and its agent, which sets up the network of pods."""
    with (
        private_containerd(kind=kind) as containerd,
        containerd.network.entered(),
        Cluster(directory, **settings) as server,
    ):
        containerd.set_network(has_pods=False)
        server.ensure_started()
        agent = Agent(server, containerd, "one", "127.0.0.1")
        server.agents.append(agent)
        agent.start()
        try:
            yield server
        finally:
            agent.stop()


class Cluster(Orchestrator):
    """A server for agents, and what tests ask of it."""

    def __init__(self, directory: Path, host: str = "127.0.0.1", **settings: str) -> None:
        super().__init__(directory, host, **settings)
        self.objects = ObjectClient(self.kubeconfig)
        self.agents: list[Agent] = []
        self.network: MachineNetwork | None = None
        """Its machine, if it has one."""

    def restart(self) -> None:
        """Start it again on its machine."""
        assert self.network is not None
        with self.network.entered():
            self.ensure_started()

    def node_token(self) -> str:
        """Return a token for a new node."""
        command = ["nodes", "token", "create", "-o", "name", "--kubeconfig", self.kubeconfig]
        done = subprocess.run([DECUBE, *command], check=False, capture_output=True, text=True)
        assert not done.returncode, done.stderr
        return done.stdout.strip()

    def pod(self, name: str) -> dict[str, Any]:
        """Return a pod."""
        return self.objects.get(PODS, name)

    def logs(self, name: str) -> str:
        """Return the log of a pod's only container."""
        return self.objects.read(PODS.path("default", name, "log"))

    def wait_for_status(
        self, name: str, holds: Callable[[dict[str, Any]], object], what: str
    ) -> dict[str, Any]:
        """Wait for a status of a pod, and return it."""
        pod = self.objects.wait_for(PODS, name, lambda pod: holds(pod["status"]), what)
        return dict(pod["status"])

    def wait_for_phase(self, name: str, *phases: str) -> dict[str, Any]:
        """Wait until a pod has one of the phases, and return its status."""
        what = f"{name} is {' or '.join(phases)}"
        return self.wait_for_status(name, lambda status: status["phase"] in phases, what)

    def wait_for_ready_pods(self, *names: str) -> None:
        """Wait until pods are ready."""
        for name in names:
            self.wait_for_status(name, is_ready, f"{name} is ready")

    def wait_for_ready_node(self) -> None:
        """Wait until any node is ready."""
        self.objects.wait_for_all(
            NODES,
            lambda nodes: any(is_ready(node["status"]) for node in nodes.values()),
            "a node is ready",
        )

    def wait_for_event(self, name: str, pattern: str) -> None:
        """Wait for an event about an object, with a regular expression in `REASON: MESSAGE`."""
        self.objects.wait_for_all(
            EVENTS,
            lambda events: any(
                event["involvedObject"]["name"] == name
                and re.search(pattern, f"{event['reason']}: {event['message']}")
                for event in events.values()
            ),
            f"{name} has an event with {pattern}",
        )

    def delete_pods(self, *names: str) -> None:
        """Delete pods, and wait until they are gone."""
        self.objects.delete(PODS, *names)

    def run_pod(self, name: str, *command: str, **spec: object) -> None:
        """Create a pod with a container. Its name is also its label `app`."""
        container = {"name": "main", "image": IMAGE, **({"command": command} if command else {})}
        item = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name, "labels": {"app": name}},
            "spec": {
                "containers": [container],
                "automountServiceAccountToken": False,
                "terminationGracePeriodSeconds": 1,
                **spec,
            },
        }
        self.objects.apply(item)


def is_ready(status: dict[str, Any]) -> bool:
    """Return whether the status of a pod or a node has the condition `Ready`."""
    return is_condition_true(status.get("conditions"), "Ready")
