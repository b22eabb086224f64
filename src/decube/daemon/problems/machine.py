"""The checks of `decube doctor` that a server can make too: memory, files, clocks and versions.

Only alerts evaluate them. The others need root, or another machine than a server's.
"""

from __future__ import annotations

import asyncio
import stat
from collections import defaultdict
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.agent.host_stats import read_host_memory_usage
from decube.installation.versions import may_be_mixed
from decube.keyring.sources import SecretSources
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kit.version import product_version
from decube.kube.version import parse_decube_agent_version
from decube.model.problems import MEMORY_LOW, Problem
from decube.model.recovery import decode_object, key_suffix
from decube.serving.problem_source import ProblemSource
from decube.store.pages import read_all
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.kit.clock import Clock
    from decube.serving.node_info import NodeInfo
    from decube.store.protocol import Store

MEMORY_ERROR_BYTES: Final = 100 << 20
MEMORY_WARNING_BYTES: Final = 256 << 20
MEMORY_STEP: Final = "stop other programs, or add memory; `decube top pods` shows what pods use"
SKEW_WARNING_S: Final = 5
SKEW_ERROR_S: Final = 60
CLOCK_STEP: Final = "synchronize the clocks of all machines: `timedatectl set-ntp true`"
_CLOCK_TIMEOUT_S: Final = 1.5
_UPGRADE_S_MAX: Final = 24 * 3600
"""Versions differ during each upgrade. After this time a machine was forgotten."""
_NAMES_MAX: Final = 3
_NODES: Final = b"/decube/kubernetes/core/nodes/"
_EXECUTORS: Final = b"/decube/executors/"
_SAMPLED_S: Final = 30.0


def machine_problem_sources(
    settings: Settings, node_info: Callable[[], NodeInfo], store: Store, data_directory: Path
) -> list[ProblemSource]:
    """Return the sources `machine`, `clock` and `versions`."""

    def find_own() -> list[Problem]:
        available_bytes = read_host_memory_usage().available_bytes
        return [
            *find_low_memory(settings.node.id, available_bytes),
            *find_exposed_secrets(settings, data_directory),
        ]

    clock = SystemClock()
    versions = VersionComparison(store, clock)
    source = partial(ProblemSource, permission=Permission("get", "nodeinfo"), interval_s=_SAMPLED_S)
    return [
        source(name="machine", find=partial(asyncio.to_thread, find_own), is_local=True),
        source(name="clock", find=ClockComparison(node_info, clock).find, is_local=True),
        source(name="versions", find=versions.find, is_over=versions.is_over),
    ]


def find_low_memory(server: str, available_bytes: int) -> Iterator[Problem]:
    """Yield a problem if a server's machine has little memory left."""
    if available_bytes < MEMORY_WARNING_BYTES:
        yield Problem(
            kind="Server",
            resource="nodeinfo",
            name=server,
            severity="error" if available_bytes < MEMORY_ERROR_BYTES else "warning",
            reason=MEMORY_LOW,
            message=f"its machine has only {available_bytes >> 20} MiB of memory available",
            next_step=MEMORY_STEP,
        )


def _secret_files(sources: SecretSources) -> list[Path]:
    directory = sources.data_directory
    files = [directory / "kubernetes/kubeconfig", directory / "local-token"]
    files += sorted(directory.glob("kubernetes/*.key"))
    return [*dict.fromkeys((*files, sources.secret_file, sources.identity_file, sources.jobs_file))]


def find_exposed_secrets(settings: Settings, data_directory: Path) -> Iterator[Problem]:
    """Yield an error if every user can read credentials of this server. Blocks."""
    exposed = []
    for file in _secret_files(SecretSources(settings, data_directory)):
        with suppress(FileNotFoundError):
            exposed += [str(file)] if file.stat().st_mode & stat.S_IROTH else []
    if exposed:
        yield Problem(
            kind="Server",
            resource="nodeinfo",
            name=settings.node.id,
            severity="error",
            reason="SecretExposed",
            message=f"every user of its machine can read {', '.join(exposed)}",
            next_step=f"chmod o-rwx {' '.join(exposed)}",
        )


def measure_skew_s(url: str, clock: Clock, timeout_s: float) -> float | None:
    """Return how far a clock is ahead of a server's, beyond the duration of the request.

    Blocks, and raises `Unavailable`. None if the server sends no time.
    """
    from decube.installation.local_server import fetch_public  # noqa: PLC0415 - only with peers

    before = clock.now()
    if (time := fetch_public(url, timeout_s).time) is None:
        return None
    return max((before - time).total_seconds(), 0) - max((time - clock.now()).total_seconds(), 0)


class ClockComparison:
    """Compares this server's clock with the leader's. Either can be wrong, so it is one problem."""

    def __init__(self, node_info: Callable[[], NodeInfo], clock: Clock) -> None:
        self._node_info = node_info
        self._clock = clock
        self._skew_s = 0.0

    async def find(self) -> list[Problem]:
        """Return the problem of the last measurement that has succeeded."""
        node = self._node_info()
        if node.is_leader:
            self._skew_s = 0.0
        elif address := node.leader_addr:
            url = f"{address if '://' in address else f'http://{address}'}/health"
            with suppress(Unavailable):  # A lost leader has its own alert.
                skew_s = await asyncio.to_thread(measure_skew_s, url, self._clock, _CLOCK_TIMEOUT_S)
                self._skew_s = skew_s or 0.0
        if (size_s := abs(self._skew_s)) <= SKEW_WARNING_S:
            return []
        relation = "ahead of" if self._skew_s > 0 else "behind"
        problem = Problem(
            kind="Cluster",
            resource="nodeinfo",
            name="clocks",
            severity="error" if size_s > SKEW_ERROR_S else "warning",
            reason="ClockSkew",
            message=f"the clock of {node.node_id} is {size_s:.0f} s {relation} the leader's",
            next_step=CLOCK_STEP,
        )
        return [problem]


class VersionComparison:
    """Compares the versions of agents and executors with that of this server."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._differ_since_s: float | None = None

    async def find(self) -> list[Problem]:
        """Return an error for versions that cannot work together, or a warning after a day."""
        own, now_s = product_version(), self._clock.monotonic_s()
        if not (others := await self._other_versions()):
            self._differ_since_s = None
            return []
        if self._differ_since_s is None:
            self._differ_since_s = now_s
        is_supported = all(may_be_mixed(version, own) for version in others)
        if is_supported and now_s - self._differ_since_s < _UPGRADE_S_MAX:
            return []
        found = "; ".join(
            f"{', '.join(names[:_NAMES_MAX])}: {version or 'older'}"
            for version, names in others.items()
        )
        problem = Problem(
            kind="Cluster",
            resource="nodeinfo",
            name="versions",
            severity="warning" if is_supported else "error",
            reason="VersionsDiffer",
            message=f"the versions differ: the leader: {own}; {found}",
            next_step="upgrade the older machines; `decube doctor cluster/versions` lists them",
        )
        return [problem]

    async def is_over(self, _problem: Problem) -> bool:
        """Return whether the versions agree. A new leader does not know since when they differ."""
        return not await self._other_versions()

    async def _other_versions(self) -> dict[str, list[str]]:
        names: defaultdict[str, list[str]] = defaultdict(list)
        async for row in read_all(self._store, KeyRange.prefix(_EXECUTORS)):
            version = decode_object(row.value).get("spec", {}).get("version", "")
            names[version].append(f"executor {key_suffix(row.key, _EXECUTORS)}")
        async for row in read_all(self._store, KeyRange.prefix(_NODES)):
            info = decode_object(row.value).get("status", {}).get("nodeInfo", {})
            if (version := parse_decube_agent_version(info.get("kubeletVersion", ""))) is not None:
                names[version].append(f"agent {key_suffix(row.key, _NODES)}")
        names.pop(product_version(), None)
        return names
