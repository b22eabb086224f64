"""Each rule of the server and its parts: when it fires, and when it does not."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, cast

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from decube.api.replication.problems import find_replication_problems
from decube.config.sections.snapshot import SnapshotSettings
from decube.daemon.problems.certificates import CertificateInspection
from decube.daemon.problems.server import find_quota_problems, find_server_problems
from decube.etcd_clusters.problems import find_cluster_problems
from decube.etcd_clusters.types import (
    REMOVED_REASON,
    RESTORE_REASON,
    ClusterStatus,
    KnownCluster,
    MachineStatus,
)
from decube.jobs.problems import find_failed_runs, find_missed_schedules, find_waiting_run
from decube.jobs.runs.types import Run
from decube.jobs.schedules.types import Schedule
from decube.model.replication import ReplicationState
from decube.model.timestamps import rfc3339
from decube.serving.node_info import NodeInfo
from decube.snapshots.problems import BackupState, find_failed_backup, find_old_backup
from decube.snapshots.types import SnapshotView

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.model.problems import Problem
    from decube.serving.node_info import NodeInfoSource

NOW = datetime(2026, 6, 1, tzinfo=UTC)
Fields = dict[str, Any]


def ago(hours: float) -> str:
    return rfc3339(NOW - timedelta(hours=hours))


def summary(problems: Iterable[Problem | None]) -> str:
    return ", ".join(f"{problem.severity} {problem.reason}" for problem in problems if problem)


class ReportingServer(msgspec.Struct):
    why_stopped: str = ""
    raised_alarm: str = ""
    why_degraded: str = ""
    leader: str = "b"

    def node_info(self) -> NodeInfo:
        return NodeInfo(
            node_id="a", version="1", is_leader=False, leader_addr=self.leader, address=""
        )

    def stopped(self) -> str:
        return self.why_stopped

    def alarm(self) -> str:
        return self.raised_alarm

    def degraded(self) -> str:
        return self.why_degraded


@pytest.mark.parametrize(
    ("server", "expected"),
    [
        (ReportingServer(), ""),
        (ReportingServer(why_stopped="the disk failed"), "error Unhealthy"),
        (ReportingServer(raised_alarm="NOSPACE"), "error Alarm"),
        (ReportingServer(why_degraded="a manifest is invalid"), "warning Degraded"),
        (ReportingServer(leader=""), "warning NoLeader"),
    ],
)
def test_server(server: ReportingServer, expected: str) -> None:
    assert summary(find_server_problems(cast("NodeInfoSource", server))) == expected


@pytest.mark.parametrize(
    ("size", "quota", "expected"), [(79, 100, ""), (80, 100, "warning NearlyFull"), (80, 0, "")]
)
def test_quota(size: int, quota: int, expected: str) -> None:
    assert summary(find_quota_problems(size, quota)) == expected


@pytest.mark.parametrize(
    ("first_day", "last_day", "expected"),
    [
        (-300, 65, ""),
        (-1, 6, ""),
        (-360, 5, "warning Expiring"),
        (-360, -1, "error Expired"),
        (1, 360, "error NotYetValid"),
    ],
)
def test_certificates(first_day: int, last_day: int, expected: str) -> None:
    key, name = Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string("CN=a")
    validity = NOW + timedelta(days=first_day), NOW + timedelta(days=last_day)
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, *validity).sign(
        key, None
    )
    inspection = CertificateInspection(NOW)
    inspection.add_pem("a.crt", certificate.public_bytes(Encoding.PEM), "replace it")
    assert summary(inspection.problems) == expected


def test_an_unreadable_certificate_is_reported_once() -> None:
    inspection = CertificateInspection(NOW)
    for _ in range(2):
        inspection.add_pem("a.crt", b"text", "replace it")
    assert summary(inspection.problems) == "error Unusable"


@pytest.mark.parametrize(
    ("snapshots", "uptime_s", "expected"),
    [
        ([], 60, ""),
        ([], 4 * 3600, "warning NoBackup"),
        ([("completed", 2, "1")], 60, ""),
        ([("completed", 4, "1")], 60, "warning BackupOld"),
        ([("completed", 4, "9")], 60, ""),
        ([("creating", 0, ""), ("failed", 1, ""), ("completed", 2, "1")], 60, "error BackupFailed"),
        ([("completed", 1, "1"), ("failed", 2, "")], 60, ""),
    ],
)
def test_backups(snapshots: list[tuple[Any, int, str]], uptime_s: int, expected: str) -> None:
    views = [
        SnapshotView(id="a", name="a", status=status, created_at=ago(hours), etcd_revision=revision)
        for status, hours, revision in snapshots
    ]
    state = BackupState(views, 9, uptime_s, NOW)
    found = (*find_failed_backup(state), *find_old_backup(state, SnapshotSettings()))
    assert summary(found) == expected


PEER = {"address": "b", "connected": True}


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"peers": [PEER]}, ""),
        ({"peers": [{"address": "b"}]}, "warning Disconnected"),
        ({"peers": [{**PEER, "lag_seconds": 31}]}, "warning Lagging"),
        ({"conflict": "two primaries"}, "error Conflict"),
        ({"role": "standby", "primary": PEER}, ""),
        ({"role": "standby"}, "error NoPrimary"),
        ({"role": "standby", "primary": PEER, "has_copy": False}, "warning IncompleteCopy"),
    ],
)
def test_replication(fields: Fields, expected: str) -> None:
    state = {"role": "primary", "term": 1, "revision": 1, **fields}
    found = find_replication_problems(msgspec.convert(state, ReplicationState), "a")
    assert summary(found) == expected


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, ""),
        ({"healthy": False, "reason": "no quorum"}, "error Unhealthy"),
        (
            {"machines": (MachineStatus(name="b", role="follower", healthy=False, reason="off"),)},
            "warning MemberDown",
        ),
        ({"machines": (MachineStatus(name="b", role="spare", healthy=False, reason="off"),)}, ""),
        (
            {"machines": (MachineStatus(name="b", role="leader", healthy=True, reason="alone"),)},
            "warning ManagerDown",
        ),
        (
            {
                "machines": (
                    MachineStatus(name="b", role="waiting", healthy=False, reason=REMOVED_REASON),
                )
            },
            "",
        ),
        ({"waits_for": "a machine"}, "warning Waiting"),
        ({"paused": "by ann"}, "warning Paused"),
        ({"healthy": False, "reason": RESTORE_REASON}, "error Restoring"),
        ({"backup_problem": "no space"}, "warning BackupFailed"),
        (None, "error Unreachable"),
    ],
)
def test_etcd_clusters(fields: Fields | None, expected: str) -> None:
    well = ClusterStatus(
        machine="a", cluster_id="1", size=3, healthy=True, tolerates=1, machines=()
    )
    status = None if fields is None else msgspec.structs.replace(well, **fields)
    assert summary(find_cluster_problems(KnownCluster(status=status))) == expected


@pytest.mark.parametrize(
    ("last", "missed", "is_paused", "expected"),
    [
        (ago(1), "", False, ""),
        (ago(48), ago(48), False, "error Missed"),
        (ago(1), ago(2), False, "warning Missed"),
        (ago(1), ago(48), False, ""),
        (ago(1), ago(1), True, ""),
    ],
)
def test_schedules(last: str, missed: str, *, is_paused: bool, expected: str) -> None:
    status = {"last_time": last, "last_missed_time": missed}
    fields = {"metadata": {"name": "a"}, "spec": {"paused": is_paused}, "status": status}
    assert summary(find_missed_schedules([msgspec.convert(fields, Schedule)], NOW)) == expected


def a_run(name: str, status: Fields, hours: float = 1, **spec: object) -> Run:
    metadata = {"name": name, "creationTimestamp": ago(hours)}
    fields = {"metadata": metadata, "spec": {"job": "build", **spec}, "status": status}
    return msgspec.convert(fields, Run)


def test_the_latest_failure_stands_for_those_of_its_job_within_a_day() -> None:
    runs = [
        a_run(f"run-{hours}", {"state": "FAILED", "finished_at": ago(hours), "exit_code": 3})
        for hours in (2, 1, 25)
    ]
    step = a_run("step", {"state": "FAILED", "finished_at": ago(0)}, parent="workflow")
    (problem,) = find_failed_runs([*runs, step], NOW)
    assert (problem.name, problem.message) == ("run-1", "exit code 3; 1 more failed within a day")


def test_the_note_of_a_recreated_run_does_not_hide_its_exit_code() -> None:
    status = {"state": "FAILED", "finished_at": ago(1), "exit_code": 3, "reason": "recreated"}
    (problem,) = find_failed_runs([a_run("a", status, is_recreated=True)], NOW)
    assert problem.message == "exit code 3; recreated"


def a_workflow(**status: object) -> Run:
    return a_run("a", {"state": "RUNNING", **status}, is_workflow=True)


@pytest.mark.parametrize(
    ("run", "expected"),
    [
        (a_run("a", {}, hours=0), ""),
        (a_run("a", {}), "warning NoExecutor"),
        (a_run("a", {"is_blocked": True}), "warning Blocked"),
        (a_run("a", {"is_in_doubt": True}), "warning InDoubt"),
        (a_workflow(), ""),
        (a_workflow(reason="a bug"), "warning Stalled"),
        (a_workflow(steps=[{"name": "b", "waiting_since": ago(1)}]), "warning AwaitingMachines"),
        (
            a_workflow(steps=[{"name": "b", "state": "AWAITING_APPROVAL"}]),
            "warning AwaitingApproval",
        ),
    ],
)
def test_waiting_runs(run: Run, expected: str) -> None:
    assert summary([find_waiting_run(run, lambda _: "no executor", NOW)]) == expected
