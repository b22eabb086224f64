"""The `Warning` headers of an API server."""

import pytest

from decube.client.kubernetes.warning_headers import parse_warnings


@pytest.mark.parametrize(
    ("header", "messages"),
    [
        (r'299 - "a \"b\", \\c"', [r'a "b", \c']),
        ('299 - "a", 110 proxy:80 "stale" "Mon, 04 Jan 2027", 299 - "b"', ["a", "b"]),
        ('299 - "größe"'.encode().decode("latin-1"), ["größe"]),
        ('299 - ""', []),
        ("no warning", []),
    ],
)
def test_messages(header: str, messages: list[str]) -> None:
    assert list(parse_warnings([header])) == messages
