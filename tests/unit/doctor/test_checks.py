"""Checks cannot hide each other, and reports contain no secrets."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

import pytest

from decube.doctor.checks import machine
from decube.doctor.checks.cluster import check_server
from decube.doctor.checks.network import is_proxied
from decube.doctor.checks.problems import results_for_problems
from decube.doctor.findings import Check, Result, run_checks
from decube.doctor.redaction import Redactor
from decube.doctor.target import Target
from decube.installation.layout import UPDATER_UNIT, Layout
from decube.installation.server_list import prepare_first_server
from decube.installation.steps import write_file
from decube.installation.units import HEADER
from decube.kit.errors import Unavailable
from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


def test_a_check_that_hangs_or_fails_becomes_a_finding(tmp_path: Path) -> None:
    released = threading.Event()

    def hang(_: Target) -> Iterator[Result]:
        released.wait()
        yield Result("ok", "too late")

    def fail(_: Target) -> Iterator[Result]:
        yield Result("ok", "first")
        raise Unavailable("no response")

    checks = [Check("a", hang), Check("b", fail), Check("c", hang, applies=lambda _: False)]
    findings = run_checks(checks, Target(layout=Layout(tmp_path), environment={}), timeout_s=1)
    released.set()
    assert [(finding.check, finding.severity, finding.message) for finding in findings] == [
        ("a", "warning", "the check did not end in 1 s"),
        ("b", "ok", "first"),
        ("b", "warning", "cannot check: no response"),
    ]


def test_the_advice_on_release_keys_is_not_masked(tmp_path: Path) -> None:
    """It showed `decube upgrade ******** requires a signature`."""
    (result,) = machine.check_release_keys(Target(layout=Layout(tmp_path), environment={}))
    assert "not verified" in result.message
    assert Redactor([]).redact(result.message) == result.message


@pytest.mark.parametrize(
    ("host", "no_proxy", "expected"),
    [
        ("192.0.2.7", "", True),
        ("192.0.2.7", "localhost, 192.0.2.0/24", False),
        ("192.0.2.7", "192.0.2.70", True),
        ("m1.example.org", ".example.org", False),
        ("m1.example.org", "ample.org", True),
        ("m1.example.org", "*", False),
        ("127.0.0.1", "", False),
    ],
)
def test_no_proxy_is_read_as_go_reads_it(host: str, no_proxy: str, *, expected: bool) -> None:
    assert is_proxied(host, {"https_proxy": "http://proxy:3128", "NO_PROXY": no_proxy}) is expected


@pytest.mark.parametrize(
    "text",
    [
        'before {"event": "x", "password": "two hunter words"} after',
        r'before "{\"token\":\"hunter\"}" after',
        "before AWS_SECRET_ACCESS_KEY=hunter after",
        "before https://user:hunter@proxy:3128 after",
        "before -----BEGIN EC PRIVATE KEY-----\nhunter\n-----END EC PRIVATE KEY----- after",
        f"before 0123456789.hunter{'x' * 26}.{'a' * 64} after",
        'before a "hunter" b after',
        r"before a \"hunter\" b after",
        "before a+%22hunter%22+b after",
        "before a%20%22hunter%22%20b after",
    ],
)
def test_secrets_are_masked_and_the_text_around_them_stays(text: str) -> None:
    redacted = Redactor(['a "hunter" b', "-----BEGIN EC PRIVATE KEY-----"]).redact(text)
    assert "hunter" not in redacted
    assert redacted.startswith("before ")
    assert redacted.endswith(" after")


def test_a_server_without_its_disk_is_explained(tmp_path: Path) -> None:
    """The only remedy was `systemctl start`, which fails the unit's assertion."""
    layout = Layout(tmp_path)
    target = Target(layout=layout, environment={})
    assert not list(machine.check_server_data(target))
    write_file(layout.units / "decube.service", HEADER.encode())
    layout.server_data.mkdir(parents=True)
    (result,) = machine.check_server_data(target)
    assert "mount its disk" in result.remedy
    prepare_first_server(layout.server_data, "one", "192.0.2.1")
    assert not list(machine.check_server_data(target))


def test_the_base64_of_a_secret_is_masked_to_its_end() -> None:
    assert Redactor(["hunter22"]).redact("aHVudGVyMjI=") == "********"


def test_a_missing_server_is_not_passed_over_in_silence(tmp_path: Path) -> None:
    """The doctor checked nothing, and said only that it had found no problems."""
    results = check_server(Target(layout=Layout(tmp_path), environment={}))
    assert [result.severity for result in results] == ["skipped"]


@pytest.mark.parametrize(("code", "severity"), [(0, "ok"), (1, "error")])
def test_the_updater_may_restart_after_a_plan(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int, severity: str
) -> None:
    """`decube doctor` right after an upgrade of all machines ended with an error."""
    shown = (
        "LoadState=loaded UnitFileState=enabled NeedDaemonReload=no ActiveState=activating "
        f"SubState=auto-restart MainPID=0 NRestarts=1 ExecMainStatus={code} StatusText= "
        "ExecMainStartTimestampMonotonic=0"
    )
    for name, script in (("systemctl", f"printf '%s\\n' {shown}"), ("journalctl", "")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    target = Target(layout=Layout(tmp_path), environment={})
    (result,) = machine._find_service_problems(target, UPDATER_UNIT)
    assert result.severity == severity


def test_checks_that_fail_alike_share_one_warning() -> None:
    """While the store was down, seven of them buried the error that named it."""
    problems = [
        Problem(
            kind=kind, resource=resource, name=name, severity="warning", reason="A", message="fails"
        )
        for kind, resource in (("Check", "problems"), ("Pod", "pods"))
        for name in ("a", "b")
    ]
    assert results_for_problems(problems) == [
        Result("warning", message, "")
        for message in ("Pod a: fails", "Pod b: fails", "Check a, b: fails")
    ]
