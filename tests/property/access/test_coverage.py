"""Comparing rules by masks gives the same result as trying each action."""

from __future__ import annotations

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from decube.access.authorization.escalation import missing_actions
from decube.access.authorization.rules import Rule, RuleSet, actions
from decube.kit.errors import Denied


def some(*values: str, min_size: int = 1) -> st.SearchStrategy[tuple[str, ...]]:
    return st.lists(st.sampled_from(values), min_size=min_size, max_size=3).map(tuple)


VERBS = some("get", "list", "*")
RULES = st.lists(
    st.builds(Rule, verbs=VERBS, non_resource_urls=some("/a", "/a/b", "/a/*", "*"))
    | st.builds(
        Rule,
        verbs=VERBS,
        api_groups=some("", "apps", "*"),
        resources=some("pods", "pods/log", "*/log", "*"),
        resource_names=some("a", "b", "*", "", min_size=0),
    ),
    max_size=5,
)


@seed(1)
@given(RULES, RULES)
def test_the_missing_actions_are_those_that_no_rule_allows(
    held: list[Rule], granted: list[Rule]
) -> None:
    own = RuleSet(held)
    expected = {action for action in actions(granted) if not own.allows(action)}
    assert set(missing_actions(own, granted)) == expected
    assert missing_actions(own, held) == [
        action for action in actions(own.rules) if not own.allows(action)
    ]


def test_a_billion_actions_are_not_tried() -> None:
    """A role of 15 kB stopped the server."""
    words = tuple(f"w{number}" for number in range(1000))
    wide = Rule(verbs=words, api_groups=words, resources=words)
    assert missing_actions(RuleSet([Rule(("*",), ("*",), words)]), [wide]) == []
    (missing,) = missing_actions(RuleSet([Rule(("*",), ("*",), words[1:])]), [wide])
    assert missing.permission.resource == "w0"


def test_too_many_rules_are_denied() -> None:
    granted = [Rule(("get",), ("",), (str(number),)) for number in range(10_000)]
    with pytest.raises(Denied, match="too many rules"):
        missing_actions(RuleSet([Rule(("*",), ("*",), ("*",))]), granted)
