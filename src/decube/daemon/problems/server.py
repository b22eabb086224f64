"""The problems of the server itself: its store, its leader, its parts and its certificates."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.config.secret_file import CONFIRM_HINT
from decube.daemon.problems.disks import find_disk_problems
from decube.daemon.problems.etcd import find_etcd_problems
from decube.daemon.problems.rows import find_row_problems
from decube.kit.clock import SystemClock
from decube.model.problems import (
    ALARM_STEP,
    FULL_STORE_STEP,
    LEADER_LACKS_PART,
    MAINTENANCE_FAILED,
    NO_LEADER,
    PACKAGE_REPLACED,
    SECRET_SKIPPED,
    Problem,
)
from decube.serving.problem_source import ProblemSource
from decube.store.election.leadership import Leadership

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.daemon.backends.backend import Backend
    from decube.daemon.recovery.gate import GatedStore
    from decube.objects.codec import UnreadableRows
    from decube.server_state import NodeState
    from decube.serving.node_info import NodeInfoSource
    from decube.store.protocol import Store

_QUOTA_WARNING_FRACTION: Final = 0.8
_CERTIFICATES_INTERVAL_S: Final = 30.0
_ROWS_INTERVAL_S: Final = 5.0
_LOG_STEP: Final = "fix what it names; the server's log has the details"
_LEADER_WORK: Final = {"jobs": "jobs", "orchestrator": "controllers"}
_PERMISSION: Final = Permission("get", "nodeinfo")


def server_problem_sources(  # noqa: PLR0913, PLR0917 - one argument per dependency
    node: NodeState,
    store: Store,
    backend: Backend,
    data_directory: Path,
    gate: GatedStore,
    unreadable: UnreadableRows,
) -> list[ProblemSource]:
    """Return the server's own sources. Only the gate of an etcd has a timeline."""
    statistics, timeline = backend.statistics, gate.timeline

    async def find_own() -> list[Problem]:
        problems = [*find_server_problems(node), *find_storage_problems(node.storage_problem)]
        problems += (*find_leader_problems(node), *find_secret_problems(node))
        problems += find_package_problems(node)
        if statistics is not None and not node.stopped() and not node.alarm():
            quota_bytes = node.settings.etcd.quota_backend_bytes
            problems += find_quota_problems(statistics()["db_size_bytes"], quota_bytes)
        return problems

    sources = [
        ProblemSource(name="server", find=find_own, permission=_PERMISSION, is_local=True),
        ProblemSource(
            name="disks",
            find=partial(asyncio.to_thread, find_disk_problems, node.settings, data_directory),
            permission=_PERMISSION,
            is_local=True,
        ),
        ProblemSource(
            name="certificates",
            find=partial(asyncio.to_thread, _inspect_certificates, node.settings, data_directory),
            permission=_PERMISSION,
            interval_s=_CERTIFICATES_INTERVAL_S,
            is_local=True,
        ),
        ProblemSource(
            name="rows",
            find=partial(find_row_problems, store, unreadable),
            permission=_PERMISSION,
            interval_s=_ROWS_INTERVAL_S,
        ),
    ]
    if node.settings.store.backend in ("etcd", "postgres") and timeline is not None:
        find = partial(find_etcd_problems, node, store, timeline)
        sources.append(
            ProblemSource(name="store", find=find, permission=_PERMISSION, is_local=True)
        )
    return sources


def find_server_problems(server: NodeInfoSource) -> Iterator[Problem]:
    """Yield what `/health` reports, and a missing leader."""
    node = server.node_info()
    problem = partial(Problem, kind="Server", resource="nodeinfo", name=node.node_id)
    if stopped := server.stopped():
        yield problem(severity="error", reason="Unhealthy", message=stopped, next_step=_LOG_STEP)
    if alarm := server.alarm():
        message = f"the store is full and rejects writes (alarm {alarm})"
        yield problem(severity="error", reason="Alarm", message=message, next_step=ALARM_STEP)
    if degraded := server.degraded():
        yield problem(severity="warning", reason="Degraded", message=degraded, next_step=_LOG_STEP)
    if node.role == "none" and not node.is_leader and not node.leader_addr:
        yield problem(
            severity="warning",
            reason=NO_LEADER,
            message="this server knows no leader, which runs controllers, schedules and snapshots",
            next_step="an election takes seconds; if this stays, check the store's quorum",
        )


def find_leader_problems(node: NodeState) -> Iterator[Problem]:
    """Yield an error if the elected leader has disabled a part that this server has enabled.

    The server stays healthy: otherwise a rolling restart that enables a part would not continue.
    """
    leader = node.leadership.leader if isinstance(node.leadership, Leadership) else None
    if leader is None or leader.parts is None:
        return
    if missing := [part for part in node.optional_parts if part not in leader.parts]:
        settings = " and ".join(f"{part}.enabled=false" for part in missing)
        work = " or ".join(_LEADER_WORK[part] for part in missing)
        yield Problem(
            kind="Server",
            resource="nodeinfo",
            name=leader.node_id,
            severity="error",
            reason=LEADER_LACKS_PART,
            message=f"the leader {leader.node_id} has {settings}, so no server runs {work}",
            next_step=f"enable the same parts on all servers, and restart {leader.node_id}",
        )


def find_secret_problems(node: NodeState) -> Iterator[Problem]:
    """Yield a warning if a title, or a rotation that did not happen, is above the secret."""
    if warning := node.secret_warning():
        yield Problem(
            kind="Server",
            resource="nodeinfo",
            name=node.settings.node.id,
            severity="warning",
            reason=SECRET_SKIPPED,
            message=warning,
            next_step=CONFIRM_HINT,
        )


def find_package_problems(node: NodeState) -> Iterator[Problem]:
    """Yield a warning if the server's package was replaced on disk."""
    if problem := node.package_problem():
        yield Problem(
            kind="Server",
            resource="nodeinfo",
            name=node.settings.node.id,
            severity="warning",
            reason=PACKAGE_REPLACED,
            message=problem,
            next_step="restart the servers one at a time; their jobs and containers continue",
        )


def find_storage_problems(failure: str) -> Iterator[Problem]:
    """Yield a warning if the store cannot write checkpoints or reserve space."""
    if failure:
        yield Problem(
            kind="Store",
            resource="keys",
            name="files",
            severity="warning",
            reason=MAINTENANCE_FAILED,
            message=failure,
            next_step="check the disk: if it is full, free space before the store stops writing",
        )


def find_quota_problems(size_bytes: float, quota_bytes: float) -> Iterator[Problem]:
    """Yield a warning if the store is nearly full. A quota of 0 is no limit."""
    if quota_bytes and (used := size_bytes / quota_bytes) >= _QUOTA_WARNING_FRACTION:
        yield Problem(
            kind="Store",
            resource="keys",
            name="quota",
            severity="warning",
            reason="NearlyFull",
            message=f"the store uses {used:.0%} of its quota",
            next_step=FULL_STORE_STEP,
        )


def _inspect_certificates(settings: Settings, data_directory: Path) -> list[Problem]:
    from decube.daemon.problems.certificates import CertificateInspection  # noqa: PLC0415 - X.509 is slow to import

    inspection = CertificateInspection(SystemClock().now())
    inspection.add_issued(data_directory)
    inspection.add_configured(settings)
    return inspection.problems
