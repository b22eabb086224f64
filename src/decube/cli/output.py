"""The output of client commands: lines, bytes, JSON and YAML."""

import json
import sys
from typing import Any, Literal

from decube.cli.encoding import can_print

OutputFormat = Literal["table", "json", "yaml", "name"]


def print_line(text: str) -> None:
    """Print one line at once: a pipe must see each change when it happens."""
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def write_bytes(content: bytes) -> None:
    """Print bytes as they are, at once."""
    sys.stdout.flush()
    sys.stdout.buffer.write(content)
    sys.stdout.buffer.flush()


def as_json(value: Any, *, indent: int | None = None) -> str:  # noqa: ANN401 - what JSON holds
    """Return JSON that standard output can encode."""
    text = json.dumps(value, indent=indent, ensure_ascii=False)
    return text if can_print(text) else json.dumps(value, indent=indent)


def as_yaml(value: Any) -> str:  # noqa: ANN401 - what JSON holds
    """Return a YAML document that standard output can encode."""
    from decube.kit.documents.manifests import to_yaml

    text = to_yaml(value, allow_unicode=True)
    return text if can_print(text) else to_yaml(value, allow_unicode=False)


def print_object(value: Any, output: str) -> None:  # noqa: ANN401 - what JSON holds
    """Print one object as JSON or YAML."""
    sys.stdout.write(as_yaml(value) if output == "yaml" else as_json(value, indent=2) + "\n")
    sys.stdout.flush()
