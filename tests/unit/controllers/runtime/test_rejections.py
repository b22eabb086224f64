"""What admission rejects becomes an event of the workload, and a condition where one exists."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.control_plane import new_control_plane
from tests.support.orchestrator.sample_objects import kind_named, sample

from decube.controllers.cron_job import SCHEDULED_TIMESTAMP
from decube.controllers.runtime.plan import ApiWriteResults, CreateStep
from decube.kube import conditions
from decube.kube.metadata import is_terminating, name_of, new_controller_reference
from decube.registry.admission.webhooks.admission_review import WebhookDenial
from decube.registry.options import WriteOptions
from decube.registry.storage.rows import decode_stored_object
from decube.store.types import Revision

if TYPE_CHECKING:
    from tests.support.orchestrator.control_plane import ControlPlane

    from decube.kube.metadata import Object

WITH_CONDITION = ("Deployment", "ReplicaSet", "ReplicationController")
WITH_PODS = ("ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job")
WEB = ("default", "web")


def emptied(item: Object) -> Object:
    return {**item, "spec": {**item["spec"], "replicas": 0}}


async def deny(plane: ControlPlane, operation: str, *registry: str) -> None:
    policy = sample("ValidatingAdmissionPolicy", "deny")
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation]}
    policy["spec"] = {
        "matchConstraints": {"resourceRules": [{**rule, "resources": list(registry)}]},
        "validations": [{"expression": "false", "message": "not-here"}],
    }
    binding = sample("ValidatingAdmissionPolicyBinding", "deny")
    del binding["spec"]["matchResources"]
    await plane.create(policy)
    await plane.create(binding)


async def enforce(plane: ControlPlane, level: str) -> None:
    def label(namespace: Object) -> Object:
        namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = level
        return namespace

    await plane.registry.update(kind_named("Namespace"), ("", "default"), label, WriteOptions())


def failures(plane: ControlPlane) -> list[str]:
    """Return the reason of `ReplicaFailure` of each object that can have it, or ""."""
    statuses = [item["status"] for kind in WITH_CONDITION for item in plane.all(kind)]
    found = [
        conditions.find_condition(status.get("conditions"), "ReplicaFailure") for status in statuses
    ]
    return [condition.get("reason", "") for condition in found]


async def until_event(plane: ControlPlane, kind: str, reason: str, *texts: str) -> None:
    def has_event() -> bool:
        return any(all(text in event for text in texts) for event in plane.events(kind, reason))

    await plane.until(has_event, f"{reason} of the {kind}")


@pytest.mark.parametrize(
    ("cause", "message"),
    [("policy", "not-here"), ("quota", "exceeded quota"), ("security", "violates PodSecurity")],
)
async def test_rejected_pods_are_reported_until_they_are_accepted(cause: str, message: str) -> None:
    """A policy's rejection raised `KeyError: 'reason'` in the controller, and gave no event."""
    async with new_control_plane() as plane:
        if cause == "policy":
            await deny(plane, "CREATE", "pods")
        elif cause == "quota":
            await plane.create({**sample("ResourceQuota", "deny"), "spec": {"hard": {"pods": "0"}}})
        else:
            await enforce(plane, "restricted")
        for kind in ("Node", "Deployment", *WITH_PODS):
            await plane.create(sample(kind, "web"))
        for kind in WITH_PODS:
            await until_event(plane, kind, "FailedCreate", message)
        await plane.until(lambda: failures(plane) == ["FailedCreate"] * 4, "ReplicaFailure")
        assert not plane.health.problem_summary()

        if cause == "security":
            await enforce(plane, "privileged")
        else:
            kind = "ResourceQuota" if cause == "quota" else "ValidatingAdmissionPolicyBinding"
            await plane.delete(kind, "deny")
        await plane.until(lambda: failures(plane) == [""] * 4, "no ReplicaFailure")


async def test_rejected_claims_jobs_and_replica_sets_are_reported() -> None:
    async with new_control_plane() as plane:
        await deny(plane, "CREATE", "persistentvolumeclaims", "jobs", "replicasets")
        for kind in ("StatefulSet", "Deployment", "CronJob"):
            await plane.create(sample(kind, "web"))

        def overdue(cron_job: Object) -> Object:
            return {**cron_job, "status": {"lastScheduleTime": "2020-01-01T00:00:00Z"}}

        status = WriteOptions(subresource="status")
        await plane.registry.update(kind_named("CronJob"), ("default", "web"), overdue, status)
        await until_event(plane, "StatefulSet", "FailedCreate", "Claim data-web-0", "not-here")
        await until_event(plane, "Deployment", "ReplicaSetCreateError", "not-here")
        await until_event(plane, "CronJob", "FailedCreate", "Error creating job", "not-here")
        assert not plane.all("Pod")


async def test_an_event_of_a_lasting_state_is_not_repeated_when_another_joins() -> None:
    async with new_control_plane() as plane:
        cron_job = sample("CronJob", "web")
        cron_job["spec"]["suspend"] = True
        owner = new_controller_reference(await plane.create(cron_job))
        for name in ("first", "second"):
            job = sample("Job", name)
            job["metadata"]["ownerReferences"] = [owner]
            await plane.create(job)
            await until_event(plane, "CronJob", "UnexpectedJob", name)
        events = [event for event in plane.all("Event") if event["reason"] == "UnexpectedJob"]
        assert [event["count"] for event in events] == [1, 1]


async def test_a_rejected_deletion_is_not_a_failed_creation() -> None:
    """Its event was `FailedCreate: Error creating`."""
    async with new_control_plane() as plane:
        await deny(plane, "DELETE", "pods")
        await plane.create(sample("ReplicaSet", "web"))
        await plane.until(lambda: plane.all("Pod"), "a pod")
        await plane.registry.update(kind_named("ReplicaSet"), WEB, emptied, WriteOptions())
        await until_event(plane, "ReplicaSet", "FailedDelete", "Error deleting", "not-here")
        await plane.until(lambda: failures(plane) == ["FailedDelete"], "ReplicaFailure")
        assert not plane.events("ReplicaSet", "FailedCreate")


@pytest.mark.parametrize("reason", ["", "Conflict", "NotFound", "AlreadyExists"])
def test_a_webhook_is_reported_whatever_reason_it_gives(reason: str) -> None:
    """These reasons were taken for signs of an old cache."""
    result = ApiWriteResults()
    denial = WebhookDenial("hook", {"reason": reason, "message": "no", "details": {"causes": [{}]}})
    result.record_write_error(CreateStep(kind_named("Pod"), sample("Pod", "web")), denial)
    (event,) = result.events_to_record()
    assert event.reason == "FailedCreate"
    assert event.message == 'Error creating: admission webhook "hook" denied the request: no'


async def test_steps_record_upstreams_events_under_upstreams_source() -> None:
    """A StatefulSet's claims had no event, and the source was derived from the kind."""
    expected = {
        ("replication-controller", "SuccessfulCreate", "Created pod: web-"),
        ("deployment-controller", "ScalingReplicaSet", "Scaled up replica set web-"),
        ("statefulset-controller", "SuccessfulCreate", "create Pod web-0 in StatefulSet web succ"),
        ("statefulset-controller", "SuccessfulCreate", "create Claim data-web-0 Pod web-0 in Stat"),
    }
    async with new_control_plane() as plane:
        for kind in ("ReplicationController", "Deployment", "StatefulSet"):
            await plane.create(sample(kind, "web"))

        def is_recorded(source: str, reason: str, prefix: str) -> bool:
            return any(
                (event["source"]["component"], event["reason"]) == (source, reason)
                and event["message"].startswith(prefix)
                for event in plane.all("Event")
            )

        await plane.until(lambda: all(is_recorded(*event) for event in expected), "the events")


async def test_a_job_is_replaced_only_after_its_deletion() -> None:
    """With `concurrencyPolicy: Replace`, both Jobs ran if the deletion was rejected."""
    async with new_control_plane() as plane:
        await deny(plane, "DELETE", "jobs")
        cron_job, job = sample("CronJob", "web"), sample("Job", "web-26297280")
        cron_job["spec"] |= {"concurrencyPolicy": "Replace", "schedule": "@yearly"}
        job["metadata"] |= {
            "annotations": {SCHEDULED_TIMESTAMP: "2020-01-01T00:00:00Z"},
            "ownerReferences": [new_controller_reference(await plane.create(cron_job))],
        }
        await plane.create(job)
        await until_event(plane, "CronJob", "FailedDelete", "not-here")
        assert [*map(name_of, plane.all("Job"))] == ["web-26297280"]
        await plane.delete("ValidatingAdmissionPolicyBinding", "deny")
        await until_event(plane, "CronJob", "SuccessfulCreate")


async def test_a_scale_down_waits_until_the_claim_belongs_to_its_pod() -> None:
    """If that update failed, the pod was deleted anyway, and its claim stayed forever."""
    async with new_control_plane() as plane:
        await deny(plane, "UPDATE", "persistentvolumeclaims")
        item = sample("StatefulSet", "web")
        item["spec"]["persistentVolumeClaimRetentionPolicy"] = {"whenScaled": "Delete"}
        await plane.create(item)
        await plane.until(lambda: plane.all("Pod"), "a pod")
        await plane.registry.update(kind_named("StatefulSet"), WEB, emptied, WriteOptions())
        await until_event(plane, "StatefulSet", "FailedDelete", "not-here")
        assert not is_terminating(await plane.registry.get(kind_named("Pod"), "default", "web-0"))
        await plane.delete("ValidatingAdmissionPolicyBinding", "deny")
        await plane.until(lambda: not plane.all("PersistentVolumeClaim"), "no claim")


async def test_a_taint_evicts_a_pod_only_with_its_disruption_condition() -> None:
    """If that update failed, the pod was deleted anyway, and its Job counted a failure."""
    async with new_control_plane() as plane:
        await deny(plane, "UPDATE", "pods/status")
        node, pod = sample("Node", "web"), sample("Pod", "web")
        node["spec"] = {"taints": [{"key": "away", "effect": "NoExecute"}]}
        pod["spec"]["nodeName"] = "web"
        await plane.create(pod)
        await plane.create(node)
        await until_event(plane, "Node", "FailedDelete", "not-here")
        assert not is_terminating(await plane.registry.get(kind_named("Pod"), *WEB))
        await plane.delete("ValidatingAdmissionPolicyBinding", "deny")
        await plane.until(lambda: any(map(is_terminating, plane.all("Pod"))), "the eviction")
        (evicted,) = plane.all("Pod")
        assert conditions.is_condition_true(evicted["status"]["conditions"], "DisruptionTarget")


@pytest.mark.parametrize("operation", ["CREATE", "DELETE"])
async def test_a_jobs_status_never_counts_a_rejected_write(operation: str) -> None:
    """It was written along with the pods: it showed missing ones, and hid those that still ran."""
    jobs, active = kind_named("Job"), int(operation == "DELETE")

    def suspend(job: Object) -> Object:
        return {**job, "spec": {**job["spec"], "suspend": not job["spec"]["suspend"]}}

    async with new_control_plane() as plane:
        await deny(plane, operation, "pods")
        job = sample("Job", "web")
        job["spec"]["suspend"] = not active
        await plane.create(job)
        await plane.until(lambda: any(job.get("status") for job in plane.all("Job")), "a status")
        job = await plane.registry.update(jobs, WEB, suspend, WriteOptions())
        revision = Revision(int(job["metadata"]["resourceVersion"]))
        events = await anext(plane.caches.for_kind(jobs).cache.watch(revision))
        assert events[0].after is not None
        status = decode_stored_object(jobs, events[0].after.row.value, revision)["status"]
        assert (status.get("active", 0), status["terminating"]) == (active, 0)
