"""Newer data takes permissions away from restored roles, and adds none."""

from __future__ import annotations

from datetime import UTC, datetime
from itertools import product
from typing import Any

import msgspec
import pytest

from decube.access.authorization.rules import Rule, actions
from decube.access.recovery import RBAC, plan_revocations
from decube.model.recovery import RecoveryPlan, Rollback

KEY = RBAC + b"clusterroles/a"


def role(*verbs: str, **fields: Any) -> bytes:  # noqa: ANN401 - JSON
    rule = {"verbs": verbs, "apiGroups": [""], "resources": ["pods"], **fields}
    return msgspec.json.encode({"metadata": {"name": "a"}, "rules": [rule]})


@pytest.mark.parametrize(
    ("restored", "later", "expected"),
    [
        (role("get"), role("get", "delete"), role("get")),
        (role("get", "delete"), role("get"), role("get")),
        (role("get", "list"), role("get", "delete"), role("get")),
        (role("*"), role("get"), role("get")),
        (role("get"), role("get", resourceNames=["web"]), role("get", resourceNames=["web"])),
        (role("get"), role("delete"), b'{"metadata":{"name":"a"},"rules":[]}'),
        (role("get"), b'{"metadata":{"name":"a"},"rules":7}', None),
    ],
)
def test_a_role_allows_what_both_versions_allow(
    restored: bytes, later: bytes, expected: bytes | None
) -> None:
    plan, now = RecoveryPlan(), datetime(2026, 1, 31, tzinfo=UTC)
    plan_revocations(Rollback(restored={KEY: restored}, later={KEY: later}, now=now), plan)
    assert plan.writes.get(KEY, restored) == expected


def test_an_intersection_allows_exactly_what_both_rules_allow() -> None:
    values = (("get",), ("*",)), (("",), ("*",)), (("pods", "pods/log"), ("*/log",), ("*",))
    rules = [Rule(*fields) for fields in product(*values, ((), ("a",), ("b",), ("a", "b")))]
    rules += [Rule(("get",), non_resource_urls=(url,)) for url in ("*", "/a*", "/a/b", "/b")]
    all_actions = set(actions(rules))
    allowed = {rule: set(filter(rule.allows, all_actions)) for rule in rules}
    for first, second in product(rules, repeat=2):
        common = first.intersection(second) or Rule()
        assert set(filter(common.allows, all_actions)) == allowed[first] & allowed[second]
