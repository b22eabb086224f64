"""What a restore in place does with the nodes and namespaces that have changed since."""

from __future__ import annotations

from datetime import UTC, datetime

import msgspec
import pytest

from decube.access.narrowing import RBAC
from decube.apiserver.identity.recovery import SYSTEM_NAMESPACE
from decube.daemon.recovery.planning import RowCollector, plan_recovery
from decube.model.recovery import RecoveryPlan, Rollback, Rows

NODES = b"/decube/kubernetes/core/nodes/"
RANGES = b"/decube/kubernetes/reserved/pod-ranges/"
SHOP = b"/decube/kubernetes/core/namespaces/shop"


def stored(uid: str) -> bytes:
    return b'{"metadata":{"uid":"%b"}}' % uid.encode()


def collected(rows: Rows) -> Rows:
    collector = RowCollector()
    for key, value in {SYSTEM_NAMESPACE: stored("cluster"), **rows}.items():
        collector.put(key, value)
    return collector.rows


def plan_of(restored: Rows, later: Rows) -> RecoveryPlan:
    now = datetime(2026, 1, 31, tzinfo=UTC)
    return plan_recovery(
        Rollback(restored=collected(restored), later=collected(later), now=now, is_complete=True)
    )


def test_nodes_that_have_left_or_joined() -> None:
    """A deleted node kept its pod range for good, and a new one vanished without a word."""
    same = {NODES + b"same": stored("1"), RANGES + b"10.244.0.0": b"same"}
    plan = plan_of(
        {**same, NODES + b"old": stored("2"), RANGES + b"10.244.1.0": b"old"},
        {**same, NODES + b"new": stored("3")},
    )
    assert [key for key in plan.writes if key.startswith(RANGES)] == [RANGES + b"10.244.1.0"]
    outcomes = {item.name: item.outcome for item in plan.consequences}
    assert outcomes == {"old": "revoked", "new": "removed"}


@pytest.mark.parametrize(("later", "is_deleted"), [(b"\xff", False), (stored("other"), True)])
def test_only_a_replaced_namespace_loses_its_bindings(later: bytes, is_deleted: bool) -> None:  # noqa: FBT001
    """A restore that repaired an unreadable namespace deleted all its roles and bindings."""
    binding = {RBAC + b"rolebindings/shop/editors": stored("binding")}
    plan = plan_of({SHOP: stored("shop"), **binding}, {SHOP: later, **binding})
    assert (binding.keys() <= plan.writes.keys()) == is_deleted


ENFORCE, TEAM, HOSTS = (
    "pod-security.kubernetes.io/enforce",
    "decube.io/team",
    "team.decube.io/hosts",
)


def namespace(level: str = "", hosts: str = "") -> bytes:
    level, _, version = level.partition(":")
    labels = ({ENFORCE: level} if level else {}) | ({TEAM: "true"} if hosts else {})
    labels |= {f"{ENFORCE}-version": version} if version else {}
    fields = {"labels": labels, "annotations": {HOSTS: hosts} if hosts else {}}
    metadata = {name: value for name, value in fields.items() if value}
    return msgspec.json.encode({"metadata": {"uid": "shop", **metadata}})


@pytest.mark.parametrize(
    ("restored", "later", "expected"),
    [
        (namespace(), namespace("baseline"), namespace("baseline")),
        (namespace("baseline"), namespace("restricted"), namespace("restricted")),
        (namespace("restricted:v1.9"), namespace("restricted"), namespace("restricted")),
        (namespace("baseline:v1.9"), namespace("baseline:v1.30"), namespace("baseline:v1.30")),
        (namespace("baseline"), namespace("baseline:v1.30"), namespace("baseline")),
        (namespace("restricted"), namespace(), namespace("restricted")),
        (namespace(), namespace("baseline", "a.test"), namespace("baseline", "a.test")),
        (
            namespace(hosts="a.test,b.test"),
            namespace(hosts="b.test,c.test"),
            namespace("", "b.test"),
        ),
        (namespace(hosts="a.test"), namespace(), namespace(hosts="a.test")),
    ],
)
def test_a_namespace_keeps_the_stricter_limits(
    restored: bytes, later: bytes, expected: bytes
) -> None:
    """Its bindings stayed while Pod Security went, so its editors became root on the nodes."""
    assert plan_of({SHOP: restored}, {SHOP: later}).writes.get(SHOP, restored) == expected
