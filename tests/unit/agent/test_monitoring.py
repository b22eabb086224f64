"""What an agent keeps of logs, and how it delivers its reports."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.unit.agent.runtime.test_plan import instance, sandbox

from decube.agent.monitoring.last_logs import LastLogRecorder, read_last_lines
from decube.agent.monitoring.outbox import Outbox
from decube.kit.clock import ManualClock
from decube.kit.errors import Invalid, Unavailable

if TYPE_CHECKING:
    from pathlib import Path


class Note(msgspec.Struct, array_like=True):
    text: str


def test_the_last_lines_are_whole_and_continue_from_a_rotated_file(tmp_path: Path) -> None:
    log = tmp_path / "0.log"
    (tmp_path / "0.log.1").write_bytes(b"t0 stdout F %b\nt1 stdout P long \n" % (b"x" * 70_000))
    log.write_bytes(b"t2 stdout F line\nt3 stderr F \nt4 stdout P no end\nt5 std")
    assert read_last_lines(log, 1 << 16) == (("t1", "long line"), ("t3", ""), ("t4", "no end"))


async def test_an_orphan_is_as_old_as_its_sandbox(tmp_path: Path) -> None:
    """A late restart made it seem to belong to a new namespace of its name, which got its log."""
    (directory := tmp_path / "shop_web_u" / "a").mkdir(parents=True)
    (directory / "0.log").write_text("t0 stdout F private\n")
    recorder, created = LastLogRecorder("one", tmp_path, tmp_path, ManualClock()), []
    pod = {"metadata": {"namespace": "shop", "name": "web", "uid": "u"}, "spec": {"containers": []}}

    async def post(body: bytes) -> None:
        created.append(msgspec.json.decode(body)["pod"]["created_s"])

    await recorder.record(pod, [instance("a", created_ns=10**18)], "", [sandbox()])
    await recorder.outbox.deliver(post, set())
    assert created == [0]


async def test_a_log_with_secrets_is_not_kept(tmp_path: Path) -> None:
    """For a day, viewers could read what a job on the runtime `kubernetes` had printed."""
    (directory := tmp_path / "shop_job_u" / "a").mkdir(parents=True)
    (directory / "0.log").write_text("t0 stdout F hunter2\n")
    recorder, reports = LastLogRecorder("one", tmp_path, tmp_path, ManualClock()), []
    metadata = {"namespace": "shop", "name": "job", "uid": "u"}
    labels = {"decube.io/log-secret": "job"}

    async def post(body: bytes) -> None:
        reports.append(body)

    pod = {"metadata": metadata | {"labels": labels}, "spec": {"containers": []}}
    await recorder.record(pod, [instance("a")], "")
    orphan = {"metadata": metadata, "spec": {"containers": []}}
    await recorder.record(orphan, [instance("a")], "", [replace(sandbox(), labels=labels)])
    await recorder.outbox.deliver(post, set())
    assert reports == []


async def test_reports_outlive_an_outage_and_a_restart_but_expire(tmp_path: Path) -> None:
    clock, received, delivered = ManualClock(), [], set[int]()
    errors = [Invalid("malformed"), Unavailable("down")]

    async def post(body: bytes) -> None:
        if errors:
            raise errors.pop()
        received.append(body)

    for text in ("expired", "kept", "rejected"):
        await clock.advance(40)
        outbox = Outbox(tmp_path, "/", 60, clock)
        await outbox.add(Note(text))
    with pytest.raises(Unavailable):
        await outbox.deliver(post, delivered)
    await outbox.deliver(post, delivered)
    await outbox.deliver(post, delivered)
    assert received == [b'["kept"]']


async def test_a_new_report_overtakes_a_backlog(tmp_path: Path) -> None:
    outbox, received = Outbox(tmp_path, "/", 60, ManualClock()), list[bytes]()

    async def post(body: bytes) -> None:
        if not received:
            await outbox.add(Note("new"))
        received.append(body)

    for text in ("oldest", "old"):
        await outbox.add(Note(text))
    await outbox.deliver(post, set())
    assert received == [b'["old"]', b'["new"]', b'["oldest"]']


async def test_a_report_that_cannot_be_saved_is_delivered(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    outbox, received = Outbox(tmp_path / "file" / "outbox", "/", 60, ManualClock()), []

    async def post(body: bytes) -> None:
        received.append(body)

    await outbox.add(Note("evicted"))
    await outbox.deliver(post, set())
    assert received == [b'["evicted"]']
