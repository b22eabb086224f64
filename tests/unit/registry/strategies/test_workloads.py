"""Workloads get the defaults and errors of a real kube-apiserver."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import built_in_kind
from decube.registry.options import WriteOptions
from decube.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

Object = dict[str, Any]
LABELS = {"app": "a"}
POD = {"containers": [{"name": "a", "image": "a:1"}]}
APP = {
    "selector": {"matchLabels": LABELS},
    "template": {"metadata": {"labels": LABELS}, "spec": POD},
}
JOB = {"template": {"spec": {**POD, "restartPolicy": "Never"}}}
CRON = {"schedule": "* * * * *", "jobTemplate": {"spec": JOB}}
TARGET = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"}
GROUPS = {
    "CronJob": "batch/v1",
    "Job": "batch/v1",
    "PodDisruptionBudget": "policy/v1",
    "HorizontalPodAutoscaler": "autoscaling/v2",
}


@pytest.fixture
async def registry() -> AsyncIterator[Registry]:
    async with embedded() as store:
        made = Registry(store, ManualClock(), SequentialIds())
        await made.create(
            built_in_kind("v1", "Namespace"), {"metadata": {"name": "a"}}, WriteOptions()
        )
        yield made


async def create(registry: Registry, kind: str, spec: Object) -> Object:
    item = {"metadata": {"name": "a", "namespace": "a"}, "spec": spec}
    return await registry.create(
        built_in_kind(GROUPS.get(kind, "apps/v1"), kind), item, WriteOptions()
    )


@pytest.mark.parametrize(
    ("kind", "spec", "errors"),
    [
        ("Deployment", {**APP, "replicas": -1}, ["spec.replicas: Invalid value: -1: must be"]),
        (
            "Deployment",
            {"template": APP["template"]},
            [
                "spec.selector: Required value",
                'spec.template.metadata.labels: Invalid value: {"app":"a"}: `selector` does not',
            ],
        ),
        (
            "Deployment",
            {**APP, "strategy": {"type": "Foo"}},
            ['spec.strategy: Unsupported value: {"Type":"Foo","RollingUpdate":null}: supported'],
        ),
        (
            "Deployment",
            {**APP, "minReadySeconds": 700},
            ["spec.progressDeadlineSeconds: Invalid value: 600: must be greater than minReady"],
        ),
        (
            "StatefulSet",
            {**APP, "podManagementPolicy": "x"},
            ["spec.podManagementPolicy: Invalid value: \"x\": must be 'OrderedReady' or"],
        ),
        (
            "DaemonSet",
            {**APP, "updateStrategy": {"rollingUpdate": {"maxSurge": 1}}},
            ["spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when"],
        ),
        (
            "Job",
            {"template": {"spec": POD}},
            ['spec.template.spec.restartPolicy: Required value: valid values: "OnFailure",'],
        ),
        (
            "Job",
            {**JOB, "maxFailedIndexes": 1},
            [
                "spec.backoffLimitPerIndex: Required value: when maxFailedIndexes is specified",
                "spec.maxFailedIndexes: Invalid value: 1: requires indexed completion mode",
            ],
        ),
        (
            "CronJob",
            {**CRON, "schedule": "0 0 * * 7"},
            ['spec.schedule: Invalid value: "0 0 * * 7": end of range (7) above maximum (6): 7'],
        ),
        (
            "CronJob",
            {**CRON, "timeZone": "x/y"},
            ['spec.timeZone: Invalid value: "x/y": unknown time zone x/y'],
        ),
        (
            "PodDisruptionBudget",
            {"maxUnavailable": "120%"},
            ['spec.maxUnavailable: Invalid value: "120%": must not be greater than 100%'],
        ),
        (
            "HorizontalPodAutoscaler",
            {"scaleTargetRef": TARGET, "maxReplicas": 1, "minReplicas": 3},
            ["spec.maxReplicas: Invalid value: 1: must be greater than or equal to `minReplicas`"],
        ),
    ],
)
async def test_an_invalid_spec_has_all_errors(
    registry: Registry, kind: str, spec: Object, errors: list[str]
) -> None:
    with pytest.raises(StatusError) as rejected:
        await create(registry, kind, spec)
    found = [f"{cause['field']}: {cause['message']}" for cause in rejected.value.details["causes"]]
    assert len(found) == len(errors)
    for text, start in zip(found, errors, strict=True):
        assert text.startswith(start)


async def test_a_job_selects_its_own_pods(registry: Registry) -> None:
    made = await create(registry, "Job", JOB)
    uid = made["metadata"]["uid"]
    assert made["spec"]["selector"] == {"matchLabels": {"batch.kubernetes.io/controller-uid": uid}}
    assert made["metadata"]["labels"] == made["spec"]["template"]["metadata"]["labels"]
    assert (made["spec"]["completions"], made["spec"]["backoffLimit"]) == (1, 6)


async def test_annotations_of_a_deployment_are_counted_as_changes(registry: Registry) -> None:
    await create(registry, "Deployment", APP)

    def annotate(item: Object) -> Object:
        return {**item, "metadata": {**item["metadata"], "annotations": {"a": "b"}}}

    kind, key = built_in_kind("apps/v1", "Deployment"), ("a", "a")
    status = WriteOptions(subresource="status")
    assert (await registry.update(kind, key, annotate, status))["metadata"]["generation"] == 1
    removed = await registry.update(
        kind,
        key,
        lambda item: {**item, "metadata": {"name": "a", "namespace": "a"}},
        WriteOptions(),
    )
    assert removed["metadata"]["generation"] == 2


@pytest.mark.parametrize(
    ("kind", "spec", "field"),
    [
        ("Deployment", APP, "selector"),
        ("StatefulSet", APP, "serviceName"),
        ("Job", JOB, "template"),
        ("Job", JOB, "completions"),
    ],
)
async def test_some_fields_cannot_change(
    registry: Registry, kind: str, spec: Object, field: str
) -> None:
    made = await create(registry, kind, spec)
    template = {**made["spec"]["template"], "metadata": {"labels": {**LABELS, "b": "c"}}}
    values: Object = {
        "selector": {"matchLabels": {"app": "a", "b": "c"}},
        "serviceName": "other",
        "template": {
            **template,
            "metadata": {"labels": {**made["spec"]["template"]["metadata"]["labels"], "b": "c"}},
        },
        "completions": 7,
    }
    changes = {field: values[field], **({"template": template} if field == "selector" else {})}
    with pytest.raises(StatusError, match=f"spec.{field}: .*field is immutable"):
        await registry.update(
            built_in_kind(GROUPS.get(kind, "apps/v1"), kind),
            ("a", "a"),
            lambda item: {**item, "spec": {**item["spec"], **changes}},
            WriteOptions(),
        )


async def test_a_schedule_of_an_earlier_release_leaves_its_cron_job_writable(
    registry: Registry,
) -> None:
    kind, valid = built_in_kind("batch/v1", "CronJob"), await create(registry, "CronJob", CRON)
    spec = {**valid["spec"], "schedule": "0 0 L * *"}
    stored = {"metadata": {"name": "b", "namespace": "a"}, "spec": spec}
    await registry.create(kind, stored, WriteOptions(is_validated=True))
    suspended = {"spec": {**spec, "suspend": True}}
    updated = await registry.update(kind, ("a", "b"), lambda old: old | suspended, WriteOptions())
    assert updated["spec"]["suspend"]


async def test_a_stateful_set_ignores_the_hostname_of_its_template(registry: Registry) -> None:
    """It was validated, although the controller replaces it."""
    template = {"metadata": {"labels": LABELS}, "spec": {**POD, "hostname": "A", "subdomain": "B"}}
    await create(registry, "StatefulSet", {**APP, "template": template})


async def test_an_autoscaler_has_no_negative_tolerance(registry: Registry) -> None:
    spec = {"scaleTargetRef": TARGET, "maxReplicas": 2, "behavior": {"scaleUp": {"tolerance": -1}}}
    with pytest.raises(StatusError, match=r"scaleUp\.tolerance: .* greater than or equal to 0"):
        await create(registry, "HorizontalPodAutoscaler", spec)
