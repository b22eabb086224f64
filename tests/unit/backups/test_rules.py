"""The pure rules: retention, the plan of a backup, problems, and key files."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from decube.backups.moves.requests import select_backup
from decube.backups.protocol import relative_path
from decube.backups.retention import expired_backups
from decube.backups.server import key_files
from decube.backups.server.backup_plan import BackupPlan, plan_backup
from decube.backups.server.problems import ClusterState, find_problems
from decube.backups.types import (
    Backup,
    MoveRequest,
    OperationList,
    Retention,
    Schedule,
    ScheduleRequest,
    Volume,
)
from decube.backups.writers import group_claims
from decube.jobs.schedules.recurrence import parse_cron
from decube.kit.errors import Invalid, NotFound
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
)

NOW = datetime(2026, 3, 31, 12, tzinfo=UTC)
NAMESPACE: Any = {"metadata": {"name": "shop", "uid": "ns"}}


def backup(hours_ago: float, phase: Any = "Succeeded", **fields: Any) -> Backup:  # noqa: ANN401
    time = NOW - timedelta(hours=hours_ago)
    identity = {"id": f"{hours_ago}", "namespace": "shop", "namespace_uid": "ns", "user": "eve"}
    volumes = (Volume(name="data", state="Saved"),)
    return Backup(
        **identity | fields, phase=phase, created_at=time, updated_at=time, volumes=volumes
    )


def claim(hours_ago: float = 1000, **annotations: str) -> Any:  # noqa: ANN401
    created = (NOW - timedelta(hours=hours_ago)).isoformat()
    metadata = {"name": "data", "namespace": "shop", "uid": "c", "creationTimestamp": created}
    return {
        "metadata": metadata | {"annotations": prefixed(annotations)},
        "spec": {"volumeName": "pv"},
    }


def volume(claim_uid: str = "c") -> Any:  # noqa: ANN401
    metadata = new_local_volume_metadata("one", "pv", VolumeDirectoryState.PRESENT)
    spec = {**local_volume_path_and_affinity("one", "pv"), "claimRef": {"uid": claim_uid}}
    return {"metadata": metadata, "spec": spec}


def pod(source: Any = None, **annotations: str) -> Any:  # noqa: ANN401
    return {
        "metadata": {"name": "db", "uid": "p", "annotations": prefixed(annotations)},
        "spec": {
            "nodeName": "one",
            "containers": [{"name": "main", "volumeMounts": [{"name": "v"}]}],
            "volumes": [
                {"name": "v", **(source or {"persistentVolumeClaim": {"claimName": "data"}})}
            ],
        },
    }


def prefixed(annotations: dict[str, str]) -> dict[str, str]:
    return {f"backups.decube.io/{k.replace('_', '-')}": v for k, v in annotations.items()}


def plan(*pods: Any, persistent: Any = None) -> BackupPlan:  # noqa: ANN401
    return plan_backup([claim()], {"pv": persistent or volume()}, pods)


def reasons(*backups: Backup, cron: str = "", of_claim: Any = None) -> list[str]:  # noqa: ANN401
    since = NOW - timedelta(days=100)
    schedule = Schedule(
        namespace="",
        namespace_uid="",
        user="eve",
        spec=ScheduleRequest(cron=cron),
        set_at=since,
        fired_at=since,
    )
    schedules, claims = {"": schedule} if cron else {}, [of_claim or claim()]
    state = ClusterState(NOW, backups, schedules, [NAMESPACE], claims, [volume()], [], parse_cron)
    return [problem.reason for problem in find_problems(state)]


def kept(backups: list[Backup], **rules: int) -> list[str]:
    keep = Retention(**{"last": 0, "daily": 0, "weekly": 0, "monthly": 0} | rules)
    expired = expired_backups(backups, keep, UTC)
    return [found.id for found in backups if found not in expired]


def test_retention_keeps_the_last_backup_of_each_period() -> None:
    backups = [backup(hours) for hours in range(0, 24 * 70, 6)]
    assert kept(backups) == ["0"]
    assert kept(backups, last=2, daily=3) == ["0", "6", "18", "42"]
    assert kept(backups, monthly=2) == ["0", "738"]


def test_extra_backups_displace_none_that_was_on_time_and_for_a_day_no_other() -> None:
    """Three deployments after a mistake let the last good backup of that day expire."""
    extras = [backup(hours, is_extra=True) for hours in (0, 1, 2, 3, 25)]
    on_time = [backup(hours) for hours in (4, 28, 52)]
    assert kept(extras + on_time, last=1, daily=2) == ["0", "1", "2", "3", "25", "4", "28"]
    assert kept(extras + on_time, last=1) == ["0", "1", "2", "3", "4"]
    assert len(kept([backup(n / 10, is_extra=True) for n in range(200)])) == 50


def test_partial_backups_displace_no_complete_one() -> None:
    backups = [backup(0, "Partial"), backup(1, "Partial"), backup(2), backup(3)]
    assert kept(backups, last=1, daily=1) == ["0", "2"]


def test_a_claim_does_not_get_the_files_of_a_volume_that_it_only_names() -> None:
    planned = plan(persistent=volume("another"))
    assert (planned.volumes["data"].state, planned.sources) == ("Failed", {})


@pytest.mark.parametrize("kind", ["csi", "nfs", "hostPath", "local", "iscsi"])
def test_a_claim_that_cannot_be_saved_is_named(kind: str) -> None:
    other = {"metadata": {"name": "pv"}, "spec": {kind: {}, "claimRef": {"uid": "c"}}}
    assert plan(persistent=other).volumes["data"].state == "Skipped"


@pytest.mark.parametrize("kind", ["csi", "nfs", "hostPath"])
def test_a_pod_s_own_volume_is_named(kind: str) -> None:
    """An inline CSI volume, such as an SMB share, was left out silently."""
    assert f"{kind} volume v is skipped" in plan(pod({kind: {}})).errors[0]
    assert not plan(pod({kind: {}}, exclude_volumes="v")).errors


def test_a_read_only_source_needs_no_backup() -> None:
    assert not plan(pod({"csi": {"readOnly": True}}), pod({"nfs": {"readOnly": True}})).errors


def test_one_pod_does_not_exclude_the_volume_of_another() -> None:
    """A Job that only read a database's volume, and excluded it, ended its backups silently."""
    reader, ended = pod(exclude_volumes="v"), {"status": {"phase": "Succeeded"}}
    assert plan(reader).volumes["data"].state == "Excluded"
    assert plan(reader | ended).volumes["data"].state == "Excluded"
    assert plan(reader, pod() | ended).volumes["data"].state == "Excluded"
    assert plan(reader, pod()).sources
    assert plan(reader | ended, pod()).sources


@pytest.mark.parametrize(
    "annotations",
    [
        {"befor": "true"},
        {"before": '["a", 1]'},
        {"timeout": "soon"},
        {"container": "other"},
        {"from": "v/../other"},
        {"from": "unknown/copy"},
    ],
)
def test_a_wrong_annotation_saves_no_inconsistent_files(annotations: dict[str, str]) -> None:
    planned = plan(pod(**annotations))
    assert planned.errors[0].startswith("pod db: ")
    assert (planned.volumes["data"].state, planned.sources) == ("Failed", {})


@pytest.mark.parametrize(
    ("text", "command"),
    [
        ('[ "/bin/dump", "-v" ]', ("/bin/dump", "-v")),
        ('[ "$A" = b ] && dump', ("sh", "-ec", '[ "$A" = b ] && dump')),
    ],
)
def test_a_hook_is_an_array_or_a_script(text: str, command: tuple[str, ...]) -> None:
    assert plan(pod(before=text)).hooks["one"][0].before == command


@pytest.mark.parametrize("path", ["", "/", "..", "a/../../b", "a\0"])
def test_a_path_stays_in_its_volume(path: str) -> None:
    with pytest.raises(Invalid):
        relative_path(path)


def test_a_recovery_takes_an_earlier_namespace_s_backup_only_by_its_id() -> None:
    """An administrator's recovery gave a team the files of the name's previous owner."""
    earlier = backup(2, namespace_uid="earlier")

    def select(*backups: Backup, id_: str = "") -> Backup:
        request = MoveRequest(volume="data", backup=id_)
        return select_backup(OperationList(operations=[*backups]), request, ["data"], "ns")

    assert select(backup(1), earlier).id == "1"
    assert select(backup(1, "Failed"), earlier, id_="2") == earlier
    with pytest.raises(NotFound, match="--backup 2"):
        select(backup(1, "Failed"), earlier)


def test_a_recovery_takes_the_backup_whose_files_the_namespace_has_got() -> None:
    """It refused the backup from which a deleted namespace was restored."""

    def earlier(hours_ago: int, **restored_into: str) -> Backup:
        volumes = (Volume(name=n, state="Saved", restored_into=u) for n, u in restored_into.items())
        return replace(backup(hours_ago, namespace_uid="earlier"), volumes=tuple(volumes))

    def select(*backups: Backup) -> Backup:
        listed = OperationList(operations=[*backups])
        return select_backup(listed, MoveRequest(volume="data"), ["data", "wal"], "ns")

    assert select(earlier(1, data="", wal=""), earlier(2, data="ns", wal="ns")).id == "2"
    for other in ("", "a previous owner"):
        with pytest.raises(NotFound, match="--backup 2"):
            select(earlier(2, data="ns", wal=other))


def test_a_volume_needs_a_recent_backup() -> None:
    assert reasons() == reasons(backup(27)) == ["NoRecentBackup"]
    assert reasons(backup(25)) == reasons(of_claim=claim(exclude="true")) == []
    assert reasons(of_claim=claim(1)) == []
    assert reasons(backup(2), of_claim=claim(1)) == ["NoRecentBackup"]
    assert reasons(backup(1, namespace_uid="earlier")) == ["NoRecentBackup"]
    assert reasons(backup(50), cron="@weekly") == []
    assert reasons(backup(8), cron="@hourly") == ["NoRecentBackup"]


def test_failures_are_one_problem_until_a_success() -> None:
    assert reasons(backup(1, "Failed"), backup(2, "Partial"), backup(99)) == ["BackupFailed"]
    assert reasons(backup(1), backup(2, "Failed")) == []
    assert reasons(backup(1), backup(2, "Deleting", errors=("locked",))) == ["BackupPruneFailed"]
    assert reasons(backup(1, damage="a pack is missing")) == ["BackupDamaged"]


def test_a_cancelled_backup_is_a_failure_only_for_a_schedule() -> None:
    cancelled = backup(1, "Failed", cancelled_by="eve")
    assert reasons(cancelled, backup(2)) == []
    assert reasons(cancelled, backup(2, "Failed")) == ["BackupFailed"]
    assert reasons(cancelled, backup(99)) == ["NoRecentBackup"]
    assert reasons(replace(cancelled, schedule="shop"), backup(2)) == ["BackupFailed"]


def test_only_its_password_opens_a_key_file() -> None:
    master = key_files.new_master_key()
    content = key_files.encode_key_file(master, "right", NOW)
    assert key_files.open_key_file(content, "right") == master
    assert key_files.open_key_file(content, "wrong") is None
    assert key_files.open_key_file(content[:-9], "right") is None


def test_there_are_99_irreducible_polynomials_of_degree_10() -> None:
    assert sum(map(key_files.is_irreducible, range(1 << 10, 1 << 11))) == 99


def test_annotations_name_a_volume_by_its_claim_too() -> None:
    """The volumes in the pods of a Compose file have generated names."""
    assert plan(pod(**{"from": "data/dump"})).sources["one"][0].directory == "dump"
    assert plan(pod(exclude_volumes="data")).volumes["data"].state == "Excluded"
    assert "its claims are: data" in plan(pod(**{"from": "date/dump"})).errors[0]


def test_the_shortest_freeze_limit_applies() -> None:
    def plan_with(text: str) -> BackupPlan:
        return plan_backup([claim(freeze_limit=text)], {"pv": volume()}, [pod(freeze_limit="1m")])

    assert [plan_with(text).sources["one"][0].freeze_s_max for text in ("5s", "2m")] == [5, 60]
    assert "freeze-limit must be a duration" in plan_with("long").volumes["data"].message


def test_pods_that_write_to_the_same_claims_are_frozen_together() -> None:
    def writer(*claims: str, reads: str = "") -> Any:  # noqa: ANN401
        mounts = [{"name": name, "readOnly": name == reads} for name in claims]
        volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]
        return {"spec": {"containers": [{"volumeMounts": mounts}], "volumes": volumes}}

    pods = [writer("a", "b"), writer("c", "d"), writer("b", "c", "e", reads="e")]
    assert group_claims("abcde", pods) == [["a", "b", "c", "d"], ["e"]]
