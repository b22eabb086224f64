"""A private containerd: its files, socket and network are its own, and no packet leaves it."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import subprocess
import tempfile
from contextlib import contextmanager, suppress
from http.server import ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING, Any, Final, Protocol

from tests.support.network.loopback_only import LoopbackOnly
from tests.support.nodes.images import Image, Registry
from tests.support.tools import require
from tests.support.waiting import WAIT_S_MAX, wait_until
from tools.dist.architectures import host_architecture
from tools.dist.go_programs import PROJECTS, ensure_programs
from tools.signals import restore_signals

from decube.agent.mounts import unmount_all_below
from decube.agent.node_services.handover import stop_standby_dns_and_api_proxy
from decube.cri.cgroups import PodCgroup, is_cgroup_v2
from decube.cri.client import ContainerRuntime
from decube.cri.containerd_config import ENVIRONMENT
from decube.kit.errors import DecubeError, Internal

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractContextManager

IMAGE: Final = "localhost/busybox:1"
"""An image that the containerd has from the start."""
_PLUGINS: Final = Path("/usr/lib/cni")
_SETTINGS: Final = """
version = 2
root = "{directory}/root"
state = "{directory}/state"
[grpc]
  address = "{directory}/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{image}"
  restrict_oom_score_adj = true
  netns_mounts_under_state_dir = true
  stream_server_port = "0"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{plugins}"
    conf_dir = "{directory}/cni"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "{directory}/certs.d"
"""
_NETWORK: Final = {
    "cniVersion": "0.4.0",
    "name": "pods",
    "plugins": [
        {
            "type": "bridge",
            "bridge": "pods0",
            "isGateway": True,
            "ipam": {
                "type": "host-local",
                "ranges": [[{"subnet": "10.244.1.0/24"}]],
                "routes": [{"dst": "0.0.0.0/0"}],
            },
        }
    ],
}


class Network(Protocol):
    """The network of a machine."""

    def entered(self) -> AbstractContextManager[None]:
        """Move this thread to the network."""
        ...

    def close(self) -> None:
        """Let the network end with its last process."""
        ...


class Containerd:
    """The process. `registry` is the address of a registry in its `network`."""

    program_directories: tuple[Path, ...] = ()
    """Where containerd, its shim and runc are found before those on `PATH`."""
    more_settings = ""

    def __init__(self, directory: Path, network: Network) -> None:
        self.directory = directory
        self.socket = directory / "containerd.sock"
        self.registry = ""
        self.network = network
        self.pod_directories: set[Path] = set()
        """Where its agents mount the volumes of pods."""
        self._process: subprocess.Popen[bytes] | None = None
        settings = _SETTINGS.format(directory=directory, image=IMAGE, plugins=_PLUGINS)
        (directory / "config.toml").write_text(settings + self.more_settings)
        self.set_network(has_pods=True)

    def set_network(self, *, has_pods: bool) -> None:
        """Set whether pods can have networks of their own, before a start."""
        file = self.directory / "cni" / "pods.conflist"
        file.parent.mkdir(exist_ok=True)
        if has_pods:
            ipam = _NETWORK["plugins"][0]["ipam"] | {"dataDir": str(self.directory / "addresses")}
            plugin = _NETWORK["plugins"][0] | {"ipam": ipam}
            file.write_text(json.dumps(_NETWORK | {"plugins": [plugin]}))
        else:
            file.unlink()

    def start(self) -> None:
        """Start the process, and wait until it responds."""
        path = os.pathsep.join([*map(str, self.program_directories), os.environ["PATH"]])
        with self.network.entered(), (self.directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                ["containerd", "--config", str(self.directory / "config.toml")],
                env={**ENVIRONMENT, **os.environ, "PATH": path},
                stdout=log,
                stderr=log,
                preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
            )
        wait_until(lambda: not self.control("version").returncode, "containerd responds")

    def stop(self) -> None:
        """End the process. Its containers continue."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait(WAIT_S_MAX)

    def control(self, *command: str, data: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Run containerd's own client."""
        own = ["ctr", "--address", str(self.socket), "--namespace", "k8s.io"]
        return subprocess.run([*own, *command], input=data, capture_output=True, check=False)

    def add(self, image: Image, name: str) -> None:
        """Add an image."""
        done = self.control("images", "import", "-", data=image.archive(name))
        assert not done.returncode, done.stderr

    def pods(self) -> list[str]:
        """Return the ids of all pods."""

        async def pods() -> list[str]:
            runtime = ContainerRuntime(self.socket)
            try:
                return [pod.id for pod in await runtime.list_sandboxes({})]
            finally:
                await runtime.close()

        return asyncio.run(pods())

    def remove_pods(self) -> None:
        """Remove all pods, also those whose containers a stopped agent was just starting."""

        async def remove() -> bool:
            runtime = ContainerRuntime(self.socket)
            try:
                for pod in await runtime.list_sandboxes({}):
                    await runtime.remove_sandbox(pod.id)
                    PodCgroup(pod.uid).remove()
            except Internal as error:
                if "starting state" not in error.message:
                    raise
                return False
            finally:
                await runtime.close()
            return True

        wait_until(lambda: asyncio.run(remove()), "the pods are removed")

    def kill_shims(self) -> None:
        """Kill its shims. containerd forgets that of a sandbox whose start was cancelled."""
        option = b"\0-address\0" + bytes(self.socket) + b"\0"
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # It has ended.
                if option in (process / "cmdline").read_bytes():
                    os.kill(int(process.name), signal.SIGKILL)


def pod_cgroups(pod: dict[str, Any], controller: str) -> list[Path]:
    """Return the cgroups of a pod with the cgroupfs driver. `controller` is a pattern."""
    hierarchy = "" if is_cgroup_v2() else f"{controller}/"
    return list(Path("/sys/fs/cgroup").glob(f"{hierarchy}decube/pod{pod['metadata']['uid']}"))


def memory_limits_mib(pod: dict[str, Any]) -> tuple[int, ...]:
    """Return the memory limits of a pod's cgroup and of its containers' cgroups."""
    (parent,) = pod_cgroups(pod, "memory")
    ids = [item["containerID"].rpartition("/")[2] for item in pod["status"]["containerStatuses"]]
    name = "memory.max" if is_cgroup_v2() else "memory.limit_in_bytes"
    return tuple(int((parent / child / name).read_text()) >> 20 for child in ("", *ids))


def release_program_directories() -> tuple[Path, ...]:
    """Return the directories with a release's containerd and runc, built on first use."""
    require("go")
    containerd, runc = (
        ensure_programs(project, host_architecture()).resolve()
        for project in PROJECTS
        if project.name in ("containerd", "runc")
    )
    return containerd / "lib/bin", containerd / "libexec", runc / "libexec"


@contextmanager
def private_containerd(
    machine: Network | None = None, kind: type[Containerd] = Containerd
) -> Iterator[Containerd]:
    """Run one with a registry on a machine, or on a new one without a way out; or skip the test."""
    for tool in ("root", "containerd", "runc", "CNI plugins", "busybox"):
        require(tool)
    image, network = Image(), machine or LoopbackOnly()
    # The address of a Unix socket is short.
    directory = Path(tempfile.mkdtemp(prefix="decube-"))
    directory.chmod(0o711)  # Root in a user namespace must reach its root filesystem.
    containerd = kind(directory, network)
    with network.entered():
        handler = type("Handler", (Registry,), {"image": image})
        registry = ThreadingHTTPServer(("127.0.0.1", 0), handler)
    containerd.registry = f"127.0.0.1:{registry.server_port}"
    thread = Thread(target=registry.serve_forever, args=(0.01,))
    thread.start()
    try:
        containerd.start()
        containerd.add(image, IMAGE)
        yield containerd
    finally:
        with suppress(DecubeError):  # A failed test can have stopped it.
            containerd.remove_pods()
        containerd.stop()
        containerd.kill_shims()
        with network.entered():
            stop_standby_dns_and_api_proxy()
        for parent in (*containerd.pod_directories, directory / "state"):
            unmount_all_below(parent)
        # An agent shares it with containers.
        mounted = ["umount", "--recursive", "--lazy", str(directory / "kubelet")]
        subprocess.run(mounted, check=False, capture_output=True)
        registry.shutdown()
        thread.join()
        registry.server_close()
        if machine is None:
            network.close()
        shutil.rmtree(directory, ignore_errors=True)
