"""Generates the reference page, the default file and the JSON schema from the settings."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, get_args

import msgspec

from decube.config.keys import Key, keys, sections, setting_value
from decube.config.sources import CLIENT_VARIABLES
from decube.kit.durations import Duration
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from decube.config.load import LoadedSettings

MASK: Final = "********"

_TYPE_NAMES: Final = {
    str: "text",
    int: "integer",
    bool: "boolean",
    Duration: "duration",
    Address: "address",
}

_HEAD: Final = """\
# Configuration

<!-- Generated from src/decube/config/settings.py by tools/gendocs.py; do not edit. -->

`decube up` reads its settings from these sources. Later ones override earlier ones:

1. the defaults below,
2. a YAML file: `--config FILE` or `DECUBE_CONFIG`,
3. environment variables: `DECUBE_` and the key in capitals, with dots as underscores; commas
   separate the items of a list,
4. flags: those of `decube up`, and `--set KEY=VALUE` for any key.

Unknown keys, unknown variables and invalid values are rejected by name. One warning at the start
names all keys that have no effect, with the reason.

| command | does |
|---|---|
| `decube config show` | prints each value and its origin |
| `decube config check` | checks the settings, and warns about dangerous ones |
| `decube config default` | prints a file with all defaults |
| `decube config schema` | prints a JSON schema for editors |

An empty variable counts as not set, unless the empty string is valid for its key. Quotes around
a value are removed, except from secrets.

Durations are written as in Go: `1h30m`, `5s`, `100ms`, `0`; days are `7d`. Sizes in bytes may have
a unit: `512MiB`, `4GiB`. Addresses are `host:port`; `:8080`
listens on all interfaces, and port 0 selects a free port, which `node.json` in the data directory
contains. By default only this machine can connect. [Turn on TLS](../operate/tls.md) before you
listen on other interfaces.
"""


def type_name(key: Key) -> str:
    """Return the name of a key's type for the reference page."""
    kind = key.bare_type
    choices = [choice for choice in get_args(kind) if isinstance(choice, str)]
    if choices:
        return " \\| ".join(f"`{choice}`" if choice else '`""`' for choice in choices)
    return f"list: {_TYPE_NAMES[get_args(kind)[0]]}" if key.is_list else _TYPE_NAMES[kind]


def to_json_value(value: object) -> Any:  # noqa: ANN401 - what JSON and YAML hold
    """Convert a setting's value to a JSON-compatible one."""
    if isinstance(value, Duration):
        return value.short
    if isinstance(value, Address):
        return str(value)
    if isinstance(value, tuple):
        return [to_json_value(element) for element in value]
    return value


def render_reference_page() -> str:
    """Return docs/reference/configuration.md."""
    parts = [_HEAD]
    for section, struct in sections().items():
        rows = [key for key in keys().values() if key.path.rpartition(".")[0] == section]
        if not rows:
            continue
        parts.append(f"\n## {section}\n\n{struct.__doc__}\n\n")
        parts.append("| key | type | default | meaning |\n|---|---|---|---|\n")
        for key in rows:
            default = json.dumps(to_json_value(key.default), ensure_ascii=False)
            meaning = key.description
            parts.append(f"| `{key.path}` | {type_name(key)} | `{default}` | {meaning} |\n")
    parts.append("\n## Other variables\n\n| variable | meaning |\n|---|---|\n")
    parts += [f"| `{name}` | {meaning} |\n" for name, meaning in CLIENT_VARIABLES.items()]
    parts.append(
        "\nVariables that Kubernetes and Docker set for a Service or container named `decube...`,\n"
        "like `DECUBE_SERVICE_HOST` and `DECUBE_PORT=tcp://...`, are ignored.\n"
    )
    return "".join(parts)


def render_default_file() -> str:
    """Return a file with every key at its default, each explained."""
    lines = ["# All settings at their defaults. Keep what you change, delete the rest."]
    for section, struct in sections().items():
        depth = section.count(".")
        lines.append("")
        lines.append("  " * depth + f"{section.rpartition('.')[2]}:  # {struct.__doc__}")
        indent = "  " * (depth + 1)
        for key in keys().values():
            parent, _, name = key.path.rpartition(".")
            if parent == section:
                lines.append(f"{indent}# {key.description}")
                lines.append(f"{indent}{name}: {json.dumps(to_json_value(key.default))}")
    return "\n".join(lines) + "\n"


def json_schema() -> dict[str, Any]:
    """Return the JSON schema of the file."""
    root: dict[str, Any] = {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "DeCube configuration",
        **_object_schema(
            "The configuration file of decube up. What is left out has its default; "
            "environment variables (DECUBE_...) and flags override the file."
        ),
    }
    schemas = {"": root}
    for section, struct in sections().items():
        parent, _, name = section.rpartition(".")
        schemas[section] = schemas[parent]["properties"][name] = _object_schema(struct.__doc__)
    for key in keys().values():
        section, _, name = key.path.rpartition(".")
        key_schema = msgspec.json.schema(key.annotation, schema_hook=_schema_for_type)
        schemas[section]["properties"][name] = {**key_schema, "default": to_json_value(key.default)}
    return root


def _object_schema(description: str | None) -> dict[str, Any]:
    # A section without keys is read as null by YAML, and is fine.
    return {
        "type": ["object", "null"],
        "description": description,
        "additionalProperties": False,
        "properties": {},
    }


def values_with_origins(
    loaded: LoadedSettings, *, changed_only: bool = False
) -> dict[str, tuple[Any, str]]:
    """Return each key's value and origin, with secrets masked."""
    result = {}
    for path, key in keys().items():
        value = to_json_value(setting_value(loaded.settings, path))
        if changed_only and value == to_json_value(key.default):
            continue
        result[path] = (MASK if key.secret and value else value, loaded.origins[path])
    return result


def nested_values(loaded: LoadedSettings, *, changed_only: bool = False) -> dict[str, Any]:
    """Return the values nested as in the configuration file, with secrets masked."""
    root: dict[str, Any] = {}
    for path, (value, _) in values_with_origins(loaded, changed_only=changed_only).items():
        section = root
        *parents, name = path.split(".")
        for parent in parents:
            section = section.setdefault(parent, {})
        section[name] = value
    return root


def _schema_for_type(kind: type) -> dict[str, Any]:
    if kind is Duration:
        return {"type": "string", "examples": ["1h30m", "5s", "100ms", "0"]}
    if kind is Address:
        return {"type": "string", "examples": ["127.0.0.1:8080", "[::1]:8080", ":8080"]}
    raise NotImplementedError(kind)
