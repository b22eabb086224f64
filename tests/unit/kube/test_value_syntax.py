"""Values with a syntax of their own are read as Go's parsers read them."""

from __future__ import annotations

import pytest

from decube.kube.field_errors import FieldErrorList
from decube.kube.validation.values import validate_cidr
from decube.registry.strategies.batch.job_policies import completion_indexes_error


@pytest.mark.parametrize("length", ["+24", " 24", "2_4", "\N{FULLWIDTH DIGIT EIGHT}"])
def test_a_prefix_length_has_only_ascii_digits(length: str) -> None:
    errors = FieldErrorList()
    validate_cidr("10.0.0.0/24", "cidr", errors)
    assert not errors
    validate_cidr(f"10.0.0.0/{length}", "cidr", errors)
    assert "must be a valid CIDR value" in str(errors)


def test_completion_indexes_out_of_order_are_named() -> None:
    assert completion_indexes_error("1,5,3,9", 10).endswith("previous: 5, current: 3")
