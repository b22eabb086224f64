"""The output of `decube kv`: keys, values and changes."""

import base64
from collections.abc import Sequence
from typing import Annotated, Any, Literal

from decube.cli.arguments import to_printable_line
from decube.cli.options import OUTPUT
from decube.cli.terminal.output import print_line, print_object, print_stream_item, write_bytes
from decube.cli.terminal.table import print_table
from decube.store.types import Event, KeyValue, Revision, format_lease_id

KvOutput = Annotated[Literal["simple", "json", "yaml"], OUTPUT]
PrintKvOutput = Annotated[Literal["simple", "table", "json", "yaml", "name"], OUTPUT]


def key_value_to_json(kv: KeyValue) -> dict[str, Any]:
    """Return a key-value pair as a JSON object."""
    fields: dict[str, Any] = {
        **_text_or_base64_field("key", kv.key),
        **_text_or_base64_field("value", kv.value),
    }
    fields["create_revision"] = kv.create_revision
    fields["mod_revision"] = kv.mod_revision
    fields["version"] = kv.version
    if kv.lease:
        fields["lease"] = format_lease_id(kv.lease)
    return fields


def print_key_values(
    kvs: Sequence[KeyValue],
    output: str,
    *,
    keys_only: bool = False,
    revision: Revision | None = None,
) -> None:
    """Print keys and values; `simple` writes their bytes as they are.

    With `keys_only`, each key is one line, and unprintable characters are escaped. JSON has
    the exact bytes of each key.
    """
    if output in ("json", "yaml"):
        fields: dict[str, Any] = {} if revision is None else {"revision": revision}
        fields |= {"kvs": [key_value_to_json(kv) for kv in kvs], "count": len(kvs)}
        print_object(fields, "yaml" if output == "yaml" else "json")
    elif output == "table":
        columns = ("KEY", "VALUE", "VERSION", "CREATED", "MODIFIED", "LEASE")
        print_table(columns, [_key_value_table_row(kv) for kv in kvs])
    else:
        for kv in kvs:
            if keys_only or output == "name":
                print_line(to_printable_line(kv.key))
            else:
                write_bytes(kv.key + b"\n" + kv.value + b"\n")


def print_event_header(output: str) -> None:
    """Print the header of the table of watch events."""
    if output == "table":
        print_line(_format_event_line("EVENT", "REVISION", "KEY"))


def print_events(events: Sequence[Event], output: str) -> None:
    """Print and flush watch events."""
    for event in events:
        verb = "DELETE" if event.deleted else "PUT"
        if output in ("json", "yaml"):
            print_stream_item(_event_to_json(verb, event), output)
        elif output == "table":
            print_line(
                _format_event_line(
                    verb, str(event.kv.mod_revision), to_printable_line(event.kv.key)
                )
            )
        elif output == "name":
            print_line(to_printable_line(event.kv.key))
        else:
            previous = [event.previous.key, event.previous.value] if event.previous else []
            lines = [verb.encode(), *previous, event.kv.key]
            lines += [] if event.deleted else [event.kv.value]
            write_bytes(b"\n".join(lines) + b"\n")


def _format_event_line(verb: str, revision: str, key: str) -> str:
    return f"{verb:6}  {revision:>10}  {key}"


def _event_to_json(verb: str, event: Event) -> dict[str, Any]:
    fields: dict[str, Any] = {"type": verb}
    if event.deleted:
        fields["kv"] = {
            **_text_or_base64_field("key", event.kv.key),
            "mod_revision": event.kv.mod_revision,
        }
    else:
        fields["kv"] = key_value_to_json(event.kv)
    if event.previous is not None:
        fields["previous"] = key_value_to_json(event.previous)
    return fields


def _key_value_table_row(kv: KeyValue) -> tuple[str, ...]:
    lease = format_lease_id(kv.lease) if kv.lease else ""
    numbers = (str(kv.version), str(kv.create_revision), str(kv.mod_revision))
    return (to_printable_line(kv.key), to_printable_line(kv.value), *numbers, lease)


def _text_or_base64_field(name: str, content: bytes) -> dict[str, str]:
    try:
        return {name: content.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(content).decode()}
