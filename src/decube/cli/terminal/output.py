"""The output of client commands: lines, bytes, JSON and YAML."""

import json
import sys
from collections.abc import Mapping, Sized
from typing import Any, Literal

from decube.kit.text import format_size as format_size  # noqa: PLC0414 - part of this interface

OutputFormat = Literal["table", "json", "yaml", "name"]


def print_line(text: str) -> None:
    """Print and flush one line, so that a pipe sees each change immediately."""
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def write_bytes(content: bytes) -> None:
    """Write and flush raw bytes."""
    sys.stdout.flush()
    sys.stdout.buffer.write(content)
    sys.stdout.buffer.flush()


def as_json(value: Any, *, indent: int | None = None) -> str:  # noqa: ANN401 - what JSON holds
    """Return JSON that standard output can encode."""
    text = json.dumps(value, indent=indent, ensure_ascii=False)
    return text if can_stdout_encode(text) else json.dumps(value, indent=indent)


def as_yaml(value: Any) -> str:  # noqa: ANN401 - what JSON holds
    """Return a YAML document that standard output can encode."""
    from decube.kit.documents.manifests import to_yaml

    text = to_yaml(value, allow_unicode=True)
    return text if can_stdout_encode(text) else to_yaml(value, allow_unicode=False)


def print_object(value: Any, output: str) -> None:  # noqa: ANN401 - what JSON holds
    """Print one object as JSON or YAML."""
    sys.stdout.write(as_yaml(value) if output == "yaml" else as_json(value, indent=2) + "\n")
    sys.stdout.flush()


def print_list(field: str, items: Sized, output: str) -> None:
    """Print items as JSON or YAML, in an object with their `count`."""
    print_object({field: items, "count": len(items)}, output)


def print_stream_item(value: Any, output: str) -> None:  # noqa: ANN401 - what JSON holds
    """Print one of several objects, as a line of JSON or a YAML document."""
    print_line(f"---\n{as_yaml(value)[:-1]}" if output == "yaml" else as_json(value))


def print_separator(output: str, count: int) -> None:
    """Start the next of `count` objects, if they are several YAML documents."""
    if output == "yaml" and count > 1:
        print_line("---")


def format_pairs(pairs: Mapping[str, str], separator: str = ",") -> str:
    """Format labels or arguments in the order of their names: `app=web,tier=1`."""
    return separator.join(f"{name}={value}" for name, value in sorted(pairs.items()))


def can_stdout_encode(text: str) -> bool:
    """Return whether standard output can encode a string."""
    try:
        text.encode(sys.stdout.encoding or "utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return False
    return True


def log_to_stderr() -> None:
    """Log to stderr, for commands that run until a signal: an unread pipe would block them."""
    from decube.kit import logging

    logging.configure(level="info", form="auto", output="stderr")
