"""The logs of a replicated database's instances, as users read them."""

from __future__ import annotations

import json

import pytest

from decube.kube.databases.log_lines import readable_line

ENTRY = {"level": "info", "ts": "2027-01-01T00:00:00Z", "logger": "postgres", "msg": "record"}
RECORD = {
    "log_time": "00:00:00 UTC",
    "process_id": "25",
    "error_severity": "ERROR",
    "message": "division by zero",
    "query": "SELECT 1/0",
}


@pytest.mark.parametrize("timestamp", ["", "2027-01-01T00:00:00.1Z "])
def test_a_record_of_postgres_looks_as_under_docker(timestamp: str) -> None:
    line = timestamp + json.dumps(ENTRY | {"record": RECORD})
    assert readable_line(line.encode()).decode().splitlines() == [
        f"{timestamp}00:00:00 UTC [25] ERROR:  division by zero",
        f"{timestamp}00:00:00 UTC [25] STATEMENT:  SELECT 1/0",
    ]


def test_a_message_of_the_operator_keeps_its_error() -> None:
    line = json.dumps(ENTRY | {"logger": "manager", "msg": "cannot start", "error": "no space"})
    expected = b"2027-01-01T00:00:00Z [manager] info: cannot start: no space"
    assert readable_line(line.encode()) == expected


@pytest.mark.parametrize(
    "line", [b"", b"panic: oops", b"\xff", b"{}", json.dumps(ENTRY | {"record": {"a": 1}}).encode()]
)
def test_any_other_line_stays(line: bytes) -> None:
    assert readable_line(line) == line
