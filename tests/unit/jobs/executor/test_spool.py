"""A log continues after a time without space, and says what is missing."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.jobs.executor.supervisor.spool import WAITING_BYTES_MAX, DiskBudget, LogSpool

if TYPE_CHECKING:
    from pathlib import Path


def test_little_output_waits_and_loses_nothing(tmp_path: Path) -> None:
    budget = DiskBudget(4)
    spool = LogSpool(tmp_path / "log", 1000, budget)
    for line in (b"one\n", b"two\n", b"three"):
        spool.write(line)
    assert spool.size == 4
    budget.left = 100
    spool.note("a note")
    assert spool.close() == b""
    assert (tmp_path / "log").read_bytes() == b"one\ntwo\nthree\n[decube: a note]\n"


def test_the_end_is_returned_if_space_never_comes(tmp_path: Path) -> None:
    spool = LogSpool(tmp_path / "log", 1 << 20, DiskBudget(0))
    spool.write(b"old")
    spool.write(b"x" * WAITING_BYTES_MAX)
    note, rest = spool.close().split(b"]\n")
    assert note.startswith(b"\n[decube: 3 bytes are missing here, because the executor holds")
    assert rest == b"x" * WAITING_BYTES_MAX


def test_waiting_output_counts_for_the_limit(tmp_path: Path) -> None:
    spool = LogSpool(tmp_path / "log", 200, DiskBudget(0))
    for _ in range(30):
        spool.write(b"123456789\n")
    tail = spool.close()
    assert len(tail) == 200
    assert tail.endswith(b"[decube: the log ends at its limit of 200 bytes]\n")
