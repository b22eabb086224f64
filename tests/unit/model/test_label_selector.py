"""Kubernetes' label selectors in objects select like those in text."""

from __future__ import annotations

import msgspec
import pytest

from decube.kit.errors import Invalid
from decube.model.selector import LabelSelector, parse_selector

EXPRESSIONS = (
    b'{"key": "rev", "operator": "In", "values": ["7", "8"]},'
    b'{"key": "rev", "operator": "NotIn", "values": ["9"]},'
    b'{"key": "tier", "operator": "Exists"}, {"key": "gpu", "operator": "DoesNotExist"}'
)
LABELS = {"tier": "web", "rev": "7"}


@pytest.mark.parametrize(
    ("content", "text"),
    [
        (b"{}", ""),
        (b'{"matchLabels": {"tier": "web"}}', "tier=web"),
        (
            b'{"matchLabels": {"tier": "web"}, "matchExpressions": [%b]}' % EXPRESSIONS,
            "tier=web,rev in (7,8),rev notin (9),tier,!gpu",
        ),
    ],
)
def test_an_object_selects_like_the_text(content: bytes, text: str) -> None:
    selector = msgspec.json.decode(content, type=LabelSelector).selector()
    assert str(selector) == str(parse_selector(text))
    assert selector.matches(LABELS)
    assert selector.matches({"gpu": "1"}) is (text == "")


@pytest.mark.parametrize(
    ("expression", "reason"),
    [
        (b'{"key": "a", "operator": "Gt", "values": ["1"]}', "operator 'Gt' is not one of"),
        (b'{"key": "a", "operator": "In"}', "In needs values"),
        (b'{"key": "a", "operator": "Exists", "values": ["1"]}', "Exists has no values"),
    ],
)
def test_a_wrong_expression_is_rejected(expression: bytes, reason: str) -> None:
    content = b'{"matchExpressions": [%b]}' % expression
    with pytest.raises(Invalid, match=reason):
        msgspec.json.decode(content, type=LabelSelector).selector()
