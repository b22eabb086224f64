"""The requests and results of the CRI client, as dataclasses instead of protobuf messages."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

REGISTRIES_FILE: Final = Path("/etc/decube/registries.yaml")
CNI_CONFIG_DIRECTORY: Final = Path("/etc/cni/net.d")
CONTAINERD_SOCKET: Final = Path("/run/containerd/containerd.sock")
"""The socket of the machine's containerd. `containerd_paths.py` finds the one that DeCube uses."""


@dataclass(frozen=True, kw_only=True)
class PortMapping:
    """A `hostPort` of a sandbox. An empty `host_address` means all addresses of the host."""

    container_port: int
    host_port: int
    protocol: str = "TCP"
    host_address: str = ""


@dataclass(frozen=True, kw_only=True)
class DnsConfig:
    """The content of `/etc/resolv.conf` in a sandbox."""

    servers: tuple[str, ...] = ()
    searches: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class SecurityOptions:
    """The effective security context of a sandbox or container.

    If `user` or `group` is None, the image decides. `user_name` replaces `user` when only the image
    knows the uid. `seccomp` is `default`, `unconfined` or the path of a profile. `app_armor` is
    `default`, `unconfined`, the name of a profile, or "" to let the runtime choose. With
    `has_strict_supplemental_groups`, the user gets no groups from the image's `/etc/group`.
    """

    is_privileged: bool = False
    allows_privilege_escalation: bool = False
    user: int | None = None
    group: int | None = None
    supplemental_groups: tuple[int, ...] = ()
    has_strict_supplemental_groups: bool = False
    added_capabilities: tuple[str, ...] = ()
    dropped_capabilities: tuple[str, ...] = ()
    has_read_only_root: bool = False
    has_unmasked_proc: bool = False
    seccomp: str = "default"
    app_armor: str = ""
    se_linux: Mapping[str, str] = field(default_factory=dict)
    user_name: str = ""


@dataclass(frozen=True, kw_only=True)
class Mount:
    """A bind mount of the host path `source` at `path` in a container.

    `propagation` has the values of `mountPropagation`. With `is_device`, `source` is a device node,
    and `device_permissions`, of the letters r, w and m, may replace `is_read_only`.
    With `image`, the runtime mounts that image, or its directory `image_sub_path`, and
    `source` is empty. With `needs_relabel`, it gives the files the container's SELinux label.
    """

    path: str
    source: str
    is_read_only: bool = False
    propagation: str = "None"
    is_device: bool = False
    is_recursive_read_only: bool = False
    image: str = ""
    image_sub_path: str = ""
    needs_relabel: bool = False
    device_permissions: str = ""


class IdRange(NamedTuple):
    """The host's user and group IDs that a user namespace maps to its own, starting at 0."""

    first: int
    length: int


@dataclass(frozen=True, kw_only=True)
class Resources:
    """The settings of a cgroup. A limit of 0 means unlimited, except for huge pages.

    `huge_page_bytes` has limits by the size of a page, in bytes.
    """

    memory_bytes: int = 0
    cpus: float = 0.0
    cpu_shares: int = 0
    huge_page_bytes: Mapping[int, int] = field(default_factory=dict)
    pids: int = 0
    """The limit on processes and threads. Only the cgroup of a pod has one."""


@dataclass(frozen=True, kw_only=True)
class SandboxConfig:
    """The CRI's `PodSandboxConfig`: the namespaces and log directory that containers share.

    The runtime accepts one sandbox for each combination of namespace, name, `uid` and attempt.
    """

    namespace: str
    name: str
    uid: str
    log_directory: Path
    attempt: int = 0
    hostname: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    dns: DnsConfig | None = None
    ports: tuple[PortMapping, ...] = ()
    uses_host_network: bool = False
    uses_host_pid: bool = False
    uses_host_ipc: bool = False
    shares_pid_namespace: bool = False
    user_namespace: IdRange | None = None
    cgroup_parent: str = ""
    sysctls: Mapping[str, str] = field(default_factory=dict)
    security: SecurityOptions = field(default_factory=SecurityOptions)
    runtime_handler: str = ""


@dataclass(frozen=True, kw_only=True)
class ContainerConfig:
    """The CRI's `ContainerConfig`. `log_name` is relative to the sandbox's log directory.

    `command` and `arguments` override the image's unless they are empty, and so does `stop_signal`,
    a name such as `SIGRTMIN+3`. The container joins the PID namespace of `target_container_id`, if
    that is set. `cdi_names` are devices such as `nvidia.com/gpu=0`, which the runtime resolves.
    """

    name: str
    image: str
    log_name: str
    attempt: int = 0
    command: tuple[str, ...] = ()
    arguments: tuple[str, ...] = ()
    working_directory: str = ""
    environment: Mapping[str, str] = field(default_factory=dict)
    mounts: tuple[Mount, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    has_stdin: bool = False
    has_stdin_once: bool = False
    has_tty: bool = False
    resources: Resources = field(default_factory=Resources)
    oom_score_adj: int = 0
    stop_signal: str = ""
    security: SecurityOptions = field(default_factory=SecurityOptions)
    target_container_id: str = ""
    cdi_names: tuple[str, ...] = ()


@dataclass(frozen=True)
class ContainerExit:
    """How a container exited. If a signal killed it, the code is 128 + the signal number."""

    code: int
    is_out_of_memory: bool
    message: str
    finished_at_ns: int = field(default=0, compare=False)


@dataclass(frozen=True, kw_only=True)
class Sandbox:
    """A pod sandbox as the runtime lists it. Timestamps are nanoseconds since 1970."""

    id: str
    namespace: str
    name: str
    uid: str
    attempt: int
    is_ready: bool
    created_ns: int
    labels: Mapping[str, str]


class ContainerUser(NamedTuple):
    """The identity with which the first process of a container has started."""

    uid: int
    gid: int
    supplemental_groups: tuple[int, ...]


@dataclass(frozen=True, kw_only=True)
class ContainerInstance:
    """One start of a container; each restart is a new instance with the next `attempt`.

    Timestamps are nanoseconds since 1970, or 0 if unset. Older runtimes report neither `user` nor
    `stop_signal`.
    """

    id: str
    sandbox_id: str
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
    user: ContainerUser | None = None
    stop_signal: str = ""


@dataclass(frozen=True, kw_only=True)
class Image:
    """An image on this host. `user` is the user that it runs as, "" for root."""

    id: str
    names: tuple[str, ...]
    size_bytes: int
    user: str
    is_pinned: bool


@dataclass(frozen=True, kw_only=True)
class RegistryAuth:
    """Credentials for an image registry, like the CRI's `AuthConfig`."""

    username: str = ""
    password: str = field(default="", repr=False)
    auth: str = field(default="", repr=False)
    identity_token: str = field(default="", repr=False)
    registry_token: str = field(default="", repr=False)
    server_address: str = ""
    """The URL of the only server that gets them. If empty, the mirrors get them too."""


@dataclass(frozen=True, kw_only=True)
class ContainerStats:
    """The resource usage of a container. `cpu_ns` is its cumulative CPU time."""

    id: str
    labels: Mapping[str, str]
    time_ns: int
    cpu_ns: int
    memory_bytes: int
    disk_bytes: int
    inodes: int = 0
