"""Runs the real node of `decube dev`, so that nothing of it remains.

    node process       locks the machine's pod network, and removes it at the end
      init             process 1 of new PID and mount namespaces
        agent
          containerd   with the directories of this node mounted over its usual ones

The machine's own containerd and images are not used. However init ends, Linux kills all containers
and drops their mounts with it. Only the network, empty cgroups and mount points are outside. The
node process removes them, or after a `kill -9` of it the next `decube dev` does.
"""

import asyncio
import os
import shutil
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from decube.agent.reset import NodeResetPaths, remove_node_network, remove_pods
from decube.cli.dev.directory import try_lock_directory
from decube.cli.dev.processes import Child, Interrupted, Signals, block_signals
from decube.cli.dev.real_node import NODE_NAME, NODE_SOCKET, RUNTIME_DIRECTORY, find_other_node
from decube.cli.terminal.output import log_to_stderr
from decube.cri.cgroups import remove_container_cgroups
from decube.cri.managed_containerd import ManagedContainerd
from decube.cri.pods_cgroup import remove_pods_limits
from decube.cri.types import CNI_CONFIG_DIRECTORY, CONTAINERD_SOCKET
from decube.kit.errors import Conflict, DecubeError, Unavailable, system_reason
from decube.kit.process.interpreter import python_command
from decube.kit.process.libc import LIBC, check_libc_result

STOP_S_MAX: Final = 30.0
"""The time for init to remove the pods in order, which also releases their host ports."""
_CLONE_NEWNS, _CLONE_NEWPID = 0x20000, 0x20000000
_MS_BIND, _MS_REC, _MS_SLAVE, _MS_SHARED = 1 << 12, 1 << 14, 1 << 19, 1 << 20
_REGISTRIES: Final = Path("/etc/containerd/certs.d")
_TASKS: Final = NODE_SOCKET.parent / "io.containerd.runtime.v2.task" / "k8s.io"
_CREATED_MOUNT_POINTS: Final = RUNTIME_DIRECTORY / "mount-points"
_NODE_LINK: Final = RUNTIME_DIRECTORY / "node"


class NodeDirectory(NamedTuple):
    """The files of the node."""

    path: Path

    @property
    def agent(self) -> NodeResetPaths:
        """The paths that the agent uses. The socket is that inside the mount namespace."""
        return NodeResetPaths(
            CONTAINERD_SOCKET, self.path / "agent", self.path / "pod-logs", self.path / "cni"
        )

    @property
    def mounts(self) -> dict[Path, Path]:
        """The private directory for each one that containerd and the agent would share."""
        return {
            CONTAINERD_SOCKET.parent: NODE_SOCKET.parent,
            Path("/run/netns"): RUNTIME_DIRECTORY / "netns",
            Path("/run/nri"): RUNTIME_DIRECTORY / "nri",
            Path("/var/lib/containerd"): self.path / "containerd",
            Path("/var/lib/cni"): self.path / "cni-cache",
            Path("/var/lib/kubelet"): self.path / "kubelet",
            Path("/opt/containerd"): self.path / "containerd-plugins",
            CNI_CONFIG_DIRECTORY: self.agent.cni,
            _REGISTRIES: self.path / "registries",
        }


def run_node(directory: NodeDirectory, kubeconfig: Path, log: Path) -> None:
    """Be the node process until SIGTERM, or until the agent ends. Raises `DecubeError`."""
    log_to_stderr()
    RUNTIME_DIRECTORY.mkdir(0o700, exist_ok=True)
    if try_lock_directory(RUNTIME_DIRECTORY) is None:  # It stays open until the process ends.
        raise Conflict("another `decube dev` has this machine as its node")
    with block_signals() as signals, ExitStack() as cleanup, suppress(Interrupted):
        cleanup.callback(_remove_leftovers)
        try:
            _prepare_mounts(directory)
            init = _start_init(partial(_run_init, directory, kubeconfig, log, signals), log)
        except OSError as error:
            raise Unavailable(f"cannot isolate the node: {system_reason(error)}") from error
        cleanup.callback(init.stop, STOP_S_MAX)
        while init.exit_code is None:
            signals.pause()


def repair_killed_node() -> None:
    """Remove what a killed node process has left, unless it still runs. Raises `DecubeError`."""
    if try_lock_directory(RUNTIME_DIRECTORY) is not None:
        _remove_leftovers()


def _prepare_mounts(directory: NodeDirectory) -> None:
    """Create the private directories and their mount points, and record what must be removed."""
    directory.path.mkdir(0o700, exist_ok=True)
    _NODE_LINK.unlink(missing_ok=True)
    _NODE_LINK.symlink_to(directory.path)
    mounts = directory.mounts
    missing = {path for point in mounts for path in (point, *point.parents) if not path.exists()}
    with _CREATED_MOUNT_POINTS.open("a") as record:
        record.writelines(f"{path}\n" for path in missing)
    for point, private in mounts.items():
        point.mkdir(parents=True, exist_ok=True)
        private.mkdir(exist_ok=True)
    # The machine's mirrors apply, but the agent changes only a copy of their files.
    shutil.copytree(
        _REGISTRIES, mounts[_REGISTRIES], ignore_dangling_symlinks=True, dirs_exist_ok=True
    )


def _start_init(work: Callable[[], None], log: Path) -> Child:
    """Start init in a new PID namespace. Later children are in the usual one again."""
    with Path("/proc/self/ns/pid").open("rb") as own_namespace:
        check_libc_result(LIBC.unshare(_CLONE_NEWPID))
        try:
            return Child("init", work, log, is_init=True)
        finally:
            check_libc_result(LIBC.setns(own_namespace.fileno(), _CLONE_NEWPID))


def _run_init(directory: NodeDirectory, kubeconfig: Path, log: Path, signals: Signals) -> None:
    """Run containerd and the agent until SIGTERM or the end of the agent, then remove the pods."""
    try:
        _mount_private_directories(directory)
    except OSError as error:
        raise Unavailable(f"cannot mount the node's files: {system_reason(error)}") from error
    agent = Child("agent", partial(_start_containerd_and_become_agent, directory, kubeconfig), log)
    with suppress(Interrupted):
        while True:
            ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            if ended is None:
                signals.pause()
            elif ended.si_pid == agent.pid:
                break
            else:
                os.waitpid(ended.si_pid, 0)  # An orphan.
    agent.stop(grace_s=0.0)
    with suppress(DecubeError):  # Without containerd, the pods still end with this process.
        asyncio.run(remove_pods(directory.agent))


def _mount_private_directories(directory: NodeDirectory) -> None:
    check_libc_result(LIBC.unshare(_CLONE_NEWNS))
    _mount(None, "/", _MS_REC | _MS_SLAVE)  # From here on, no mount reaches the machine.
    check_libc_result(LIBC.mount(b"proc", b"/proc", b"proc", 0, None))
    for point, private in directory.mounts.items():
        _mount(private, point, _MS_BIND)
    # The agent rejects a machine on which it sees this directory locked.
    check_libc_result(LIBC.mount(b"tmpfs", bytes(RUNTIME_DIRECTORY), b"tmpfs", 0, None))
    _mount(None, "/", _MS_REC | _MS_SHARED)  # Volumes with `mountPropagation` need it.


def _mount(source: Path | None, target: Path | str, flags: int) -> None:
    check_libc_result(LIBC.mount(source and bytes(source), os.fsencode(target), None, flags, None))


def _start_containerd_and_become_agent(directory: NodeDirectory, kubeconfig: Path) -> None:
    asyncio.run(ManagedContainerd(directory.agent.containerd).start())
    options = {
        "name": NODE_NAME,
        "kubeconfig": kubeconfig,
        "containerd": directory.agent.containerd,
        "cni-dir": CNI_CONFIG_DIRECTORY,
        "data-dir": directory.agent.data,
        "log-dir": directory.agent.logs,
        "static-pods": directory.path / "static-pods",
        "shutdown-grace-period": "0",  # Any other changes the settings of the machine's logind.
    }
    command = python_command("-m", "decube", "agent")
    command += [f"--{name}={value}" for name, value in options.items()]
    # The kubelet's port stays free: its use is the sign of another node.
    os.environ["MUBELET_HEALTH_LISTEN"] = "127.0.0.1:0"
    os.execv(command[0], command)  # noqa: S606 - this program


def _remove_leftovers() -> None:
    """Remove everything outside of the namespaces, which have ended. Raises `Unavailable`."""
    for task in _TASKS.glob("*"):
        remove_container_cgroups(task.name)
    # After a `kill -9`, an agent may have taken over the network and the directories.
    if not find_other_node():
        asyncio.run(remove_pods_limits())
        asyncio.run(remove_node_network(NodeDirectory(_NODE_LINK).agent))
        with suppress(FileNotFoundError):
            for name in sorted(_CREATED_MOUNT_POINTS.read_text().splitlines(), reverse=True):
                with suppress(OSError):
                    Path(name).rmdir()
    shutil.rmtree(RUNTIME_DIRECTORY, ignore_errors=True)
