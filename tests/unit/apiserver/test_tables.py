"""The columns that kubectl shows."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from tests.support.orchestrator.sample_objects import contents, kind_named

from decube.apiserver.tables.columns import human_duration
from decube.apiserver.tables.convertor import stored_objects_to_table
from decube.apiserver.tables.decoders import partial_decoder_for_kind
from decube.apiserver.tables.extensions import EXTENSION_COLUMNS
from decube.apiserver.tables.pods import POD_COLUMNS
from decube.apiserver.tables.workloads import AUTOSCALER_COLUMNS
from decube.kube.kinds import built_in_kind, built_in_kinds
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import KeyValue, Revision

NOW = datetime(2026, 1, 2, tzinfo=UTC)


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        (0, "0s"),
        (119, "119s"),
        (137, "2m17s"),
        (180, "3m"),
        (3600, "60m"),
        (3 * 3600 + 60, "3h1m"),
        (8 * 3600 + 60, "8h"),
        (3 * 86400 + 4 * 3600, "3d4h"),
        (30 * 86400, "30d"),
        (3 * 365 * 86400, "3y"),
        (-1, "0s"),
        (-60, "<invalid>"),
    ],
)
def test_durations_are_short(seconds: int, expected: str) -> None:
    assert human_duration(seconds) == expected


def container(name: str = "a", *, ready: bool = False, **state: Any) -> dict[str, Any]:  # noqa: ANN401
    return {"name": name, "ready": ready, "restartCount": 0, "state": state}


def row(phase: str, *statuses: dict[str, Any], **status: object) -> list[str]:
    """Return READY, STATUS and RESTARTS of a pod with two containers."""
    pod = {
        "metadata": {"name": "p"},
        "spec": {"containers": [{"name": "a"}, {"name": "b"}], "initContainers": [{"name": "i"}]},
        "status": {"phase": phase, "containerStatuses": list(statuses), **status},
    }
    return [str(column.cell(pod, NOW)) for column in POD_COLUMNS[1:4]]


def test_a_pod_has_its_state_in_one_word() -> None:
    running = container(ready=True, running={"startedAt": "2026-01-01T00:00:00Z"})
    failed = container("b", terminated={"exitCode": 3})
    crashing = container("b", waiting={"reason": "CrashLoopBackOff"})
    assert row("Pending") == ["0/2", "Pending", "0"]
    assert row("Running", running, running) == ["2/2", "Running", "0"]
    assert row("Running", running, crashing) == ["1/2", "CrashLoopBackOff", "0"]
    assert row("Failed", failed)[1] == "ExitCode:3"
    waiting = container("i", waiting={"reason": "PodInitializing"})
    assert row("Pending", initContainerStatuses=[waiting])[1] == "Init:0/1"


def test_restarts_have_the_time_of_the_last_one() -> None:
    ended = {"terminated": {"exitCode": 1, "finishedAt": "2026-01-01T23:58:00Z"}}
    again = {**container(ready=True, running={}), "restartCount": 4, "lastState": ended}
    assert row("Running", again)[2] == "4 (2m ago)"


@pytest.mark.parametrize(
    ("metrics", "current", "expected"),
    [
        ([], [], "<none>"),
        (["averageUtilization"], [], "cpu: <unknown>/50%"),
        (["averageUtilization"], [{"averageUtilization": 12}], "cpu: 12%/50%"),
        (["averageValue"], [{"averageValue": "7m"}], "cpu: 7m/50"),
        (["averageValue"] * 3, [], "cpu: <unknown>/50, cpu: <unknown>/50 + 1 more..."),
    ],
)
def test_an_autoscaler_shows_its_load(
    metrics: list[str], current: list[dict[str, Any]], expected: str
) -> None:
    """`kubectl get hpa` had no column with the load, which people look for."""
    specs = [
        {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "x", field: 50}}}
        for field in metrics
    ]
    found = [
        {"type": "Resource", "resource": {"name": "cpu", "current": value}} for value in current
    ]
    scaler = {"spec": {"metrics": specs}, "status": {"currentMetrics": found}}
    columns = {
        column.name: column for column in AUTOSCALER_COLUMNS["horizontalpodautoscalers.autoscaling"]
    }
    assert columns["Targets"].cell(scaler, NOW) == expected


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        ({}, "Pending"),
        ({"conditions": [{"type": "Denied"}]}, "Denied"),
        ({"conditions": [{"type": "Approved"}], "certificate": "Y2VydA=="}, "Approved,Issued"),
    ],
)
def test_a_certificate_request_shows_its_state(status: dict[str, Any], expected: str) -> None:
    """`kubectl get csr` showed only names, so nobody could see what to approve."""
    columns = EXTENSION_COLUMNS["certificatesigningrequests.certificates.k8s.io"]
    assert columns[-1].cell({"spec": {}, "status": status}, NOW) == expected


def test_rows_of_pods_have_all_cells_and_no_managed_fields() -> None:
    """Most of the time of `kubectl get` was for the managed fields, which it does not show."""
    kind = built_in_kind("v1", "Pod")
    metadata = {
        "name": "p",
        "namespace": "default",
        "labels": {"app": "web"},
        "creationTimestamp": "2026-01-01T23:58:00Z",
    }
    conditions = [{"type": "A", "status": "True"}, {"type": "Ready", "status": "True"}]
    pod = {
        "metadata": {**metadata, "managedFields": [{"manager": "kubelet"}]},
        "spec": {
            "nodeName": "node-1",
            "containers": [{"name": "a"}],
            "initContainers": [{"name": "i", "restartPolicy": "Always"}],
            "readinessGates": [{"conditionType": "A"}],
        },
        "status": {
            "phase": "Running",
            "podIP": "10.1.2.3",
            "nominatedNodeName": "node-2",
            "conditions": conditions,
            "containerStatuses": [container(ready=True, running={"startedAt": "now"})],
        },
    }
    row = KeyValue(b"", encode_for_storage(kind, pod), Revision(7), Revision(7), 1)
    complete, short = (
        stored_objects_to_table(kind, [row], include, NOW)["rows"][0] for include in ("Object", "")
    )
    assert short["cells"] == complete["cells"]
    assert short["cells"][1:5] == ["1/2", "Running", "0", "2m"]
    assert short["cells"][5:] == ["10.1.2.3", "node-1", "node-2", "1/1"]
    assert short["object"]["metadata"] == {**metadata, "resourceVersion": "7"}


BODIES = {**contents("web"), "Event": {"involvedObject": {"kind": "Pod"}, "message": "Started"}}
METADATA = {
    "name": "web-1",
    "generateName": "web-",
    "namespace": "default",
    "uid": "1",
    "generation": 2,
    "creationTimestamp": "2020-01-01T00:00:00Z",
    "deletionTimestamp": "2020-01-02T00:00:00Z",
    "deletionGracePeriodSeconds": 30,
    "labels": {"app": "web"},
    "annotations": {"team": "shop"},
    "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "2"}],
    "finalizers": ["example.com/wait"],
    "managedFields": [{"manager": "kubectl"}],
}


@pytest.mark.parametrize("kind_name", BODIES)
def test_skipping_fields_changes_no_cell_and_no_metadata(kind_name: str) -> None:
    value = encode_for_storage(kind_named(kind_name), {"metadata": METADATA, **BODIES[kind_name]})
    rows = [KeyValue(b"", value, Revision(7), Revision(7), 1)]
    for version in (kind for kind in built_in_kinds() if kind.kind == kind_name):
        (complete,), (short,) = (
            stored_objects_to_table(version, rows, include, NOW)["rows"]
            for include in ("Object", "Metadata")
        )
        del complete["object"]["metadata"]["managedFields"]
        assert short["cells"] == complete["cells"]
        assert short["object"]["metadata"] == complete["object"]["metadata"]
        assert "managedFields" not in partial_decoder_for_kind(version).decode(value)["metadata"]
