"""Blocks of many logs: found quickly, merged when they are small, and removed when they are old."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.support.job_logs import DAY_S, LOG, RUN, logs_in, text_of

from decube.archives.location.directory import DirectoryLocation
from decube.kit.clock import ManualClock
from decube.kit.errors import Corrupt
from decube.parts.jobs.logs.blocks import (
    ENDED,
    HEAD_BYTES,
    BlockIndex,
    LogId,
    Piece,
    encode_block,
    index_bytes,
    merged,
)

if TYPE_CHECKING:
    from pathlib import Path

CONTENT = b"0123456789"
ranges = st.tuples(st.integers(0, 3), st.integers(0, 10), st.integers(0, 10))


@given(st.lists(ranges))
def test_merged_pieces_have_each_byte_once(parts: list[tuple[int, int, int]]) -> None:
    pieces = [
        Piece(LogId(RUN + run, 1), min(ends), CONTENT[min(ends) : max(ends)])
        for run, *ends in parts
    ]
    result = merged(pieces)
    block = b"".join(encode_block(result))
    end = HEAD_BYTES + index_bytes(block, "test")
    index = BlockIndex(block[HEAD_BYTES:end])
    assert list(index.pieces(block)) == result
    for run in range(4):
        log = LogId(RUN + run, 1)
        given = {
            byte
            for piece in pieces
            if piece.log == log
            for byte in range(piece.offset, piece.offset + len(piece.content))
        }
        kept = []
        for offset, position, length, _ in index.places(log):
            assert block[position : position + length] == CONTENT[offset : offset + length]
            kept += range(offset, offset + length)
        assert kept == sorted(given)


def test_a_file_that_is_not_a_block_is_refused() -> None:
    with pytest.raises(Corrupt, match="x is not a block of logs"):
        index_bytes(b"something else, longer than a head", "x")


async def test_small_blocks_are_merged(tmp_path: Path) -> None:
    clock = ManualClock()
    logs = logs_in(DirectoryLocation(tmp_path), clock=clock)
    for number in range(100):
        await logs.appending.append(LOG, number, b"x", is_end=False)
        await logs.appending.append(LogId(RUN + number, 2), 0, b"other")
        await logs.appending.save()
        await logs.merging.merge()
    assert len(_files(tmp_path)) < 30
    await clock.advance(61)
    await logs.merging.merge()
    assert len(_files(tmp_path)) == 1
    assert await text_of(logs) == b"x" * 100
    assert await text_of(logs, LogId(RUN + 99, 2)) == b"other"


async def test_a_reader_finds_blocks_that_another_server_merges(tmp_path: Path) -> None:
    clock = ManualClock()
    writer = logs_in(DirectoryLocation(tmp_path), is_shared=True, clock=clock)
    reader = logs_in(DirectoryLocation(tmp_path), is_shared=True, clock=clock)
    for number in range(16):
        await writer.appending.append(LOG, number, b"x")
        await writer.appending.save()
    assert await text_of(reader) == b"x" * 16
    await writer.merging.merge()
    assert len(_files(tmp_path)) == 1
    assert await text_of(reader) == b"x" * 16


async def test_a_missing_or_damaged_file_affects_only_its_logs(tmp_path: Path) -> None:
    clock = ManualClock()
    logs = logs_in(DirectoryLocation(tmp_path), clock=clock)
    other = LogId(RUN, 2)
    for log in (LOG, other, LogId(RUN, 3)):
        await logs.appending.append(log, 0, b"text")
        await logs.appending.save()
    damaged, missing, _ = sorted(_files(tmp_path), key=lambda path: path.stat().st_mtime_ns)
    damaged.write_bytes(b"something else")
    missing.unlink()
    await clock.advance(61)
    await logs.merging.merge()
    restarted = logs_in(DirectoryLocation(tmp_path))
    assert await text_of(restarted, LogId(RUN, 3)) == b"text"
    assert await text_of(restarted, LOG) == b""


async def test_logs_are_removed_after_the_history(tmp_path: Path) -> None:
    logs = logs_in(DirectoryLocation(tmp_path))
    old = LogId(int((datetime.now(UTC) - timedelta(days=60)).timestamp() * 1000) << 20, 1)  # noqa: TID251
    new = LogId(int(datetime.now(UTC).timestamp() * 1000) << 20, 1)  # noqa: TID251
    for log in (old, new):
        await logs.appending.append(log, 0, b"text")
    await logs.appending.save()
    # A run that was queued long ago, but wrote just now, is kept.
    assert await logs.saved.remove_old(30 * DAY_S) == 0
    assert await logs.saved.remove_old(0) == 1
    assert [await text_of(logs_in(DirectoryLocation(tmp_path)), log) for log in (old, new)] == [
        b"",
        b"text",
    ]


async def test_an_empty_log_has_an_end(tmp_path: Path) -> None:
    logs = logs_in(DirectoryLocation(tmp_path))
    await logs.saved.save([Piece(LOG, 0, b"", ENDED)])
    assert await logs.reading.state(LOG) == (0, True)


def _files(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if path.is_file()]
