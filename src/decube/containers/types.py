"""What a container runtime is asked to run, and what it answers."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

if TYPE_CHECKING:
    from collections.abc import Mapping

CONTAINERD_SOCKET: Final = Path("/run/containerd/containerd.sock")
"""Where containerd listens, unless its configuration says otherwise."""


@dataclass(frozen=True, kw_only=True)
class PortMapping:
    """A port of the machine that leads to one of a pod. Without an address, all have it."""

    container_port: int
    host_port: int
    protocol: str = "TCP"
    host_address: str = ""


@dataclass(frozen=True, kw_only=True)
class DnsConfig:
    """How containers resolve names: the content of `/etc/resolv.conf`."""

    servers: tuple[str, ...] = ()
    searches: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class SecurityOptions:
    """What the processes of a container may do.

    `user` and `group` are those of the image if they are None. `seccomp` is `default`, `unconfined`
    or the path of a profile. `app_armor` is the same with the name of a profile, or "" for what the
    runtime chooses. `user_name` stands for a `user` whose number only the image has.
    """

    is_privileged: bool = False
    may_gain_privileges: bool = False
    user: int | None = None
    group: int | None = None
    groups: tuple[int, ...] = ()
    added_capabilities: tuple[str, ...] = ()
    dropped_capabilities: tuple[str, ...] = ()
    has_read_only_root: bool = False
    sees_all_of_proc: bool = False
    seccomp: str = "default"
    app_armor: str = ""
    se_linux: Mapping[str, str] = field(default_factory=dict)
    user_name: str = ""


@dataclass(frozen=True, kw_only=True)
class Mount:
    """A file or directory of the machine in a container. `spreads` passes later mounts on.

    With `is_device` the container can use the device at `source`.
    """

    path: str
    source: str
    is_read_only: bool = False
    spreads: Literal["", "in", "both"] = ""
    is_device: bool = False


@dataclass(frozen=True, kw_only=True)
class SandboxConfig:
    """Containers that share a network, and the directory of their logs.

    The runtime accepts one pod for each namespace, name, `uid` and attempt. `uses_host_network`
    gives it the network of the machine instead of its own.
    """

    namespace: str
    name: str
    uid: str
    log_directory: Path
    attempt: int = 0
    hostname: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    names: DnsConfig | None = None
    ports: tuple[PortMapping, ...] = ()
    uses_host_network: bool = False
    uses_host_processes: bool = False
    uses_host_ipc: bool = False
    shares_processes: bool = False
    cgroup_parent: str = ""
    sysctls: Mapping[str, str] = field(default_factory=dict)
    security: SecurityOptions = field(default_factory=SecurityOptions)
    runtime_handler: str = ""


@dataclass(frozen=True, kw_only=True)
class ContainerConfig:
    """A container of a pod. `log_name` is the file in the pod's directory.

    `command` and `arguments` replace the image's own, if they are not empty. 0 means no limit.
    `observes` is the id of a running container whose processes this one sees.
    """

    name: str
    image: str
    log_name: str
    attempt: int = 0
    command: tuple[str, ...] = ()
    arguments: tuple[str, ...] = ()
    directory: str = ""
    environment: Mapping[str, str] = field(default_factory=dict)
    mounts: tuple[Mount, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    has_input: bool = False
    has_input_once: bool = False
    has_terminal: bool = False
    memory_bytes: int = 0
    cpus: float = 0.0
    cpu_shares: int = 0
    oom_score: int = 0
    security: SecurityOptions = field(default_factory=SecurityOptions)
    observes: str = ""


@dataclass(frozen=True)
class ContainerExit:
    """The end of a container. An exit by a signal has the code 128 + its number."""

    code: int
    is_out_of_memory: bool
    message: str


@dataclass(frozen=True, kw_only=True)
class Sandbox:
    """A pod as the runtime has it. Times are nanoseconds since 1970."""

    id: str
    namespace: str
    name: str
    uid: str
    attempt: int
    is_ready: bool
    created_ns: int
    labels: Mapping[str, str]


@dataclass(frozen=True, kw_only=True)
class ContainerInstance:
    """A container as the runtime has it. Times are nanoseconds since 1970, 0 for never."""

    id: str
    pod_id: str
    name: str
    attempt: int
    state: Literal["created", "running", "exited", "unknown"]
    annotations: Mapping[str, str]
    labels: Mapping[str, str] = field(default_factory=dict)
    created_ns: int = 0
    started_ns: int = 0
    finished_ns: int = 0
    exit_code: int = 0
    reason: str = ""
    message: str = ""
    image_id: str = ""


@dataclass(frozen=True, kw_only=True)
class Image:
    """An image on this machine. `user` is the one that its processes have, "" for root."""

    id: str
    names: tuple[str, ...]
    size_bytes: int
    user: str
    is_pinned: bool


@dataclass(frozen=True, kw_only=True)
class RegistryAuth:
    """The credentials for a registry."""

    username: str = ""
    password: str = ""
    auth: str = ""
    identity_token: str = ""
    registry_token: str = ""


@dataclass(frozen=True, kw_only=True)
class ContainerStats:
    """What a container uses. `cpu_ns` grows with its processor time."""

    id: str
    labels: Mapping[str, str]
    time_ns: int
    cpu_ns: int
    memory_bytes: int
    disk_bytes: int
