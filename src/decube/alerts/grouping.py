"""Gives each problem a key that lasts as long as the trouble, and groups them by root cause.

Kubernetes objects name their cause. The rules here add what no single source can know:

    a full disk     its server stops writing, its node evicts pods, snapshots find no space
    a full store    checks fail, nodes cannot report, schedules miss their times
    a lost server   its node, its etcd member, its replica
    a lost node     pods that find no other node, the backups of its volumes
    no snapshots    backups that fail too
    a failed backup volumes without a recent one, old backups that cannot be deleted
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.model.joining import THIRD_NEEDED
from decube.model.problems import (
    DISK_FULL,
    FULL_STORE_STEP,
    MAINTENANCE_FAILED,
    MEMORY_LOW,
    NO_LEADER,
)
from decube.serving.problem_evaluation import CHECK_FAILED

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.alerts.types import Severity, Sighting
    from decube.model.problems import Problem

SERVER_LOST: Final = "ServerLost"
FULL_STORE: Final = "Store/full"
"""The key of a store that is nearly or completely full, whichever server reports it."""
_DISK_PRESSURE: Final = "DiskPressure"
DISK_REASONS: Final = frozenset({DISK_FULL, _DISK_PRESSURE})
"""A machine's server and its node notice the same disk at different times, so they share a key."""
_NO_TROUBLE: Final = frozenset({"AwaitingApproval"})
_SNAPSHOTS: Final = "Snapshot"
_OF_SNAPSHOTS: Final = frozenset(
    {"BackupFailed", "BackupDamaged", "BackupOld", "NoBackup", "LocationUnreadable"}
)
_OF_FULL_DISK: Final = frozenset({"Unhealthy", "Degraded", "Alarm", MAINTENANCE_FAILED})
_OF_FULL_STORE: Final = frozenset(
    {CHECK_FAILED, NO_LEADER, "Degraded", "NodeLost", "Missed", "MissedSchedule"}
)


class Group(NamedTuple):
    """A root cause, and its effects by their keys."""

    root: Sighting
    effects: dict[str, Sighting]

    @property
    def severity(self) -> Severity:
        """The highest severity."""
        sightings = (self.root, *self.effects.values())
        return "error" if any(map(_is_error, sightings)) else "warning"


def index_problems(sightings: Iterable[Sighting]) -> dict[str, Sighting]:
    """Return the problems by key. Of those with one key, the first of the worst stands for all."""
    by_key: dict[str, Sighting] = {}
    for sighting in sightings:
        if sighting.problem.reason not in _NO_TROUBLE:
            known = by_key.setdefault(key := _key_of(sighting), sighting)
            if _rank(sighting) > _rank(known):
                by_key[key] = sighting
    return by_key


def group_problems(problems: Mapping[str, Sighting]) -> dict[str, Group]:
    """Return the groups by the keys of their root causes."""
    causes = _CauseFinder(problems)
    groups: dict[str, Group] = {}
    for key, sighting in problems.items():
        chain = [key]
        while (cause := causes.of(chain[-1])) in problems and cause not in chain:
            chain.append(cause)
        group = groups.setdefault(chain[-1], Group(problems[chain[-1]], {}))
        if key != chain[-1]:
            group.effects[key] = sighting
    return groups


def is_hidden(problem: Problem, problems: Mapping[str, Sighting]) -> bool:
    """Return whether a problem's source reports another one instead, so that it may go on."""
    if problem.reason == _DISK_PRESSURE:
        return f"Node.//{problem.name}" in problems
    return problem.reason == "NoRecentBackup" and _backup_key(problem) in problems


def _disk_key(machine: str) -> str:
    return f"Server//{machine}/{DISK_FULL}"


def _backup_key(problem: Problem) -> str:
    return f"Backup/{problem.namespace}/{problem.namespace}/BackupFailed"


def _key_of(sighting: Sighting) -> str:
    problem = sighting.problem
    if (problem.kind, problem.group, problem.reason) == ("Node", "", _DISK_PRESSURE):
        return _disk_key(problem.name)
    if problem.group is not None:
        # The reason alternates, as between ContainerFailed and CrashLoopBackOff.
        return f"{problem.kind}.{problem.group}/{problem.namespace}/{problem.name}"
    if problem.kind in ("Server", "Store") and problem.reason in ("Alarm", "NearlyFull"):
        return FULL_STORE
    if problem.kind == "Snapshot" and problem.reason in _OF_SNAPSHOTS:
        return _SNAPSHOTS  # Each attempt has another name.
    if problem.kind == "Certificate":
        return f"Certificate/{sighting.server}/{problem.name}"
    # Both servers ask for a third.
    name = "" if problem.message == THIRD_NEEDED else problem.title or problem.name
    key = f"{problem.kind}/{problem.namespace}/{name}/{problem.reason}"
    return f"{key}/{problem.cause}" if problem.kind == "EtcdCluster" else key


def _is_error(sighting: Sighting) -> bool:
    return sighting.problem.severity == "error"


def _rank(sighting: Sighting) -> int:
    """Return 0 for a mere warning. Pods are evicted under disk pressure, so that is more."""
    return 2 if _is_error(sighting) else int(sighting.problem.reason == _DISK_PRESSURE)


class _CauseFinder:
    """Finds the key of the direct cause of a problem."""

    def __init__(self, problems: Mapping[str, Sighting]) -> None:
        self._problems = problems
        self._is_store_full = FULL_STORE in problems and _is_error(problems[FULL_STORE])
        self._do_snapshots_fail = _SNAPSHOTS in problems and _is_error(problems[_SNAPSHOTS])
        self._lost_nodes = {
            seen.problem.name: key
            for key, seen in problems.items()
            if (seen.problem.kind, seen.problem.reason) == ("Node", "NodeLost")
        }
        self._full_disk = min(
            (
                key
                for key, seen in problems.items()
                if seen.problem.reason in DISK_REASONS and _rank(seen)
            ),
            default="",
        )
        self._tainted_node = min(self._lost_nodes.values(), default=self._full_disk)
        self._by_cause = {
            seen.problem.subject: key
            for key, seen in problems.items()
            if seen.problem.group is not None or seen.problem.reason == SERVER_LOST
        }
        for key, seen in problems.items():
            # A pod is not listed, so the first object that it breaks stands for it.
            if seen.problem.cause:
                self._by_cause.setdefault(seen.problem.cause, key)

    def of(self, key: str) -> str:
        """Return the key of the cause, which may be no problem, or ""."""
        problem = self._problems[key].problem
        if cause := self._cause_on_machine(self._problems[key]):
            return cause
        follows_store = problem.reason in _OF_FULL_STORE or problem.next_step == FULL_STORE_STEP
        if self._is_store_full and follows_store:
            return FULL_STORE
        if self._tainted_node and problem.reason == "Unschedulable" and "taint" in problem.message:
            return self._tainted_node
        return self._cause_of_backup(problem) or self._by_cause.get(problem.cause, "")

    def _cause_of_backup(self, problem: Problem) -> str:
        if problem.reason in ("NoRecentBackup", "BackupPruneFailed"):
            return _backup_key(problem)
        if (problem.kind, problem.reason) != ("Backup", "BackupFailed"):
            return ""
        if self._do_snapshots_fail and "has failed:" in problem.message:
            return _SNAPSHOTS  # They share a location, to which a partial backup could write.
        lost = self._lost_nodes.items()
        return next((key for name, key in lost if f"node {name} " in problem.message), "")

    def _cause_on_machine(self, sighting: Sighting) -> str:
        problem = sighting.problem
        machine = problem.name if problem.kind in ("Node", "Replica") else sighting.server
        lost = f"Server//{machine}/{SERVER_LOST}"
        if problem.reason in ("NodeLost", "Disconnected") and lost in self._problems:
            return lost
        if problem.reason == "MemoryPressure":
            return f"Server//{machine}/{MEMORY_LOW}"
        if (disk := _disk_key(machine)) not in self._problems:
            return ""
        names_space = "no space" in problem.message.lower()
        is_full = _is_error(self._problems[disk])
        return disk if names_space or (is_full and problem.reason in _OF_FULL_DISK) else ""
