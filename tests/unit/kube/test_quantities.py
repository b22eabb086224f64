"""Quantities have the canonical form of Kubernetes."""

from __future__ import annotations

import pytest

from decube.kube.quantities import canonical_quantity, parse_quantity


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("0.5", "500m"),
        ("1000m", "1"),
        ("1000", "1k"),
        ("1500", "1500"),
        ("1024Mi", "1Gi"),
        ("1.5Gi", "1536Mi"),
        ("100Ki", "100Ki"),
        ("0.5Ki", "512"),
        ("2e3", "2e3"),
        ("1e30", "1e30"),
        ("1.5e30", "1500e27"),
        ("1e999", "1e999"),
        ("1000e18", "1000e18"),  # as a9347073 stored it
        ("12E", "12E"),
        ("-0", "0"),
        ("+1", "1"),
        (".5", "500m"),
        ("0.0000000001", "1n"),
        ("99999999999999999999", "99999999999999999999"),
        ("9Ei", "9223372036854775807"),
    ],
)
def test_a_quantity_has_one_form(text: str, expected: str) -> None:
    assert canonical_quantity(text) == expected


@pytest.mark.parametrize("text", ["", "1.2.3", "1 Gi", "Gi", "1gi", "0x10", "1e", "½"])
def test_other_texts_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="quantities must match"):
        canonical_quantity(text)


def test_parts_are_rounded_up() -> None:
    assert parse_quantity("1500m").value == 2
    assert parse_quantity("100u").milli_value == 1
