"""The settings decide where the audit log goes and what it has."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from prometheus_client import CollectorRegistry
from tests.support.access.policies import action, user
from tests.support.waiting import wait_until

from decube.access.audit.entries import AuditEntry
from decube.access.audit.log import open_audit_log
from decube.config.load import load
from decube.kit.errors import Invalid
from decube.kit.log_file import reopen_logs

if TYPE_CHECKING:
    from pathlib import Path

    from decube.access.audit.log import AuditLog
    from decube.config.sections.access import AuditSettings


def settings(**variables: str) -> AuditSettings:
    environment = {f"DECUBE_ACCESS_AUDIT_{name.upper()}": text for name, text in variables.items()}
    return load(environment=environment).settings.access.audit


def record(log: AuditLog, number: int = 1) -> None:
    entry = AuditEntry(
        request_id=f"r{number}",
        user=user("jane"),
        address="127.0.0.1",
        action=action("create pods", "x"),
        is_allowed=True,
        status=201,
        request_body=b'{"name": "web"}',
    )
    log.record(entry)


def test_with_access_control_the_log_is_in_the_data_directory(tmp_path: Path) -> None:
    wanted = settings()
    assert wanted.is_on(is_access_controlled=True)
    assert not wanted.is_on(is_access_controlled=False)
    assert not settings(output="none").is_on(is_access_controlled=True)
    assert settings(output="stdout").is_on(is_access_controlled=False)
    metrics = CollectorRegistry()
    log = open_audit_log(wanted, tmp_path, metrics)
    record(log)
    log.close()
    (line,) = (tmp_path / "audit.log").read_text().splitlines()
    assert json.loads(line)["resource"] == "pods"
    assert metrics.get_sample_value("decube_audit_entries_total") == 1
    assert metrics.get_sample_value("decube_audit_entries_lost_total") == 0


def test_a_hangup_creates_a_moved_file_again(tmp_path: Path) -> None:
    path = tmp_path / "a.log"
    log = open_audit_log(settings(output=str(path)), tmp_path, CollectorRegistry())
    path.rename(tmp_path / "a.log.1")
    reopen_logs()
    wait_until(path.exists, "the log has a new file")
    log.close()


def test_entries_go_to_stdout(tmp_path: Path, capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    log = open_audit_log(settings(output="stdout"), tmp_path, CollectorRegistry())
    record(log)
    log.close()
    assert json.loads(capfdbinary.readouterr().out)["request_id"] == "r1"


def test_the_settings_limit_bodies_and_files(tmp_path: Path) -> None:
    wanted = settings(
        output=str(tmp_path / "a.log"),
        level="request",
        max_body_bytes="10",
        max_size="1",
        max_backups="2",
        max_age="7",
    )
    old = tmp_path / "a-2020-01-01T00-00-00.000.log"
    old.touch()
    log = open_audit_log(wanted, tmp_path, CollectorRegistry())
    for number in range(12_000):
        record(log, number)
    log.close()
    # More than 3 MiB: three full files, of which two stay, and the last one.
    assert len(list(tmp_path.iterdir())) == 3
    assert not old.exists()
    first = (tmp_path / "a.log").read_text().splitlines()[0]
    assert json.loads(first)["request_body"] == {"bytes": 15}


def test_a_policy_file_replaces_the_level(tmp_path: Path) -> None:
    policy = tmp_path / "policy.yaml"
    policy.write_text("rules: [{level: None, users: [jane]}, {level: Metadata}]")
    wanted = settings(output=str(tmp_path / "a.log"), policy_file=str(policy))
    log = open_audit_log(wanted, tmp_path, CollectorRegistry())
    record(log)
    log.close()
    assert (tmp_path / "a.log").read_text() == ""


def test_a_file_that_cannot_be_written_is_rejected_with_the_setting(tmp_path: Path) -> None:
    wanted = settings(output=str(tmp_path / "missing" / "a.log"))
    with pytest.raises(Invalid, match="no such file") as rejected:
        open_audit_log(wanted, tmp_path, CollectorRegistry())
    assert rejected.value.field == "access.audit.output"
