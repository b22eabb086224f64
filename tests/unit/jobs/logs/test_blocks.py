"""Blocks of many logs: found quickly, merged when they are small, and removed when they are old."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.support.jobs.logs import DAY_S, LOG, RUN, logs_in, text_of

from decube.archives.location.directory import DirectoryLocation
from decube.jobs.logs.blocks import (
    ENDED,
    HEADER_BYTES,
    BlockIndex,
    LogChunk,
    LogId,
    coalesce,
    encode_block,
    index_bytes,
)
from decube.kit.clock import ManualClock
from decube.kit.errors import Corrupt

if TYPE_CHECKING:
    from pathlib import Path

CONTENT = b"0123456789"
ranges = st.tuples(st.integers(0, 3), st.integers(0, 10), st.integers(0, 10))


@given(st.lists(ranges))
def test_merged_pieces_have_each_byte_once(parts: list[tuple[int, int, int]]) -> None:
    chunks = [
        LogChunk(LogId(RUN + run, 1), min(ends), CONTENT[min(ends) : max(ends)])
        for run, *ends in parts
    ]
    result = coalesce(chunks)
    block = b"".join(encode_block(result))
    end = HEADER_BYTES + index_bytes(block, "test")
    index = BlockIndex(block[HEADER_BYTES:end])
    assert list(index.chunks(block)) == result
    for run in range(4):
        log = LogId(RUN + run, 1)
        given = {
            byte
            for chunk in chunks
            if chunk.log == log
            for byte in range(chunk.offset, chunk.offset + len(chunk.content))
        }
        kept = []
        for offset, position, length, _ in index.locations(log):
            assert block[position : position + length] == CONTENT[offset : offset + length]
            kept += range(offset, offset + length)
        assert kept == sorted(given)


def test_a_file_that_is_not_a_block_is_rejected() -> None:
    with pytest.raises(Corrupt, match="x is not a block of logs"):
        index_bytes(b"something else, longer than a head", "x")


async def test_small_blocks_are_merged(tmp_path: Path) -> None:
    clock = ManualClock()
    logs = logs_in(DirectoryLocation(tmp_path), clock=clock)
    for number in range(100):
        await logs.writer.append(LOG, number, b"x", is_end=False)
        await logs.writer.append(LogId(RUN + number, 2), 0, b"other")
        await logs.writer.flush()
        await logs.compactor.merge()
    assert len(_files(tmp_path)) < 30
    await clock.advance(61)
    await logs.compactor.merge()
    assert len(_files(tmp_path)) == 1
    assert await text_of(logs) == b"x" * 100
    assert await text_of(logs, LogId(RUN + 99, 2)) == b"other"


async def test_a_reader_finds_blocks_that_another_server_merges(tmp_path: Path) -> None:
    clock = ManualClock()
    writer = logs_in(DirectoryLocation(tmp_path), is_shared=True, clock=clock)
    reader = logs_in(DirectoryLocation(tmp_path), is_shared=True, clock=clock)
    for number in range(16):
        await writer.writer.append(LOG, number, b"x")
        await writer.writer.flush()
    assert await text_of(reader) == b"x" * 16
    await writer.compactor.merge()
    assert len(_files(tmp_path)) == 1
    assert await text_of(reader) == b"x" * 16


async def test_a_missing_or_damaged_file_affects_only_its_logs(tmp_path: Path) -> None:
    clock = ManualClock()
    logs = logs_in(DirectoryLocation(tmp_path), clock=clock)
    other = LogId(RUN, 2)
    files: list[Path] = []
    for log in (LOG, other, LogId(RUN, 3)):
        await logs.writer.append(log, 0, b"text")
        await logs.writer.flush()
        files += set(_files(tmp_path)) - set(files)
    damaged, missing, _ = files
    damaged.write_bytes(b"something else")
    missing.unlink()
    await clock.advance(61)
    await logs.compactor.merge()
    restarted = logs_in(DirectoryLocation(tmp_path))
    assert await text_of(restarted, LogId(RUN, 3)) == b"text"
    assert await text_of(restarted, LOG) == b""


async def test_logs_are_removed_after_the_history(tmp_path: Path) -> None:
    logs = logs_in(DirectoryLocation(tmp_path))
    old = LogId(int((datetime.now(UTC) - timedelta(days=60)).timestamp() * 1000) << 20, 1)  # noqa: TID251
    new = LogId(int(datetime.now(UTC).timestamp() * 1000) << 20, 1)  # noqa: TID251
    for log in (old, new):
        await logs.writer.append(log, 0, b"text")
    await logs.writer.flush()
    # A run that was queued long ago, but wrote just now, is kept.
    assert await logs.storage.remove_old(30 * DAY_S) == 0
    assert await logs.storage.remove_old(0) == 1
    assert [await text_of(logs_in(DirectoryLocation(tmp_path)), log) for log in (old, new)] == [
        b"",
        b"text",
    ]


async def test_an_empty_log_has_an_end(tmp_path: Path) -> None:
    logs = logs_in(DirectoryLocation(tmp_path))
    await logs.storage.save([LogChunk(LOG, 0, b"", ENDED)])
    assert await logs.reader.state(LOG) == (0, True)


def _files(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if path.is_file()]
