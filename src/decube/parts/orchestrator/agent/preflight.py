"""What a machine needs to run pods, and how to get it.

Packages and settings are looked up. A trial pod and real traffic show the rest.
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

from decube.containers.client import ContainerRuntime
from decube.containers.containerd_config import (
    CNI_PLUGIN_DIRECTORIES,
    can_lower_oom_score,
    parse_version,
)
from decube.containers.managed_containerd import ManagedContainerd
from decube.containers.types import SandboxConfig
from decube.kit.errors import DecubeError, Unavailable, Unimplemented
from decube.parts.orchestrator.agent.traffic.checking import check_traffic

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_NEEDED_PLUGINS: Final = ("bridge", "host-local", "loopback", "portmap")
_PROGRAMS: Final = (("ip", "iproute2"), ("nft", "nftables"), ("conntrack", "conntrack"))
_SETTINGS: Final = "/etc/containerd/config.toml, and restart containerd"
_LABELS: Final = {"decube.io/trial": "true"}
_REASON_MAX: Final = 300
_RESTART: Final = "of /etc/containerd/config.toml, and restart containerd"
_NEEDED: Final = ("cpu", "memory", "pids")
_TRIAL: Final = "decube-check"


class Requirement(NamedTuple):
    """One requirement: what was found, and what to do if that is not enough."""

    name: str
    is_met: bool
    found: str
    remedy: str = ""


async def check_machine(socket: Path) -> list[Requirement]:
    """Return all requirements. Raises `Unavailable` while another check runs."""
    is_root = os.geteuid() == 0
    found = [Requirement("root", is_root, "yes" if is_root else "no", "run the agent as root")]
    with _only_check():
        settings, of_runtime = await _check_runtime(socket)
        found += of_runtime
        if is_root and _plugins(settings).is_met:
            async for name, outcome, remedy in check_traffic(settings.networks, settings.plugins):
                found.append(Requirement(name, *outcome, remedy))
    return found


@contextmanager
def _only_check() -> Iterator[None]:
    """Exclude other checks, which use the same trial pods. An abstract socket leaves no file."""
    with sockets.socket(sockets.AF_UNIX) as lock:
        try:
            lock.bind("\0decube-agent-check")
        except OSError as error:
            if error.errno == errno.EADDRINUSE:  # Other errors come from other systems than Linux.
                text = "another `decube agent check` runs on this machine"
                raise Unavailable(text, hint="try again when it has finished") from error
        yield


async def _check_runtime(socket: Path) -> tuple[Settings, list[Requirement]]:
    """Start a pod. A containerd that an agent would start runs only during this."""
    own = ManagedContainerd(socket)
    runtime, is_started = ContainerRuntime(socket), False
    try:
        is_started = await own.ensure()
        version = await runtime.version()
        settings = Settings(version, await runtime.config())
    except DecubeError as error:
        unknown = Settings("", {})
        return unknown, [_without_runtime(socket, error), *_of_the_machine(unknown)]
    else:
        found = f"{version}, which the agent starts" if is_started else version
        problem = await try_pod(runtime)
        return settings, [
            Requirement("container runtime", is_met=True, found=found),
            *_of_the_machine(settings),
            Requirement("a pod", problem is None, *(problem or ("starts",))),
        ]
    finally:
        await runtime.close()
        if is_started:
            await own.stop()


class Settings(NamedTuple):
    """The settings of the runtime, if they are known."""

    version: str
    values: dict[str, Any]

    @property
    def plugins(self) -> list[str]:
        """The directories in which the runtime looks for CNI plugins."""
        cni = self.values.get("cni") or {}
        found = cni.get("binDirs") or [*filter(None, [cni.get("binDir")])] or CNI_PLUGIN_DIRECTORIES
        return [str(directory) for directory in found]

    @property
    def networks(self) -> Path:
        """The directory of the CNI configuration."""
        return Path((self.values.get("cni") or {}).get("confDir") or "/etc/cni/net.d")

    def place(self, part: str = "") -> str:
        """Return where `config.toml` has the settings of pods."""
        is_first = parse_version(self.version).major == 1
        name = "io.containerd.grpc.v1.cri" if is_first else "io.containerd.cri.v1.runtime"
        return f'[plugins."{name}"{part}] of {_SETTINGS}'


def _without_runtime(socket: Path, error: DecubeError) -> Requirement:
    name = "container runtime"
    if isinstance(error, Unimplemented):
        remedy = f'remove "cri" from disabled_plugins in {_SETTINGS}'
        return Requirement(name, is_met=False, found="it runs no pods", remedy=remedy)
    if shutil.which("containerd") is None:
        remedy = "apt-get install containerd runc, and start it; or name its socket"
        return Requirement(name, is_met=False, found=f"no answer at {socket}", remedy=remedy)
    remedy = "systemctl start containerd, or name its socket"
    return Requirement(name, is_met=False, found=error.message, remedy=remedy)


def _of_the_machine(settings: Settings) -> Iterator[Requirement]:
    problem = find_cgroup_problem(Path("/sys/fs/cgroup"))
    yield Requirement("cgroups", problem is None, *(problem or ("complete",)))
    is_free = can_lower_oom_score() or bool(settings.values.get("restrictOOMScoreAdj"))
    yield Requirement(
        "oom_score_adj",
        is_free,
        "as the runtime needs it" if is_free else "this machine may not lower it",
        f"set restrict_oom_score_adj = true in {settings.place()}",
    )
    yield _plugins(settings)
    for program, package in _PROGRAMS:
        path = shutil.which(program)
        yield Requirement(
            program, path is not None, path or "missing", f"apt-get install {package}"
        )


def _plugins(settings: Settings) -> Requirement:
    """Look where the runtime looks."""
    used = settings.plugins
    if not (missing := _missing_plugins(map(Path, used))):
        return Requirement("CNI plugins", is_met=True, found="complete")
    found = f"missing in {', '.join(used)}: {', '.join(missing)}"
    remedy = "apt-get install containernetworking-plugins"
    for place in CNI_PLUGIN_DIRECTORIES:
        if not _missing_plugins([place]):
            remedy = f'set bin_dir = "{place}" in {settings.place(".cni")}'
    return Requirement("CNI plugins", is_met=False, found=found, remedy=remedy)


def _missing_plugins(places: Iterable[Path]) -> list[str]:
    known = list(places)
    return [name for name in _NEEDED_PLUGINS if not any((one / name).exists() for one in known)]


class PodProblem(NamedTuple):
    """Why no pod can start, and what to do."""

    found: str
    remedy: str


_KNOWN: Final = (
    (
        r'sandbox image "([^"]+)"',
        PodProblem(
            r"no registry has \1, with which pods start", "ctr -n k8s.io images import FILE"
        ),
    ),
    (
        r"oom_score_adj|child's PID from pipe",
        PodProblem(
            "this machine may not lower oom_score_adj",
            f"set restrict_oom_score_adj = true in the settings of pods {_RESTART}",
        ),
    ),
    (
        r"/ns/\w+: no such file|has stopped",
        PodProblem(
            "the program of the image with which pods start has ended",
            f"remove sandbox_image or sandbox {_RESTART}",
        ),
    ),
    (
        r"(?i)systemd|dbus",
        PodProblem(r"systemd does not run", f"set SystemdCgroup = false {_RESTART}"),
    ),
)
"""What the runtime says, and what it means."""


async def try_pod(runtime: ContainerRuntime) -> PodProblem | None:
    """Start and remove a pod. Return why this is impossible, None if it works."""
    pod = SandboxConfig(
        namespace="decube-trial",
        name="trial",
        uid="trial",
        log_directory=Path("/tmp"),  # noqa: S108 - nothing is written there
        labels=_LABELS,
        uses_host_network=True,
    )
    problem = ""
    try:
        await runtime.run_sandbox(pod)
        found = await runtime.list_sandboxes(_LABELS)
        if not all(one.is_ready for one in found):
            problem = "the pod has stopped"
    except DecubeError as error:
        problem = error.message
    try:
        for one in await runtime.list_sandboxes(_LABELS):
            await runtime.remove_sandbox(one.id)
    except DecubeError as error:
        problem = problem or error.message
    return _meaning(problem) if problem else None


def _meaning(answer: str) -> PodProblem:
    """Return what an answer of the runtime means, or its end, which has the innermost reason."""
    for pattern, (found, remedy) in _KNOWN:
        if match := re.search(pattern, answer):
            return PodProblem(match.expand(found), remedy)
    return PodProblem(answer[-_REASON_MAX:], "read the log of the container runtime")


class CgroupProblem(NamedTuple):
    """What is wrong, and what to do."""

    found: str
    remedy: str


def find_cgroup_problem(root: Path) -> CgroupProblem | None:
    """Look at the cgroups of this machine, of version 1 or 2. Normally `root` is `/sys/fs/cgroup`.

    Both versions can only be changed where the file system is writable.
    """
    list_of_second = root / "cgroup.controllers"
    if list_of_second.exists():
        known = list_of_second.read_text().split()
        place = root
    else:
        known = [name for name in _NEEDED if (root / name / "cgroup.procs").exists()]
        place = root / _NEEDED[-1]
    if not known:
        return CgroupProblem("not mounted", f"mount -t cgroup2 cgroup2 {root}")
    if missing := [name for name in _NEEDED if name not in known]:
        # Kernels of small computers leave out this one unless they are asked for it.
        settings = "cgroup_enable=memory" if missing == ["memory"] else "cgroup_no_v1=all"
        remedy = f"add {settings} to the kernel's command line, and reboot"
        return CgroupProblem(f"missing: {', '.join(missing)}", remedy)
    trial = place / _TRIAL
    try:
        with suppress(FileExistsError):
            trial.mkdir()
        trial.rmdir()
    except OSError as error:
        remedy = "allow it to this machine: a container needs --privileged"
        return CgroupProblem(f"cannot be changed: {error.strerror}", remedy)
    return None
