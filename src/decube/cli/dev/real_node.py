"""Decides whether this machine can be the node of `decube dev`, without disturbing another node.

A machine has one pod network, so it is the node of one cluster at most. `RUNTIME_DIRECTORY` exists
while that network is of `decube dev`, and is locked while its node runs. Both end with a reboot.
"""

import errno
import os
import shutil
import socket
from pathlib import Path
from typing import Final, NamedTuple

from decube.cli.dev.directory import try_lock_directory
from decube.installation.layout import UNITS, Layout
from decube.kit.banner import own_command

NODE_NAME: Final = "dev"
RUNTIME_DIRECTORY: Final = Path("/run/decube-dev")
NODE_SOCKET: Final = RUNTIME_DIRECTORY / "containerd" / "containerd.sock"
"""Where other processes reach the containerd of the node."""
_KUBELET_PORT: Final = 10250
_PROGRAMS: Final = ("containerd", "ctr", "runc", "ip", "nft")
_PACKAGES: Final = "containerd containernetworking-plugins iproute2 nftables conntrack"


class Obstacle(NamedTuple):
    """Why the node cannot run containers, and what the user can do about it."""

    reason: str
    remedy: str


def has_installation() -> bool:
    """Return whether DeCube is installed as a service, whether it runs or not."""
    layout = Layout()
    files = (layout.record, *(layout.units / unit for unit in UNITS.values()))
    return any(map(os.path.lexists, files))


def is_dev_node_running() -> bool:
    """Return whether a `decube dev` runs containers on this machine. Only root can know."""
    if os.geteuid() != 0 or not RUNTIME_DIRECTORY.exists():
        return False
    if (lock := try_lock_directory(RUNTIME_DIRECTORY)) is None:
        return True
    os.close(lock)
    return False


def find_obstacle() -> Obstacle | None:
    """Return the first reason why this machine cannot be the node, None if it can."""
    if os.geteuid() != 0:
        return Obstacle("containers need root", f"run `sudo {own_command()} dev`")
    if is_dev_node_running():
        return Obstacle("another `decube dev` has this machine as its node", "stop that one")
    if sign := find_other_node():
        return Obstacle(
            f"this machine is a node of another cluster ({sign})",
            "use that cluster, or another machine",
        )
    return _find_missing_requirement()


def find_other_node() -> str:
    """Return what shows that an agent or a kubelet has this machine, "" if nothing does."""
    from decube.agent.network.cni_config import BRIDGE, CNI_CONFIG_FILE
    from decube.cri.containerd_paths import MACHINE_PATHS, OWN_PATHS

    layout = Layout()
    networks = (paths.cni / CNI_CONFIG_FILE for paths in (OWN_PATHS, MACHINE_PATHS))
    # A stopped agent still has its pods.
    for file in (layout.units / UNITS["node"], *networks):
        if file.exists():
            return f"it has {file}"
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("", _KUBELET_PORT))
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                return f"port {_KUBELET_PORT} is in use"
    has_bridge = any(name == BRIDGE for _, name in socket.if_nameindex())
    return f"it has the bridge {BRIDGE}" if has_bridge and not RUNTIME_DIRECTORY.exists() else ""


def _find_missing_requirement() -> Obstacle | None:
    from decube.agent.preflight import find_cgroup_problem
    from decube.cri.managed_containerd import cni_plugin_directories

    missing = [program for program in _PROGRAMS if shutil.which(program) is None]
    if not any((directory / "bridge").exists() for directory in cni_plugin_directories()):
        missing.append("the CNI plugins")
    if missing:
        return Obstacle(f"this machine lacks {', '.join(missing)}", f"apt-get install {_PACKAGES}")
    if (problem := find_cgroup_problem(Path("/sys/fs/cgroup"))) is not None:
        return Obstacle(f"the cgroups are unusable ({problem.finding})", problem.remedy)
    return None
