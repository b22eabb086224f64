"""Long input is checked in a time that grows with its length, because other requests wait for it.

With a check whose time grows faster, these tests do not end before pytest's time limit.
"""

from __future__ import annotations

import pytest

from decube.serving.rest.bodies import to_utf8
from decube.serving.rest.errors import HttpError
from decube.serving.rest.parameters import spelling_hint
from decube.serving.rest.preconditions import IF_MATCH, ETags

LENGTH = 1 << 20


@pytest.mark.parametrize("start", [b"", b"1", b'"1",'])
def test_a_long_malformed_condition_is_rejected(start: bytes) -> None:
    """A header of 30 KB with spaces stopped the server for 12 s."""
    with pytest.raises(HttpError, match="not a list of ETags"):
        ETags(IF_MATCH, start + b" " * LENGTH + b"x")


def test_a_long_content_type_is_read() -> None:
    """A header of 30 KB with semicolons in quotes stopped the server for 1 s."""
    assert to_utf8(b"{}", 'application/json; a="' + ";" * LENGTH) == b"{}"


def test_a_long_unknown_name_gets_all_known_names() -> None:
    assert spelling_hint("nmae", ("name", "status")) == "did you mean name?"
    assert spelling_hint("nmae" * LENGTH, ("name", "status")) == "known are name, status"
    assert spelling_hint("x", ()) == "known are none"
