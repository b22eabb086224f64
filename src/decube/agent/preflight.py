"""`decube agent check`: preflight checks of a host, each with a remedy, like kubeadm's.

They inspect programs, cgroups and the runtime's configuration, start a trial sandbox, and send real
traffic.
"""

from __future__ import annotations

import errno
import os
import re
import shutil
import socket as sockets
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.agent.cluster_networks import read_saved_network_config
from decube.agent.connectivity.checks import run_connectivity_checks
from decube.agent.network.cni_config import CniPaths
from decube.agent.options import DATA_DIRECTORY
from decube.cri.client import ContainerRuntime
from decube.cri.containerd_config import (
    CNI_PLUGIN_DIRECTORIES,
    can_lower_oom_score,
    parse_version,
)
from decube.cri.containerd_paths import locate_containerd
from decube.cri.managed_containerd import INSTALLED_UNIT, ManagedContainerd
from decube.cri.types import CNI_CONFIG_DIRECTORY, SandboxConfig
from decube.kit.errors import DecubeError, Unavailable, Unimplemented

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_NEEDED_PLUGINS: Final = ("bridge", "host-local", "loopback", "portmap")
_PROGRAMS: Final = (("ip", "iproute2"), ("nft", "nftables"), ("conntrack", "conntrack"))
_CONFIG_FILE_HINT: Final = "/etc/containerd/config.toml, and restart containerd"
_TRIAL_LABELS: Final = {"decube.io/trial": "true"}
_REASON_MAX: Final = 300
_NEEDED_CONTROLLERS: Final = ("cpu", "memory", "pids")
_TRIAL_CGROUP: Final = "decube-check"


class PreflightResult(NamedTuple):
    """The result of one preflight check, and the remedy if it is not met."""

    name: str
    is_met: bool
    finding: str
    remedy: str = ""


async def run_preflight_checks(
    socket: Path, data_directory: Path = DATA_DIRECTORY, *, opens_firewall: bool = True
) -> list[PreflightResult]:
    """Check that this host can run pods, with the cluster CIDRs saved in `data_directory`.

    Uses the default CIDRs if none are saved. Raises `Unavailable` while another `decube agent
    check` runs.
    """
    networks = read_saved_network_config(data_directory)
    is_root = os.geteuid() == 0
    results = [
        PreflightResult("root", is_root, "yes" if is_root else "no", "run the agent as root")
    ]
    with _hold_preflight_lock():
        runtime_config, runtime_results = await _check_runtime_and_host_and_start_test_pod(socket)
        results += runtime_results
        if is_root and _check_cni_plugins(runtime_config).is_met:
            async for name, outcome, remedy in run_connectivity_checks(
                CniPaths(runtime_config.cni_config_directory, data_directory),
                runtime_config.cni_plugin_directories,
                networks,
                opens_firewall=opens_firewall,
            ):
                results.append(PreflightResult(name, *outcome, remedy))
    return results


async def check_runtime_config_and_host(socket: Path) -> list[PreflightResult]:
    """Check a runtime's configuration and the host, without starting a pod."""
    runtime = ContainerRuntime(socket)
    try:
        runtime_config = _ContainerRuntimeConfig(await runtime.version(), await runtime.config())
    except DecubeError as error:
        return [_runtime_connection_failure(socket, error)]
    finally:
        await runtime.close()
    return list(_check_host_requirements(runtime_config))


def check_host_for_bundled_containerd(plugins: Iterable[Path]) -> list[PreflightResult]:
    """Check that the host can run DeCube's bundled containerd with the given CNI plugins."""
    values = {"cni": {"binDirs": list(plugins)}, "restrictOOMScoreAdj": True}
    return list(_check_host_requirements(_ContainerRuntimeConfig("", values)))


@contextmanager
def _hold_preflight_lock() -> Iterator[None]:
    """Hold a host-wide lock, so that only one `decube agent check` runs at a time."""
    with sockets.socket(sockets.AF_UNIX) as lock:
        try:
            lock.bind("\0decube-agent-check")
        except OSError as error:
            if error.errno == errno.EADDRINUSE:  # Other errors mean that this is not Linux.
                message = "another `decube agent check` runs on this machine"
                raise Unavailable(message, hint="try again when it has finished") from error
        yield


async def _check_runtime_and_host_and_start_test_pod(
    socket: Path,
) -> tuple[_ContainerRuntimeConfig, list[PreflightResult]]:
    """Check the container runtime and the host, temporarily starting containerd if needed."""
    containerd = ManagedContainerd(socket)
    runtime, is_started = ContainerRuntime(socket), False
    try:
        is_started = await containerd.ensure()
        version = await runtime.version()
        runtime_config = _ContainerRuntimeConfig(version, await runtime.config())
    except DecubeError as error:
        unknown = _ContainerRuntimeConfig("", {})
        return unknown, [
            _runtime_connection_failure(socket, error),
            *_check_host_requirements(unknown),
        ]
    else:
        finding = f"{version}, which the agent starts" if is_started else version
        problem = await _find_sandbox_start_failure(runtime)
        return runtime_config, [
            PreflightResult("container runtime", is_met=True, finding=finding),
            *_check_host_requirements(runtime_config),
            PreflightResult("a pod", problem is None, *(problem or ("starts",))),
        ]
    finally:
        await runtime.close()
        if is_started:
            await containerd.stop()


class _ContainerRuntimeConfig(NamedTuple):
    """The runtime's version and CRI configuration, both empty if it does not respond."""

    version: str
    values: dict[str, Any]

    @property
    def cni_plugin_directories(self) -> list[str]:
        """The directories in which the runtime looks for CNI plugins."""
        cni = self.values.get("cni") or {}
        directories = (
            cni.get("binDirs") or [*filter(None, [cni.get("binDir")])] or CNI_PLUGIN_DIRECTORIES
        )
        return [str(directory) for directory in directories]

    @property
    def cni_config_directory(self) -> Path:
        """The directory of the CNI configuration."""
        return Path((self.values.get("cni") or {}).get("confDir") or CNI_CONFIG_DIRECTORY)

    def cri_config_section_name(self, subtable: str = "") -> str:
        """Return the name of the CRI section in containerd's `config.toml`, for error messages."""
        is_1x = parse_version(self.version).major == 1
        name = "io.containerd.grpc.v1.cri" if is_1x else "io.containerd.cri.v1.runtime"
        return f'[plugins."{name}"{subtable}] of {_CONFIG_FILE_HINT}'


def _runtime_connection_failure(socket: Path, error: DecubeError) -> PreflightResult:
    finding, remedy = error.message, "systemctl start containerd, or name its socket"
    if isinstance(error, Unimplemented):
        finding = "its CRI plugin is disabled"
        remedy = (
            f'leave out --containerd, or remove "cri" from disabled_plugins in {_CONFIG_FILE_HINT}'
        )
    elif INSTALLED_UNIT.exists() and socket == locate_containerd().socket:
        remedy = f"systemctl start {INSTALLED_UNIT.stem}"
    elif shutil.which("containerd") is None:
        finding = f"no response at {socket}"
        remedy = "apt-get install containerd runc, and start it; or name its socket"
    return PreflightResult("container runtime", is_met=False, finding=finding, remedy=remedy)


def _check_host_requirements(runtime_config: _ContainerRuntimeConfig) -> Iterator[PreflightResult]:
    problem = find_cgroup_problem(Path("/sys/fs/cgroup"))
    yield PreflightResult("cgroups", problem is None, *(problem or ("complete",)))
    if runtime_config.version or runtime_config.values:  # Otherwise its settings are unknown.
        yield _check_oom_score_adj_permission(runtime_config)
        yield _check_cni_plugins(runtime_config)
    for program, package in _PROGRAMS:
        path = shutil.which(program)
        yield PreflightResult(
            program, path is not None, path or "missing", f"apt-get install {package}"
        )


def _check_oom_score_adj_permission(runtime_config: _ContainerRuntimeConfig) -> PreflightResult:
    is_usable = can_lower_oom_score() or bool(runtime_config.values.get("restrictOOMScoreAdj"))
    return PreflightResult(
        "oom_score_adj",
        is_usable,
        "as the runtime needs it" if is_usable else "this machine may not lower it",
        f"set restrict_oom_score_adj = true in {runtime_config.cri_config_section_name()}",
    )


def _check_cni_plugins(runtime_config: _ContainerRuntimeConfig) -> PreflightResult:
    """Check that the CNI plugins are in the directories that the runtime searches."""
    directories = runtime_config.cni_plugin_directories
    if not (missing := _find_missing_cni_plugins(map(Path, directories))):
        return PreflightResult("CNI plugins", is_met=True, finding="complete")
    finding = f"missing in {', '.join(directories)}: {', '.join(missing)}"
    remedy = "apt-get install containernetworking-plugins"
    for directory in CNI_PLUGIN_DIRECTORIES:
        if not _find_missing_cni_plugins([directory]):
            section = runtime_config.cri_config_section_name(".cni")
            remedy = f'set bin_dir = "{directory}" in {section}'
    return PreflightResult("CNI plugins", is_met=False, finding=finding, remedy=remedy)


def _find_missing_cni_plugins(directories: Iterable[Path]) -> list[str]:
    searched = list(directories)
    return [
        name
        for name in _NEEDED_PLUGINS
        if not any((directory / name).exists() for directory in searched)
    ]


class PreflightFailure(NamedTuple):
    """The cause of a failed preflight check, and how to fix it."""

    finding: str
    remedy: str


_KNOWN_ERRORS: Final = (
    (
        r'sandbox image "([^"]+)"',
        PreflightFailure(
            r"no registry has \1, the sandbox image", "ctr -n k8s.io images import FILE"
        ),
    ),
    (
        r"oom_score_adj|child's PID from pipe",
        PreflightFailure(
            "this machine may not lower oom_score_adj",
            f"set restrict_oom_score_adj = true in the settings of pods of {_CONFIG_FILE_HINT}",
        ),
    ),
    (
        r"/ns/\w+: no such file|has stopped",
        PreflightFailure(
            "the sandbox image's process has exited",
            f"remove sandbox_image or sandbox of {_CONFIG_FILE_HINT}",
        ),
    ),
    (
        r"(?i)systemd|dbus",
        PreflightFailure(
            r"systemd does not run", f"set SystemdCgroup = false of {_CONFIG_FILE_HINT}"
        ),
    ),
)
"""Patterns of runtime errors, each with its diagnosis."""


async def _find_sandbox_start_failure(runtime: ContainerRuntime) -> PreflightFailure | None:
    """Start and remove a host-network sandbox. Return why that failed, None on success."""
    config = SandboxConfig(
        namespace="decube-trial",
        name="trial",
        uid="trial",
        log_directory=Path("/tmp"),  # noqa: S108 - nothing is written there
        labels=_TRIAL_LABELS,
        uses_host_network=True,
    )
    problem = ""
    try:
        await runtime.run_sandbox(config)
        sandboxes = await runtime.list_sandboxes(_TRIAL_LABELS)
        if not all(sandbox.is_ready for sandbox in sandboxes):
            problem = "the pod has stopped"
    except DecubeError as error:
        problem = error.message
    try:
        for sandbox in await runtime.list_sandboxes(_TRIAL_LABELS):
            await runtime.remove_sandbox(sandbox.id)
    except DecubeError as error:
        problem = problem or error.message
    return _diagnose_runtime_error(problem) if problem else None


def _diagnose_runtime_error(message: str) -> PreflightFailure:
    """Return the cause and remedy of a container runtime error, as far as they are known."""
    for pattern, (finding, remedy) in _KNOWN_ERRORS:
        if match := re.search(pattern, message):
            return PreflightFailure(match.expand(finding), remedy)
    return PreflightFailure(message[-_REASON_MAX:], "read the log of the container runtime")


def find_cgroup_problem(root: Path) -> PreflightFailure | None:
    """Return a failure if cgroups lack a required controller or are not writable, else None."""
    v2_controllers = root / "cgroup.controllers"
    if v2_controllers.exists():
        controllers = v2_controllers.read_text().split()
        hierarchy = root
    else:
        controllers = [
            name for name in _NEEDED_CONTROLLERS if (root / name / "cgroup.procs").exists()
        ]
        hierarchy = root / _NEEDED_CONTROLLERS[-1]
    if not controllers:
        return PreflightFailure("not mounted", f"mount -t cgroup2 cgroup2 {root}")
    if missing := [name for name in _NEEDED_CONTROLLERS if name not in controllers]:
        # Kernels for boards such as the Raspberry Pi disable the memory controller by default.
        parameter = "cgroup_enable=memory" if missing == ["memory"] else "cgroup_no_v1=all"
        remedy = f"add {parameter} to the kernel's command line, and reboot"
        return PreflightFailure(f"missing: {', '.join(missing)}", remedy)
    trial = hierarchy / _TRIAL_CGROUP
    try:
        with suppress(FileExistsError):
            trial.mkdir()
        trial.rmdir()
    except OSError as error:
        remedy = "allow it to this machine: a container needs --privileged"
        return PreflightFailure(f"cannot be changed: {error.strerror}", remedy)
    return None
