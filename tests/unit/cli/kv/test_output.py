"""Tables of keys, values and events."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
import yaml

from decube.cli.kv.output import print_event_header, print_events, print_key_values
from decube.store.types import Event, KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import Mapping

SHOWN: Mapping[bytes, str] = {
    b"plain": "plain",
    "größe".encode(): "größe",
    b"a\nb": r"a\nb",
    b"\x00\xff": r"\x00\xff",
}


@pytest.mark.parametrize(("value", "shown"), SHOWN.items())
def test_a_table_has_one_line_per_key_for_any_bytes(
    value: bytes, shown: str, capsys: pytest.CaptureFixture[str]
) -> None:
    one = Revision(1)
    print_key_values([KeyValue(b"key", value, one, one, 1)], "table")
    _head, row = capsys.readouterr().out.splitlines()
    assert row.split()[:2] == ["key", shown]


def test_the_header_of_a_table_of_events_is_aligned_with_its_columns(
    capsys: pytest.CaptureFixture[str],
) -> None:
    print_event_header("table")
    kv = KeyValue(b"key", b"value", Revision(1), Revision(12), 1)
    print_events([Event(kv), Event(kv, deleted=True)], "table")
    head, put, delete = capsys.readouterr().out.splitlines()
    assert head.split() == ["EVENT", "REVISION", "KEY"]
    assert (put.split(), delete.split()) == (["PUT", "12", "key"], ["DELETE", "12", "key"])
    assert len({line.index(word) for line, word in ((head, "KEY"), (put, "key"))}) == 1


def test_each_event_is_a_yaml_document(capsys: pytest.CaptureFixture[str]) -> None:
    """`kv watch -o yaml` printed lines of JSON, which together are not YAML."""
    kv = KeyValue(b"key", b"value\n\n", Revision(1), Revision(12), 1)
    print_events([Event(kv), Event(kv, deleted=True)], "yaml")
    put, delete = yaml.safe_load_all(capsys.readouterr().out)
    assert (put["kv"]["value"], delete["type"]) == ("value\n\n", "DELETE")
