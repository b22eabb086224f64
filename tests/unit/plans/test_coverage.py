"""A write whose effects a sandbox lacks is named, so that its plan is not called safe."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.plan_clusters import Object, service, workload

from decube.kube import kinds
from decube.plans.sandbox.coverage import find_unexamined

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind

HOOKS = kinds.VALIDATING_WEBHOOK_CONFIGURATIONS


def annotated(key: str) -> Object:
    return {"metadata": {"annotations": {key: "a"}}, "spec": {}}


def updated(**spec: object) -> Object:
    new = workload("web", 1, image="a:2")
    return new | {"spec": new["spec"] | spec}


def driver() -> Object:
    daemon_set = workload("driver", 1, kind="DaemonSet")
    daemon_set["spec"]["template"]["spec"]["volumes"] = [{"hostPath": {"path": "/dev"}}]
    return daemon_set


@pytest.mark.parametrize(
    ("kind", "old", "new", "reasons"),
    [
        (HOOKS, None, {"webhooks": []}, ["KindNotExamined"]),
        (HOOKS, annotated("chart-1"), annotated("chart-2"), []),
        (kinds.INGRESSES, annotated("a"), annotated("traefik.io/b"), ["RoutingNotExamined"]),
        (kinds.INGRESSES, annotated("a"), annotated("b"), []),
        (kinds.SERVICES, service("a"), service("b"), []),
        (kinds.DEPLOYMENTS, workload("web", 1), updated(paused=True), ["RolloutHeld"]),
        (kinds.DEPLOYMENTS, workload("web", 1), updated(), []),
        (kinds.DAEMON_SETS, driver(), None, ["NodeServiceRemoved"]),
    ],
)
def test_only_what_a_sandbox_lacks_is_named(
    kind: ResourceKind, old: Object | None, new: Object | None, reasons: list[str]
) -> None:
    assert [reason for reason, _ in find_unexamined(kind, old, new)] == reasons
