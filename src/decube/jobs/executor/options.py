"""The options of `decube executor start`, with their defaults and validation."""

from __future__ import annotations

import os
import pwd
import re
import socket
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from decube.client.rest import DEFAULT_ADDRESS
from decube.client.tls import ClientTls
from decube.cri.types import CONTAINERD_SOCKET, REGISTRIES_FILE
from decube.jobs.executor.supervisor.spawn import JobUser
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Mapping

RuntimeName = Literal["process", "container", "kubernetes", "simulated"]
IsolationName = Literal["job", "namespace", "none"]
NetworkName = Literal["pod", "host"]
CAPACITY_DEFAULT: Final = 10
GRACE_S_DEFAULT: Final = 60.0
_INVALID_NAME_CHARACTERS: Final = re.compile(r"[^a-z0-9.-]+")
_SYSTEM_DIRECTORY: Final = Path("/var/lib/decube-executor")
_NO_TLS: Final = ClientTls()


def sanitize_name(text: str) -> str:
    """Turn any string, such as a host name, into a valid executor name."""
    return _INVALID_NAME_CHARACTERS.sub("-", text.lower()).strip("-.") or "executor"


def _default_executor_name() -> str:
    return sanitize_name(socket.gethostname())


@dataclass(frozen=True, kw_only=True)
class ClusterOptions:
    """The cluster in which jobs run. An empty `kubeconfig` means in-cluster credentials."""

    kubeconfig: str = ""
    context: str = ""
    namespace: str = ""
    service_account: str = ""
    annotations: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class ExecutorOptions:
    """The options of `decube executor start`. Empty values select a default.

    A `count` above 1 runs that many simulated executors in one process. `containerd`, `registries`
    and `network` apply to the container runtime, `cluster` to the Kubernetes runtime. Without
    `isolation`, the data directory decides.
    """

    server: str = DEFAULT_ADDRESS
    tls: ClientTls = _NO_TLS
    ca_fingerprint: str = ""
    token: str = ""
    token_file: Path | None = None
    timeout_s: float = 10.0
    name: str = field(default_factory=_default_executor_name)
    labels: Mapping[str, str] = field(default_factory=dict)
    capacity: int = CAPACITY_DEFAULT
    runtime: RuntimeName = "process"
    count: int = 1
    containerd: Path | None = None
    registries: Path = REGISTRIES_FILE
    network: NetworkName = "pod"
    cluster: ClusterOptions = field(default_factory=ClusterOptions)
    user: str = ""
    isolation: IsolationName | None = None
    data_dir: Path | None = None
    grace_s: float = GRACE_S_DEFAULT
    log_level: str = "info"
    log_output: str = "stderr"
    log_bytes_max: int = 100 << 20

    def __post_init__(self) -> None:
        """Reject invalid values and combinations. Raises `Invalid`."""
        for field_name in ("capacity", "count"):
            if getattr(self, field_name) < 1:
                raise Invalid(f"--{field_name} must be at least 1", field=field_name)
        if not self.timeout_s > 0:
            raise Invalid("--timeout must be more than 0", field="timeout")
        if self.ca_fingerprint and self.tls.is_given:
            raise Invalid(
                "--ca-fingerprint cannot be combined with --cacert, --cert and --key",
                field="ca_fingerprint",
            )
        self._validate_runtime_options()

    def _validate_runtime_options(self) -> None:
        if self.count > 1 and self.runtime != "simulated":
            raise Invalid("--count is only for --runtime simulated", field="count")
        if self.user and self.runtime != "process":
            raise Invalid("--user is only for --runtime process", field="user")
        if self.isolation in ("job", "none") and self.runtime != "process":
            raise Invalid("--isolation is only for --runtime process", field="isolation")
        if self.runtime != "container":
            for field_name, default in (
                ("containerd", CONTAINERD_SOCKET),
                ("registries", REGISTRIES_FILE),
                ("network", "pod"),
            ):
                if getattr(self, field_name) not in (None, default):
                    raise Invalid(
                        f"--{field_name} is only for --runtime container", field=field_name
                    )

    def directory(self) -> Path:
        """Return the executor's data directory, which is separate for each job runtime."""
        has_own = self.runtime in ("container", "kubernetes")
        return self._base_directory() / self.runtime if has_own else self._base_directory()

    def _base_directory(self) -> Path:
        if self.data_dir is not None:
            return self.data_dir.expanduser().absolute()
        if os.geteuid() == 0:
            return _SYSTEM_DIRECTORY / self.name
        state = Path(os.environ.get("XDG_STATE_HOME", ""))
        # The specification requires that relative paths are ignored.
        base = state if state.is_absolute() else Path("~/.local/state").expanduser()
        return base / "decube-executor" / self.name

    def job_user(self) -> JobUser | None:
        """Resolve `--user`; None if jobs run as the executor's own user. Raises `Invalid`."""
        if self.runtime != "process":
            return None
        if not self.user:
            if os.geteuid() == 0:
                raise Invalid(
                    "root needs --user: the jobs run as that user",
                    field="user",
                    hint="a user without other rights is best, like --user nobody",
                )
            return None
        try:
            by_id = self.user.isdecimal()
            entry = pwd.getpwuid(int(self.user)) if by_id else pwd.getpwnam(self.user)
        except KeyError as error:
            raise Invalid(f"there is no user {self.user}", field="user") from error
        if entry.pw_uid == os.geteuid():
            return None
        if os.geteuid() != 0:
            raise Invalid("only root can run jobs as another user", field="user")
        groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
        return JobUser(entry.pw_uid, entry.pw_gid, tuple(groups))
