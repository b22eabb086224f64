"""Turns the JSON that an instance of a replicated database logs into the lines of PostgreSQL."""

from __future__ import annotations

import re
from typing import Final

import msgspec

_TIMESTAMP: Final = re.compile(rb"(?:\d{4}-\S+ )?")
"""That of `--timestamps`."""


class _Record(msgspec.Struct):
    log_time: str
    error_severity: str
    process_id: str = ""
    message: str = ""
    detail: str = ""
    hint: str = ""
    context: str = ""
    query: str = ""


class _Entry(msgspec.Struct):
    ts: str
    level: str
    msg: str
    logger: str = "operator"
    error: str = ""
    record: _Record | None = None


def readable_line(line: bytes) -> bytes:
    """Return one line as one or more. One of any other form stays as it is."""
    start = match.end() if (match := _TIMESTAMP.match(line)) else 0
    try:
        entry = msgspec.json.decode(line[start:], type=_Entry)
    except msgspec.DecodeError, UnicodeDecodeError:
        return line
    if (record := entry.record) is None:
        message = f"{entry.msg}: {entry.error}" if entry.error else entry.msg
        return line[:start] + f"{entry.ts} [{entry.logger}] {entry.level}: {message}".encode()
    parts = {
        record.error_severity: record.message,
        "DETAIL": record.detail,
        "HINT": record.hint,
        "CONTEXT": record.context,
        "STATEMENT": record.query,
    }
    prefix = f"{record.log_time} [{record.process_id}]"
    texts = (f"{prefix} {label}:  {text}" for label, text in parts.items() if text)
    return b"\n".join(line[:start] + text.encode() for text in texts)
