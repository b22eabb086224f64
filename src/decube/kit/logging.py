"""Structured logs with one schema for Python and Rust.

Every event has `timestamp` (RFC 3339, UTC, microseconds), `level` (debug, info, warning, error,
critical), `logger` (a dotted name) and `event` (lower case). Further fields have the details.
`json` is one object per line, `console` is for people. Fields whose name indicates a secret are
masked.

All events go through the standard library's root handler, so lines of libraries look the same. The
caller's thread writes to stdout and stderr, with one `write` per line. `log_file` writes to files
in its own thread.
"""

from __future__ import annotations

import json
import logging
import re
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.kit.errors import Invalid
from decube.kit.log_file import LogFileHandler, Rotation, log_files

if TYPE_CHECKING:
    from collections.abc import Mapping, MutableMapping

    EventDict = MutableMapping[str, Any]

MASK: Final = "********"

_HEAD: Final = ("timestamp", "level", "logger", "event")
_LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.WARNING,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}
_GO_LEVELS: Final = {"trace": "debug", "fatal": "error", "panic": "error"}
_SECRET: Final = re.compile(
    r"password|passwd|secret|authorization|private_key|(^|_)token$", re.IGNORECASE
)
_DEFAULT_ROTATION: Final = Rotation()
_RUST_FIELDS_RESERVED: Final = frozenset({*_HEAD, "exc_info", "exception"})


def configure(
    *, level: str, form: str, output: str, rotation: Rotation = _DEFAULT_ROTATION
) -> None:
    """Send the logs of this process to `output`: `stdout`, `stderr` or the path of a file.

    `form` is `json`, `console`, or `auto` (console on a terminal). A file is rotated. Can be called
    again. Raises `Invalid` if the file cannot be written.
    """
    handler = _open_log_handler(output, rotation)
    on_terminal = isinstance(handler, logging.StreamHandler) and handler.stream.isatty()
    as_json = form == "json" or (form == "auto" and not on_terminal)
    handler.setFormatter(_create_formatter(as_json=as_json, colors=on_terminal))
    root = logging.getLogger()
    replaced = log_files()
    root.handlers[:] = [handler]
    for old in replaced:
        old.close()
    root.setLevel(_LEVELS[level])
    # It logs every start and request, which DeCube logs itself.
    logging.getLogger("asyncio").setLevel(max(_LEVELS[level], logging.WARNING))
    # A log that cannot be written must not stop the server or fill stderr.
    logging.raiseExceptions = False
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.stdlib.ProcessorFormatter.wrap_for_formatter,
        ],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.make_filtering_bound_logger(_LEVELS[level]),
        cache_logger_on_first_use=False,
    )


def parse_go_log_level(text: str) -> str:
    """Map a Go program's log level, such as `fatal`, to ours. Raises `ValueError`."""
    level = text.lower()
    level = _GO_LEVELS.get(level, level)
    if level not in _LEVELS:
        raise ValueError(f'"{text}" is not a log level: use one of {", ".join(_LEVELS)}')
    return level


def forward_core_log_event(
    wall_s: float, level: str, target: str, event: str, fields: Mapping[str, object]
) -> None:
    """Log an event of the Rust core with its original time."""
    name = target.replace("::", ".")
    logger = logging.getLogger(name)
    level_number = _LEVELS[level]
    if not logger.isEnabledFor(level_number):
        return
    extra = {
        f"{key}_" if key in _RUST_FIELDS_RESERVED else key: value for key, value in fields.items()
    }
    record = logging.LogRecord(name, level_number, "", 0, event, None, None)
    record.created = wall_s
    record.fields = extra
    logger.handle(record)


def _open_log_handler(
    output: str, rotation: Rotation
) -> logging.StreamHandler[Any] | LogFileHandler:
    if output in ("stdout", "stderr"):
        return logging.StreamHandler(getattr(sys, output))
    try:
        return LogFileHandler(Path(output), rotation)
    except OSError as error:
        raise Invalid(
            f"cannot write the log file {output}: {error.strerror}",
            field="logging.output",
            hint="create its directory, or select another file or stdout with logging.output",
        ) from error


def _create_formatter(*, as_json: bool, colors: bool) -> logging.Formatter:
    renderer: structlog.types.Processor
    if as_json:
        renderer = structlog.processors.JSONRenderer(serializer=_to_json)
    else:
        # With rich, the default also prints local variables, which can be passwords.
        renderer = structlog.dev.ConsoleRenderer(
            colors=colors, pad_event_to=0, exception_formatter=structlog.dev.plain_traceback
        )
    exceptions = [structlog.processors.format_exc_info] if as_json else []
    return structlog.stdlib.ProcessorFormatter(
        processors=[
            _copy_log_record_fields,
            structlog.stdlib.ProcessorFormatter.remove_processors_meta,
            _mask_secrets,
            *exceptions,
            _order_log_fields,
            renderer,
        ]
    )


def _copy_log_record_fields(_logger: object, _method: str, event: EventDict) -> EventDict:
    """Copy time, level and logger from the record, also for lines of libraries."""
    record: logging.LogRecord = event["_record"]
    timestamp = datetime.fromtimestamp(record.created, UTC)
    event["timestamp"] = timestamp.isoformat(timespec="microseconds").replace("+00:00", "Z")
    event["level"] = record.levelname.lower()
    event["logger"] = record.name
    event.update(getattr(record, "fields", {}))
    if record.exc_info and "exc_info" not in event:
        event["exc_info"] = record.exc_info
    return event


def _mask_secrets(_logger: object, _method: str, event: EventDict) -> EventDict:
    for key in event:
        if event[key] and _SECRET.search(key):
            event[key] = MASK
    return event


def _order_log_fields(_logger: object, _method: str, event: EventDict) -> EventDict:
    head = {key: event[key] for key in _HEAD if key in event}
    return {**head, **{key: value for key, value in event.items() if key not in head}}


def _to_json(value: object, **_options: object) -> str:
    return json.dumps(value, ensure_ascii=False, default=str)
