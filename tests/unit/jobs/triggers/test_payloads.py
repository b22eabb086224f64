"""Values are read from a payload exactly as its sender wrote them."""

from __future__ import annotations

from urllib.parse import urlencode

import pytest

from decube.jobs.triggers.payloads import Payload, matches, parse_path
from decube.kit.errors import Invalid

BODY = r""" {"v": 1.10, "ok": true, "none": null, "text": "a+b \u00e4 $(x)\n", "empty": "",
  "list": [{"id": 7}, [1, 2]], "a.b/c": {"0": "key"}}
"""


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("v", "1.10"),
        ("ok", "true"),
        ("text", "a+b ä $(x)\n"),
        ("empty", ""),
        ("list.0.id", "7"),
        ("list.1", "[1, 2]"),
        ("/a.b~1c/0", "key"),
        (".", BODY.strip()),
        *((path, None) for path in ("none", "absent", "list.2", "list.-1", "text.0", "none.a")),
    ],
)
def test_json_and_a_form_give_the_same_value(path: str, value: str | None) -> None:
    for body in (BODY, f"\ufeff{BODY}", urlencode({"payload": BODY})):
        assert Payload(body.encode()).value_at(path) == value


@pytest.mark.parametrize(
    "body",
    [b"", b"text", b'{"a": "\xff"}', b'{"a": "\\ud800"}', b'{"a": 1} 2', b"[" * 100_000],
    ids=len,
)
def test_other_bodies_are_rejected(body: bytes) -> None:
    with pytest.raises(Invalid, match="cannot read a: the payload is not JSON"):
        Payload(body).value_at("a")


@pytest.mark.parametrize("path", ["", ".a", "a..b", "$.a", "a[0]", "/a~2", "a." * 16 + "a"])
def test_the_syntax_of_other_tools_is_rejected(path: str) -> None:
    with pytest.raises(Invalid):
        parse_path(path)


def test_only_the_star_is_special_in_a_pattern() -> None:
    assert matches("refs/tags/*", "refs/tags/v1/a")
    assert matches("v*.*.*", "v1.2.3")
    assert not matches("v*.*.*", "v1.2")
    assert not matches("ab*ba", "aba")
    assert not matches("main", "main2")
    assert not matches("ma?n", "main")
