"""Plain values of manifests are what kubectl reads."""

from __future__ import annotations

import pytest

from decube.kit.documents.manifests import KUBECTL, list_items, to_yaml
from decube.kit.documents.yaml_reader import parse_documents


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("22:22", "22:22"),
        ("2026-01-01", "2026-01-01"),
        ("2026-01-01T10:00:00Z", "2026-01-01T10:00:00Z"),
        ("=", "="),
        ("1e3", 1000),
        ("1.5", 1.5),
        ("0644", 420),
        ("0o644", 420),
        ("0x1F", 31),
        ("-7", -7),
        ("1.2.3", "1.2.3"),
        ("500m", "500m"),
        ("yes", True),
        ("~", None),
    ],
)
def test_a_plain_value_has_the_type_that_kubectl_reads(text: str, value: object) -> None:
    """PyYAML reads `22:22` as 1342, and a date as an object that JSON does not have."""
    (found,) = parse_documents(f"a: {text}", KUBECTL)
    assert found == {"a": value}
    assert type(found["a"]) is type(value)


def test_keys_are_resolved_and_printed() -> None:
    (found,) = parse_documents("{8080: a, on: b, <<: {1.10: c}}", KUBECTL)
    assert found == {"8080": "a", "true": "b", "1.1": "c"}


def test_items_of_a_typed_list_get_its_kind() -> None:
    """An API server lists them without one, and `decube apply` rejected that."""
    listed = {"apiVersion": "v1", "kind": "ConfigMapList", "items": [{"data": {}}]}
    assert list_items(listed) == [{"apiVersion": "v1", "kind": "ConfigMap", "data": {}}]
    assert list_items({"kind": "List", "items": None}) == []
    assert list_items({"kind": "AllowList", "spec": {}}) is None


def test_printed_texts_are_read_as_texts() -> None:
    """PyYAML prints `y`, `1e3` and `08` without quotes."""
    texts = {text: text for text in ("y", "N", "1e3", "08", "0o7", "22:22", "2026-01-01", "", "<<")}
    printed = to_yaml(texts, allow_unicode=True)
    assert parse_documents(printed, KUBECTL) == parse_documents(printed) == [texts]
