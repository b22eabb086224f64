"""What a drain does with each pod."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import pytest

from decube.kube.drain.selection import EVICT_ALL, DrainRules, decide, describe_missing_options
from decube.kube.pods import MIRROR_ANNOTATION

if TYPE_CHECKING:
    from decube.kube.api import Pod

STRICT = DrainRules()
PATIENT = DrainRules(wait_for_jobs=True)
DELETED = "2026-01-01T00:00:00Z"


def pod(owner: str, phase: str = "Running", *, has_data: bool = False, **metadata: object) -> Pod:
    owners = [{"kind": owner, "controller": True}] if owner else []
    metadata = {"name": "a", "namespace": "shop", "uid": "1", "ownerReferences": owners, **metadata}
    volumes = [{"name": "data", "emptyDir": {}}] if has_data else []
    spec = {"containers": [{"name": "main"}], "volumes": volumes}
    return cast("Pod", {"metadata": metadata, "spec": spec, "status": {"phase": phase}})


@pytest.mark.parametrize(
    ("given", "rules", "expected"),
    [
        (pod("ReplicaSet"), STRICT, "evict"),
        (pod("Job"), STRICT, "evict"),
        (pod("Job", has_data=True), PATIENT, "wait Job"),
        (pod("Job", "Succeeded"), PATIENT, "skip Finished"),
        (pod("", "Failed", has_data=True), STRICT, "skip Finished"),
        (pod("DaemonSet"), STRICT, "block DaemonSet"),
        (pod("DaemonSet"), DrainRules(accepted_uids=frozenset("1")), "block DaemonSet"),
        (pod("DaemonSet", deletionTimestamp=DELETED), EVICT_ALL, "skip DaemonSet"),
        (pod("Node", annotations={MIRROR_ANNOTATION: "x"}), EVICT_ALL, "skip Static"),
        ({**pod(""), "spec": {}}, EVICT_ALL, "skip NoContainers"),
        (pod("", has_data=True, deletionTimestamp=DELETED), STRICT, "wait Terminating"),
        (pod("", has_data=True), STRICT, "block NoController EmptyDir"),
        (pod("", has_data=True), DrainRules(force=True), "block EmptyDir"),
        (pod("", has_data=True), EVICT_ALL, "evict"),
        (pod("", has_data=True), DrainRules(accepted_uids=frozenset("1")), "evict"),
        (pod(""), DrainRules(accepted_uids=frozenset("2")), "block NoController"),
    ],
)
def test_each_pod_gets_an_action_and_its_reasons(
    given: Pod, rules: DrainRules, expected: str
) -> None:
    decision = decide(given, rules)
    assert " ".join((decision.action, *decision.reasons)) == expected


def test_the_missing_options_name_their_pods() -> None:
    pods = [pod("", name="bare"), pod("Job", name="cache", has_data=True), pod("Job")]
    expected = "--force for shop/bare and --delete-emptydir-data for shop/cache"
    assert describe_missing_options(pods, STRICT) == expected
    assert describe_missing_options(pods, EVICT_ALL) == ""
