"""Logs of containers are read while they grow."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.cri.logs import LogFile, LogPipe

if TYPE_CHECKING:
    from pathlib import Path

TIME = b"2026-01-02T03:04:05.123456789Z"


def test_lines_are_decoded_however_they_are_cut(tmp_path: Path) -> None:
    path = tmp_path / "c.log"
    log = LogFile(path)
    assert log.read() == b""
    lines = [
        (b"stdout F", b"one two"),
        (b"stderr P", b"par"),
        (b"stderr F", b"t"),
        (b"stdout P", b""),
    ]
    data = b"".join(b"%b %b %b\n" % (TIME, tag, text) for tag, text in lines)
    text = b""
    with path.open("ab", buffering=0) as file:
        for start in range(0, len(data), 7):
            file.write(data[start : start + 7])
            text += log.read()
    log.close()
    assert text == b"one two\npart\n"


def test_what_was_read_takes_no_space(tmp_path: Path) -> None:
    """The log of a long job otherwise fills the disk, although the server has it."""
    path = tmp_path / "c.log"
    log = LogFile(path, punches_holes=True)
    line = TIME + b" stdout F " + b"x" * 1000 + b"\n"
    size = 0
    with path.open("ab", buffering=0) as file:
        for _ in range(20):
            file.write(line * 2000)
            while text := log.read():
                size += len(text)
    log.close()
    assert size == 20 * 2000 * 1001
    assert path.stat().st_blocks * 512 < path.stat().st_size / 2


@pytest.mark.parametrize(
    ("lines", "late_s", "is_suspect"), [(100, 3, True), (100, 1, False), (10, 3, False)]
)
def test_a_runtime_that_is_seconds_behind_at_the_exit_may_have_dropped_the_end(
    tmp_path: Path, lines: int, late_s: int, *, is_suspect: bool
) -> None:
    """Nothing told of that."""
    pipe = LogPipe(tmp_path / "log")
    with (tmp_path / "log").open("wb", buffering=0) as writer:
        for _ in range(lines):
            writer.write(b"%b stdout F %b\n" % (TIME, b"x" * 1000))
            assert pipe.read()
    written_at_s = 1767323045
    assert pipe.may_have_lost_end((written_at_s - late_s) * 10**9) == is_suspect
    pipe.close()
