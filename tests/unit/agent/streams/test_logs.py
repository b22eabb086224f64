"""Clients get the part of a log that their `PodLogOptions` select."""

from __future__ import annotations

import asyncio
import io
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest

from decube.agent.garbage_collection import _rotate_log_file
from decube.agent.runtime.logs import offset_of_last_lines
from decube.agent.streams.logs import LogFormatter, _send_log_file, parse_log_options
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
LINES = [
    b"2026-01-02T03:04:01.000000001Z stdout F one",
    b"2026-01-02T03:04:02.000000001Z stderr P tw",
    b"2026-01-02T03:04:03.000000001Z stderr F o",
]


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("", b"one\ntwo\n"),
        ("sinceSeconds=2", b"o\n"),
        ("sinceTime=2026-01-02T04%3A04%3A02%2B01%3A00", b"two\n"),
        ("timestamps=true&sinceSeconds=2", b"2026-01-02T03:04:03.000000001Z o\n"),
    ],
)
def test_the_prefix_of_the_runtime_is_removed(query: str, text: bytes) -> None:
    assert LogFormatter(parse_log_options(query, NOW)).format(LINES) == text


def test_times_of_a_log_can_have_any_zone() -> None:
    """`--since` was wrong by hours on machines whose zone is not UTC."""
    lines = [
        b"2026-01-02T05:04:01.5+02:00 stdout F old",
        b"2026-01-01T22:04:04.123456789-05:00 stdout F new",
    ]
    assert LogFormatter(parse_log_options("sinceSeconds=2", NOW)).format(lines) == b"new\n"


def test_invalid_parameters_are_rejected() -> None:
    for query in ("tailLines=x", "sinceTime=yesterday", "limitBytes=-1", f"sinceSeconds={10**12}"):
        with pytest.raises(Invalid):
            parse_log_options(query, NOW)


@pytest.mark.parametrize("number", [0, 1, 2, 3, 5_000, 20_000])
def test_the_last_lines_are_found(number: int) -> None:
    lines = [f"line {index}\n".encode() for index in range(10_000)]
    file = io.BytesIO(b"".join(lines))
    file.seek(offset_of_last_lines(file, number))
    assert file.read() == b"".join(lines[max(0, len(lines) - number) :] if number else [])


def test_a_line_has_one_timestamp_of_a_fixed_width() -> None:
    """Lines above 16 KiB had further timestamps in their text, and the widths varied."""
    formatter = LogFormatter(parse_log_options("timestamps=true", NOW))
    reads = (
        [b"2026-01-02T03:04:01.5Z stdout P a"],
        [b"2026-01-02T03:04:02.5Z stdout F b", b"2026-01-02T05:04:03+02:00 stdout F c"],
    )
    assert b"".join(map(formatter.format, reads)) == (
        b"2026-01-02T03:04:01.500000000Z ab\n2026-01-02T05:04:03.000000000+02:00 c\n"
    )


async def test_a_slow_follower_gets_each_rotated_file(tmp_path: Path) -> None:
    log, output = tmp_path / "0.log", bytearray()

    def start_log(text: object) -> None:
        if log.exists():
            _rotate_log_file(log)
        log.write_text(f"2026-01-01T00:00:00Z stdout F {text}\n")

    async def send_slowly(data: bytes) -> None:
        for number in () if output else (2, 3, 4):
            start_log(number)
        output.extend(data)

    start_log("before the request")
    start_log(1)
    client = SimpleNamespace(send_response_bytes=send_slowly, is_closed=False)
    options = parse_log_options("follow=true", datetime(2026, 1, 1, tzinfo=UTC))
    await _send_log_file(log, options, partial(asyncio.sleep, 0, result=False), client)
    assert output == b"1\n2\n3\n4\n"


async def test_a_tail_has_no_lines_that_are_written_meanwhile(tmp_path: Path) -> None:
    """`--tail=1` returned two lines."""
    log, output = tmp_path / "0.log", bytearray()
    log.write_bytes(b"\n".join([*LINES[:1] * 2, b""]))

    async def send(data: bytes) -> None:
        if not output:
            log.write_bytes(log.read_bytes() + LINES[2] + b"\n")
        output.extend(data)

    client = SimpleNamespace(send_response_bytes=send, is_closed=False)
    options = parse_log_options("tailLines=1", NOW)
    await _send_log_file(log, options, partial(asyncio.sleep, 0, result=True), client)
    assert output == b"one\n"
