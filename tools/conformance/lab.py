"""A cluster that no packet can leave: a control machine, and nodes with real containers.

    control  172.30.0.10  the switch, DeCube's server, a registry, a DNS server, and all clients
    node-N   172.30.0.N   the containerd, runc and CNI plugins of a release, and DeCube's agent

No machine has a link to the host, so labs with different names run side by side with the same
addresses. DeCube is the one of this source tree.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tests.support.no_metadata import NO_METADATA

from decube.cri.containerd_config import (
    PAUSE_IMAGE,
    ContainerdVersion,
    can_lower_oom_score,
    render_config,
)
from decube.cri.pause_image import import_pause_image
from tools.conformance.images import ADDED_IMAGES, ensure_e2e_images
from tools.conformance.machines import LabError, Machine, wait_until
from tools.conformance.services import REGISTRY_PORT
from tools.dist.architectures import host_architecture
from tools.dist.go_programs import PROJECTS, ensure_programs
from tools.dist.layers import run
from tools.kubernetes_cluster import PROGRAMS
from tools.servers import DECUBE, ROOT

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

NODE_NAMES: Final = ("node-1", "node-2")
# Not in 10.96.0.0/12, where pods would take the addresses for those of Services.
_NETWORK: Final = "172.30.0"
_CONTROL_ADDRESS: Final = f"{_NETWORK}.10"
_API_ADDRESS: Final = f"{_CONTROL_ADDRESS}:6443"
_SECOND_RUNTIME_HANDLER: Final = """\
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.test-handler]
  runtime_type = "io.containerd.runc.v2"
"""
"""The specs of RuntimeClasses expect it."""
_CONTAINERD_SOCKET: Final = "/run/containerd/containerd.sock"
_CONTAINERD_VERSION_MIN: Final = ContainerdVersion(2, 1)
SERVER_SETTINGS: Final = {"orchestrator.address": _API_ADDRESS}
"""Whatever differs from the defaults. The manual names these beside the result."""


class Lab:
    """The lab with a name, whether it runs or not. `logs` outlives it.

    Without `has_e2e_images`, it has only the added images, and needs no build of the specs.
    """

    def __init__(
        self, name: str, nodes: Sequence[str] = NODE_NAMES, *, has_e2e_images: bool = True
    ) -> None:
        if not re.fullmatch(r"[a-z0-9][a-z0-9-]{0,39}", name):
            raise LabError(f"{name!r} is no name for a lab: use up to 40 letters, digits and -")
        if os.geteuid():
            raise LabError("a lab needs root, for its namespaces and cgroups")
        self.name = name
        self._has_e2e_images = has_e2e_images
        self.logs = (ROOT / "target" / "conformance" / "logs" / name).resolve()
        self._directory = Path(tempfile.gettempdir(), f"decube-lab-{name}")
        self._data = self._directory / "control" / "data"
        self.kubeconfig = self._data / "kubernetes" / "kubeconfig"
        self._runtime = {
            project.name: ensure_programs(project, host_architecture()).resolve()
            for project in PROJECTS
            if project.name in ("containerd", "runc", "cni")
        }
        containerd, runc = self._runtime["containerd"], self._runtime["runc"]
        programs = (containerd / "lib/bin", containerd / "libexec", runc / "libexec")
        path = ":".join([*map(str, (*programs, DECUBE.parent, PROGRAMS)), os.environ["PATH"]])
        environment = {"PATH": path, "HOME": "/var/lib/home", **NO_METADATA}
        clients = environment | {"KUBECONFIG": str(self.kubeconfig)}
        self.control = Machine(self._directory / "control", clients)
        self.nodes = {name: Machine(self._directory / name, environment) for name in nodes}

    @property
    def is_kept(self) -> bool:
        """Whether the lab runs, and does so until somebody stops it."""
        return self.control.pid is not None and (self._directory / "kept").exists()

    def start(self, *, is_kept: bool) -> None:
        """Start an empty cluster. Unless `is_kept`, its processes end with this thread."""
        if self.control.pid is not None:
            raise LabError(f"the lab {self.name} runs: stop it with `down`, or use another --name")
        images = [ensure_e2e_images()] if self._has_e2e_images else []
        self.stop()  # A process that was killed has left files and cgroups.
        shutil.rmtree(self.logs, ignore_errors=True)
        self.logs.mkdir(parents=True)
        self._directory.mkdir(mode=0o700)
        try:
            self._start_control(images, is_kept=is_kept)
            for number, node in enumerate(self.nodes.values(), 1):
                node.boot("node", _CONTROL_ADDRESS, is_kept=is_kept)
                self._connect(node, f"{_NETWORK}.{number}")
                self._start_containerd(node)
            self._join_nodes()
        except BaseException:
            self.stop()
            raise
        if is_kept:
            (self._directory / "kept").touch()

    def stop(self) -> None:
        """Remove everything but the logs."""
        for machine in (*self.nodes.values(), self.control):
            machine.stop()
        shutil.rmtree(self._directory, ignore_errors=True)

    @contextmanager
    def started(self) -> Iterator[None]:
        """Run the lab for the duration of a block."""
        self.start(is_kept=False)
        try:
            yield
        finally:
            self.stop()

    def start_server(self) -> None:
        """Start DeCube's server, with the data that it has."""
        server = ("decube", "up", "--orchestrator", f"--data-dir={self._data}")
        settings = (f"--set={name}={value}" for name, value in SERVER_SETTINGS.items())
        self.control.start(self.logs / "server.log", *server, *settings)

    def _start_control(self, images: Sequence[Path], *, is_kept: bool) -> None:
        control = self.control
        control.boot("control", _CONTROL_ADDRESS, is_kept=is_kept)
        # Without an address of its own, a bridge changes it whenever it gets a port.
        _ip(control, "link add switch address 02:00:00:00:00:10 up type bridge")
        _ip(control, f"address add {_CONTROL_ADDRESS}/24 dev switch")
        services = (sys.executable, "-m", "tools.conformance.services", _CONTROL_ADDRESS)
        control.start(self.logs / "services.log", *services, *images, ADDED_IMAGES, directory=ROOT)
        self.start_server()

    def _connect(self, node: Machine, address: str) -> None:
        # `ip` finds the node's namespace by a process, which only the host sees.
        host_side = f"link add {node.name} netns {self.control.pid} type veth peer name eth0"
        run("ip", *host_side.split(), "netns", str(node.pid))
        _ip(self.control, f"link set {node.name} master switch up")
        _ip(node, f"address add {address}/24 dev eth0")
        _ip(node, "link set eth0 up")
        _ip(node, f"route add default via {_CONTROL_ADDRESS}")

    def _start_containerd(self, node: Machine) -> None:
        config = node.path("/etc/containerd/config.toml")
        config.parent.mkdir()
        plugins = [self._runtime["cni"] / "libexec" / "cni"]
        is_restricted = not can_lower_oom_score()
        config.write_text(
            render_config(
                _CONTAINERD_VERSION_MIN, plugins, is_restricted=is_restricted, has_overlay=True
            )
            + _SECOND_RUNTIME_HANDLER
        )
        node.start(self.logs / f"{node.name}-containerd.log", "containerd")
        socket = node.path(_CONTAINERD_SOCKET)
        wait_until(socket.exists, f"containerd starts: see {self.logs}")
        wait_until(
            lambda: asyncio.run(import_pause_image(socket, PAUSE_IMAGE)),
            f"containerd imports the sandbox image: see {self.logs}",
        )

    def _join_nodes(self) -> None:
        control, hint = self.control, f"see {self.logs}"
        wait_until(self.kubeconfig.exists, f"the server starts: {hint}")
        ready = ("kubectl", "get", "namespace", "default")
        wait_until(lambda: control.succeeds(*ready), f"the server is ready: {hint}")
        mirrors = {"mirrors": {"*": {"endpoint": [f"http://{_CONTROL_ADDRESS}:{REGISTRY_PORT}"]}}}
        for node in self.nodes.values():
            registries = node.path("/etc/decube/registries.yaml")
            registries.parent.mkdir()
            registries.write_text(json.dumps(mirrors))
            created = control.run("decube", "nodes", "token", "create", "--output=json")
            agent = ("decube", "agent", f"--server={_API_ADDRESS}")
            token = f"--token={json.loads(created)['token']}"
            node.start(self.logs / f"{node.name}-agent.log", *agent, token)
        for state in ("create", "condition=Ready"):
            for name in self.nodes:
                control.run("kubectl", "wait", f"--for={state}", "--timeout=5m", f"node/{name}")


def _ip(machine: Machine, command: str) -> None:
    machine.run("ip", *command.split())
