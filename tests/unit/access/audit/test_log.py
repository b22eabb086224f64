"""The audit log has one line for each request, loses none silently, and blocks nobody."""

from __future__ import annotations

import json
import threading
from typing import TYPE_CHECKING, Any

import pytest
from structlog.testing import capture_logs
from tests.support.access.policies import action, user
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.access.audit.entries import AuditEntry
from decube.access.audit.log import ENTRIES_WAITING_MAX, AuditLog
from decube.access.audit.policy import AuditPolicy, AuditRule, default_policy
from decube.kit.log_file import RotatedFile, Rotation

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

METADATA = default_policy("metadata")
BODIES = default_policy("request-response")


class Output:
    """Keeps lines; rejects them while `error` is set, and waits while `is_open` is not."""

    def __init__(self) -> None:
        self.text = b""
        self.error: OSError | None = None
        self.rejected = 0
        self.is_open = threading.Event()
        self.is_open.set()

    def write(self, lines: bytes) -> None:
        assert self.is_open.wait(WAIT_S_MAX)
        if self.error is not None:
            self.rejected += 1
            raise self.error
        self.text += lines

    def reopen(self) -> None:
        self.text += b'"reopened"\n'

    def close(self) -> None:
        self.text += b'"closed"\n'


def entry(number: int = 1, **fields: Any) -> AuditEntry:  # noqa: ANN401
    default = {
        "request_id": f"r{number}",
        "user": user("jane", "ops"),
        "address": "10.0.0.7",
        "action": action("delete pods", "team", "web"),
        "is_allowed": True,
        "status": 200,
        "duration_s": 0.0012345,
    }
    return AuditEntry(**{**default, **fields})


@pytest.fixture
def normal_log() -> Iterator[list[Any]]:
    with capture_logs() as captured:
        yield captured


def events(captured: list[Any]) -> list[str]:
    return [line["event"] for line in captured]


def lines(output: Output) -> list[Any]:
    return [json.loads(line) for line in output.text.splitlines()]


def logged(policy: AuditPolicy, *entries: AuditEntry) -> list[Any]:
    """Return the lines of entries."""
    output = Output()
    log = AuditLog(output, policy, body_bytes_max=1000)
    for each in entries:
        log.record(each)
    log.close()
    return lines(output)[:-1]


def test_an_entry_has_who_did_what_from_where_and_the_result() -> None:
    rejected = entry(2, is_allowed=False, status=403, reason="jane may not delete pods web")
    first, second = logged(METADATA, entry(), rejected)
    assert first.pop("timestamp").endswith("Z")
    assert first == {
        "level": "info",
        "logger": "decube.audit",
        "event": "request",
        "request_id": "r1",
        "user": "jane",
        "groups": ["system:authenticated", "ops"],
        "authentication": "token",
        "address": "10.0.0.7",
        "verb": "delete",
        "resource": "pods",
        "namespace": "team",
        "name": "web",
        "result": "allowed",
        "status": 200,
        "duration_ms": 1.234,
    }
    assert (second["result"], second["status"]) == ("refused", 403)
    assert second["reason"] == "jane may not delete pods web"


def test_a_stream_has_an_entry_at_its_start() -> None:
    started = entry(stage="response-started")
    assert [line["event"] for line in logged(METADATA, started, entry())] == [
        "stream started",
        "request",
    ]
    without = AuditPolicy((AuditRule("Metadata"),), omit_stages=("ResponseStarted",))
    assert [line["event"] for line in logged(without, started, entry())] == ["request"]


def test_bodies_are_logged_only_if_configured_and_without_secrets() -> None:
    body = b'{"name": "web", "password": "hunter2"}'
    with_bodies = entry(request_body=body, response_body=b'{"token": "abc"}')
    (line,) = logged(METADATA, with_bodies)
    assert "request_body" not in line
    (line,) = logged(default_policy("request"), with_bodies)
    assert line["request_body"] == {"name": "web", "password": "********"}
    assert "response_body" not in line
    (line,) = logged(BODIES, with_bodies)
    assert line["response_body"] == {"token": "********"}


def test_of_a_large_body_and_of_one_that_is_not_json_only_the_size_is_logged() -> None:
    large = entry(request_body=b'{"a": "' + b"x" * 1000 + b'"}', response_body=b"\xff\xfe")
    (line,) = logged(BODIES, large)
    assert (line["request_body"], line["response_body"]) == ({"bytes": 1009}, {"bytes": 2})


def test_text_that_is_not_utf_8_does_not_end_the_log() -> None:
    odd = entry(1, user=user("j\udc80ne", "g\udc81"))
    first, second = logged(METADATA, odd, entry(2))
    assert (first["user"], first["groups"][1]) == ("j\\udc80ne", "g\\udc81")
    assert second["request_id"] == "r2"


def test_a_stop_writes_everything_that_was_recorded(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    log = AuditLog(RotatedFile(path, Rotation(max_size_bytes=1 << 20)), METADATA)
    for number in range(ENTRIES_WAITING_MAX):
        log.record(entry(number))
    log.close()
    files = sorted(tmp_path.iterdir(), key=lambda file: (file == path, file.name))
    text = b"".join(file.read_bytes() for file in files)
    ids = [json.loads(line)["request_id"] for line in text.splitlines()]
    assert ids == [f"r{number}" for number in range(ENTRIES_WAITING_MAX)]
    assert len(files) > 1
    assert (log.entries_lost, log.entries_written) == (0, ENTRIES_WAITING_MAX)


def test_lost_entries_are_reported_in_both_logs(normal_log: list[Any]) -> None:
    output = Output()
    output.is_open.clear()
    log = AuditLog(output, METADATA)
    log.record(entry())
    wait_until(lambda: not log._queue, "the thread writes the first entry")
    for number in range(ENTRIES_WAITING_MAX + 7):
        log.record(entry(number))
    assert log.entries_lost == 7
    assert events(normal_log) == ["the audit log cannot be written in time: entries are lost"]
    output.is_open.set()
    log.close()
    notices = [line for line in lines(output) if "entries" in line]
    assert [(line["event"], line["entries"]) for line in notices] == [
        ("audit entries were lost", 7)
    ]
    assert log.entries_written == 1 + ENTRIES_WAITING_MAX
    assert events(normal_log)[1:] == ["audit entries were lost"]


def test_entries_wait_while_the_disk_rejects_them(
    normal_log: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("decube.access.audit.log.RETRY_S", 0.01)
    output = Output()
    output.error = OSError(28, "No space left on device")
    log = AuditLog(output, METADATA)
    log.record(entry())
    wait_until(lambda: output.rejected > 3, "the thread tries again")
    assert events(normal_log) == ["cannot write the audit log"]
    output.error = None
    log.close()
    assert [line["request_id"] for line in lines(output)[:-1]] == ["r1"]


def test_a_stop_during_an_error_ends_and_reports_the_loss(normal_log: list[Any]) -> None:
    output = Output()
    output.error = OSError(28, "No space left on device")
    log = AuditLog(output, METADATA)
    log.record(entry(1))
    log.record(entry(2))
    log.close()
    assert log.entries_lost == 2
    assert "audit entries were lost at the end" in events(normal_log)


def test_a_hangup_reopens_the_file() -> None:
    output = Output()
    log = AuditLog(output, METADATA)
    log.reopen()
    wait_until(lambda: output.text, "the thread reopens the file")
    log.close()
    assert lines(output) == ["reopened", "closed"]
