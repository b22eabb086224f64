"""Decides which containerd of a machine is DeCube's, and where that keeps its files.

A containerd that DeCube starts has `OWN_PATHS`, so it runs beside Docker's and sees none of
Podman's networks. A node never moves: its containers and images are where it has begun, which for
nodes of earlier releases is at `MACHINE_PATHS`. The decision goes by the state of the machine, so
that the agent, the executor and all commands agree without an option.
"""

from __future__ import annotations

import json
import socket
import tomllib
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from decube.cri.types import CNI_CONFIG_DIRECTORY, CONTAINERD_SOCKET
from decube.kit.net.unix_sockets import peer_credentials

_ROOT: Final = Path("/")
_INSTALLATION_RECORD: Final = "etc/decube/installation.json"
_INSTALLED_CONFIG: Final = "etc/decube/containerd.toml"
_MACHINE_CONFIG: Final = "etc/containerd/config.toml"
_SERVICE_FILES: Final = (
    "etc/init.d/containerd",
    *(
        f"{prefix}/systemd/system/containerd.service"
        for prefix in ("etc", "usr/local/lib", "usr/lib", "lib")
    ),
)
_CRI_PLUGIN: Final = "io.containerd.grpc.v1.cri"
_RUNTIME_PLUGIN_2X: Final = "io.containerd.cri.v1.runtime"


class ContainerdPaths(NamedTuple):
    """A containerd's socket, its persistent and volatile data, and its CNI configuration."""

    socket: Path
    root: Path
    state: Path
    cni: Path

    def has_run_pods(self, root: Path = _ROOT) -> bool:
        """Return whether this containerd has ever had a sandbox. Docker's containers have none."""
        return (_below(root, self.root) / _CRI_PLUGIN / "sandboxes").exists()

    def with_cni_option(self, directory: Path | None) -> ContainerdPaths:
        """Apply `--cni-dir`. Scripts name its former default, which only the machine's reads."""
        if directory is None or directory == CNI_CONFIG_DIRECTORY:
            return self
        return self._replace(cni=directory)


MACHINE_PATHS: Final = ContainerdPaths(
    CONTAINERD_SOCKET, Path("/var/lib/containerd"), CONTAINERD_SOCKET.parent, CNI_CONFIG_DIRECTORY
)
"""containerd's defaults, which the packages of Docker and of distributions use."""
OWN_PATHS: Final = ContainerdPaths(
    Path("/run/decube-containerd/containerd.sock"),
    Path("/var/lib/decube-containerd"),
    Path("/run/decube-containerd"),
    Path("/var/lib/decube-containerd/cni"),
)


def locate_containerd(socket_path: Path | None = None, root: Path = _ROOT) -> ContainerdPaths:
    """Return the paths of the containerd with a socket, by default of the one for pods.

    Tests put the machine's files below another `root`.
    """
    located = _locate_installed(root) or _locate_without_installation(root)
    if socket_path is None or socket_path == located.socket:
        return located
    if socket_path == OWN_PATHS.socket:
        return OWN_PATHS
    return MACHINE_PATHS._replace(socket=socket_path)


def read_installed_paths(config_file: Path) -> ContainerdPaths:
    """Return the paths in the configuration of an installation; `OWN_PATHS` if it has none yet."""
    try:
        config = tomllib.loads(config_file.read_text())
    except FileNotFoundError:
        return OWN_PATHS
    except OSError, ValueError:  # containerd reports that, and the node must not move meanwhile.
        return OWN_PATHS if OWN_PATHS.root.exists() else MACHINE_PATHS
    plugins = config.get("plugins", {})
    cni = plugins.get(_RUNTIME_PLUGIN_2X, plugins.get(_CRI_PLUGIN, {})).get("cni", {})
    return ContainerdPaths(
        Path(config.get("grpc", {}).get("address") or MACHINE_PATHS.socket),
        Path(config.get("root") or MACHINE_PATHS.root),
        Path(config.get("state") or MACHINE_PATHS.state),
        Path(cni.get("conf_dir") or MACHINE_PATHS.cni),
    )


def read_running_config(socket_path: Path, root: Path = _ROOT) -> dict[str, Any]:
    """Return the file of the containerd on a socket, or else the machine's; {} if unreadable."""
    file = root / _MACHINE_CONFIG
    with suppress(OSError, ValueError, IndexError):
        command = Path(f"/proc/{listener_pid(socket_path)}/cmdline").read_text()
        words = command.replace("--config=", "--config\0").split("\0")
        named = [words[index + 1] for index, word in enumerate(words) if word in ("-c", "--config")]
        file = Path(named[-1])
    try:
        return tomllib.loads(file.read_text())
    except OSError, ValueError:
        return {}


def machine_has_containerd(root: Path = _ROOT) -> bool:
    """Return whether a containerd runs at `MACHINE_PATHS`, or an init system will start one."""
    if listener_pid(_below(root, MACHINE_PATHS.socket)) is not None:
        return True
    has_systemd = (root / "run/systemd/system").exists()
    names = (name for name in _SERVICE_FILES if has_systemd or "init.d" in name)
    return any((root / name).exists() for name in names)


def machine_serves_cri(root: Path = _ROOT) -> bool:
    """Return whether the machine's containerd can run pods. Docker's package turns that off."""
    config = read_running_config(_below(root, MACHINE_PATHS.socket), root)
    return {"cri", _CRI_PLUGIN}.isdisjoint(config.get("disabled_plugins", ()))


def listener_pid(socket_path: Path) -> int | None:
    """Return the pid of the process that listens on a Unix socket, None if there is none."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        try:
            connection.connect(str(socket_path))
        except OSError:
            return None
        return peer_credentials(connection).pid


def _locate_installed(root: Path) -> ContainerdPaths | None:
    """Return what `decube install` or `decube join` has chosen, None if this is no such node."""
    with suppress(OSError, ValueError, LookupError, TypeError):
        record = json.loads((root / _INSTALLATION_RECORD).read_bytes())
        if "node" in record["roles"]:
            is_own = bool(record.get("containerd"))
            return read_installed_paths(root / _INSTALLED_CONFIG) if is_own else MACHINE_PATHS
    return None


def _locate_without_installation(root: Path) -> ContainerdPaths:
    if listener_pid(_below(root, OWN_PATHS.socket)) is not None or OWN_PATHS.has_run_pods(root):
        return OWN_PATHS
    if machine_has_containerd(root):
        return MACHINE_PATHS if machine_serves_cri(root) else OWN_PATHS
    return MACHINE_PATHS if MACHINE_PATHS.has_run_pods(root) else OWN_PATHS


def _below(root: Path, path: Path) -> Path:
    return root / path.relative_to(_ROOT)
