from __future__ import annotations

import pytest

from decube.kit.errors import Invalid
from decube.model.names import quoted, validate_name, validate_namespace


@pytest.mark.parametrize("name", ["a", "a-b", "a.b", "0", "nginx-1.21", "a" * 63, "x." * 126 + "y"])
def test_a_dns_1123_subdomain_is_a_valid_name(name: str) -> None:
    assert validate_name(name) == name


@pytest.mark.parametrize(
    "name",
    ["", "A", "a_b", "-a", "a-", ".a", "a.", "a..b", "a.-b", "a/b", "ä", "a\n", "a b", "x" * 254],
)
def test_an_invalid_name_is_rejected_with_the_field(name: str) -> None:
    with pytest.raises(Invalid) as rejected:
        validate_name(name, "pod.name")
    assert rejected.value.field == "pod.name"


@pytest.mark.parametrize("namespace", ["", "a.b", "A", "a" * 64, "*", "a/b"])
def test_a_namespace_that_is_not_a_dns_label_is_rejected(namespace: str) -> None:
    with pytest.raises(Invalid) as rejected:
        validate_namespace(namespace)
    assert rejected.value.field == "namespace"


def test_a_long_name_is_cut_in_the_message() -> None:
    text = quoted("x" * 5_000)
    assert len(text) < 120
    assert "5000 characters" in text


def test_control_characters_are_escaped_in_the_message() -> None:
    assert quoted("a\x1b[31m\n") == r"'a\x1b[31m\n'"
