"""Newer data takes permissions away from restored roles, and adds none."""

from __future__ import annotations

from datetime import UTC, datetime
from itertools import product
from typing import Any

import msgspec
import pytest

from decube.access.authorization.built_in_roles import AUTO_UPDATE
from decube.access.authorization.rules import Rule, actions
from decube.access.authorization.types import ClusterRole
from decube.access.narrowing import RBAC, narrow_policies
from decube.access.recovery import plan_revocations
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


VIEW = "rbac.authorization.k8s.io/aggregate-to-view"
NOT_SECRET = {"matchExpressions": [{"key": "secret", "operator": "DoesNotExist"}]}


def leaf(verb: str, **labels: str) -> dict[str, Any]:
    return {"labels": labels, "rules": [{"verbs": [verb], "apiGroups": [""], "resources": ["x"]}]}


def aggregate(*selectors: dict[str, Any], **labels: str) -> dict[str, Any]:
    return {"labels": labels, "aggregationRule": {"clusterRoleSelectors": selectors}}


def matching(**labels: str) -> dict[str, Any]:
    return {"matchLabels": labels}


def rows_of(roles: dict[str, dict[str, Any]]) -> dict[bytes, bytes]:
    return {
        RBAC + b"clusterroles/" + name.encode(): msgspec.json.encode(
            {"metadata": {"name": name, "labels": fields["labels"]}}
            | {key: value for key, value in fields.items() if key != "labels"}
        )
        for name, fields in roles.items()
    }


def verbs_of(
    rows: dict[bytes, bytes], key: bytes, seen: frozenset[bytes] = frozenset()
) -> set[str]:
    """Resolve a role by the definition of aggregation."""
    stored = msgspec.json.decode(rows[key], type=ClusterRole)
    if stored.aggregation_rule is None:
        return {verb for rule in stored.rules or () for verb in rule.verbs}
    return {
        verb
        for other in rows.keys() - seen - {key}
        for selector in stored.aggregation_rule.cluster_role_selectors
        if selector.selector().matches(msgspec.json.decode(rows[other])["metadata"]["labels"])
        for verb in verbs_of(rows, other, seen | {key})
    }


BEFORE = {"a": aggregate(matching(x="1")), "get": leaf("get", x="1"), "list": leaf("list", x="1")}


@pytest.mark.parametrize(
    ("restored", "later"),
    [
        (BEFORE, BEFORE | {"list": leaf("list")}),
        (BEFORE, BEFORE | {"list": leaf("list", x="2")}),
        (BEFORE, BEFORE | {"a": leaf("get")}),
        (BEFORE | {"list": leaf("list")}, BEFORE),
        (BEFORE | {"a": leaf("get")}, BEFORE),
        (BEFORE, BEFORE | {"a": aggregate(matching(y="1")), "get": leaf("get", x="1", y="1")}),
        (
            BEFORE | {"a": aggregate(NOT_SECRET)},
            BEFORE | {"a": aggregate(NOT_SECRET), "list": leaf("list", secret="yes")},  # noqa: S106
        ),
        (
            BEFORE | {"a": aggregate(NOT_SECRET), "list": leaf("list", secret="yes")},  # noqa: S106
            BEFORE | {"a": aggregate(NOT_SECRET)},
        ),
        (
            BEFORE | {"list": leaf("list", y="1"), "b": aggregate(matching(y="1"), x="1")},
            BEFORE | {"list": leaf("list", y="1"), "b": aggregate(matching(y="1"))},
        ),
    ],
)
def test_an_aggregated_role_allows_what_both_versions_allow(
    restored: dict[str, Any], later: dict[str, Any]
) -> None:
    """A rule came back that was withdrawn by removing its aggregation label."""
    rows = rows_of(restored)
    writes = narrow_policies(rows, rows_of(later))
    result = {key: value for key, value in (rows | writes).items() if value is not None}
    assert verbs_of(result, KEY) == {"get"}
    assert not narrow_policies(result, result)


def changed(value: bytes, **metadata: Any) -> bytes:  # noqa: ANN401 - JSON
    item = msgspec.json.decode(value)
    return msgspec.json.encode(item | {"metadata": item["metadata"] | metadata})


def test_labels_that_select_nothing_are_restored() -> None:
    restored = changed(role("get"), labels={"version": "1", VIEW: "true"})
    writes = narrow_policies({KEY: restored}, {KEY: changed(role("get"), labels={"version": "2"})})
    assert writes == {KEY: changed(role("get"), labels={"version": "1"})}


def test_a_narrowed_built_in_role_is_not_completed_again() -> None:
    later = changed(role("get"), annotations={AUTO_UPDATE: "false"})
    assert narrow_policies({KEY: role("get", "list")}, {KEY: later}) == {KEY: later}


def test_a_role_that_only_waits_for_a_finalizer_stays_deleted() -> None:
    later = changed(role("get"), deletionTimestamp="2026-01-31T00:00:00Z")
    assert narrow_policies({KEY: role("get")}, {KEY: later}) == {KEY: None}
