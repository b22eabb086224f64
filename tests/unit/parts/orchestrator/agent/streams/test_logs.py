"""Clients get the part of a log that they want, and old logs go."""

from __future__ import annotations

import io
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import pytest

from decube.containers.types import Image
from decube.kit.errors import Invalid
from decube.parts.orchestrator.agent.garbage_collection import _rotate, images_to_remove
from decube.parts.orchestrator.agent.runtime.logs import tail_offset
from decube.parts.orchestrator.agent.streams.logs import format_lines, parse_log_options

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
def test_texts_without_what_the_runtime_adds(query: str, text: bytes) -> None:
    assert b"".join(format_lines(LINES, parse_log_options(query, NOW))) == text


def test_times_of_a_log_can_have_any_zone() -> None:
    """`--since` was wrong by hours on machines whose zone is not UTC."""
    lines = [
        b"2026-01-02T05:04:01.5+02:00 stdout F old",
        b"2026-01-01T22:04:04.123456789-05:00 stdout F new",
    ]
    assert b"".join(format_lines(lines, parse_log_options("sinceSeconds=2", NOW))) == b"new\n"


def test_wrong_parameters_are_refused() -> None:
    for query in ("tailLines=x", "sinceTime=yesterday", "limitBytes=-1", f"sinceSeconds={10**12}"):
        with pytest.raises(Invalid):
            parse_log_options(query, NOW)


@pytest.mark.parametrize("number", [0, 1, 2, 3, 5_000, 20_000])
def test_the_last_lines_are_found(number: int) -> None:
    lines = [f"line {place}\n".encode() for place in range(10_000)]
    file = io.BytesIO(b"".join(lines))
    file.seek(tail_offset(file, number))
    assert file.read() == b"".join(lines[max(0, len(lines) - number) :] if number else [])


def test_old_logs_are_removed(tmp_path: Path) -> None:
    log = tmp_path / "0.log"
    for number in range(12):
        log.write_text(str(number))
        _rotate(log)
    assert {file.read_text() for file in tmp_path.iterdir()} == {"8", "9", "10", "11"}


def test_images_go_in_the_order_of_their_last_use() -> None:
    images = [Image(id=name, names=(), size_bytes=100, user="", is_pinned=False) for name in "abc"]
    used = {"a": 3.0, "b": 1.0, "c": 2.0}
    assert [one.id for one in images_to_remove(images, used, 150)] == ["b", "c"]
    assert images_to_remove(images, used, 0) == []
