"""The rules, on states that take minutes or a failure of hardware to reach."""

from __future__ import annotations

import pytest
from tests.support.orchestrator.diagnosis import (
    EARLIER,
    JUST_NOW,
    Json,
    Stored,
    condition,
    crashed,
    evaluator_of,
    pod,
    stored,
    warning,
    workload,
)

from decube.kube import kinds
from decube.kube.kinds import ResourceKind
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
)
from decube.kube.metadata import key_of
from decube.kube.nodes import pressure_conditions
from decube.kube.replicated_volumes import COPY_NODE, REPLICATED, STATUS

CRASH = "container main exits with code 1"
NEW = {"creationTimestamp": JUST_NOW}
DELETED = {"deletionTimestamp": EARLIER, "deletionGracePeriodSeconds": 0}
NAMES = {"plural": "caches", "singular": "cache", "kind": "Cache"}
OPEN_SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
CRD = stored(
    kinds.CUSTOM_RESOURCE_DEFINITIONS,
    "caches.example.org",
    spec={
        "group": "example.org",
        "scope": "Namespaced",
        "names": NAMES,
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": OPEN_SCHEMA}],
    },
    status={"acceptedNames": NAMES, **condition("Established", "True")},
)
CACHES: ResourceKind = ResourceKind(
    group="example.org", version="v1", resource="caches", kind="Cache", is_namespaced=True, verbs=()
)


async def check(objects: list[Stored], root_cause: str, next_step: str = "") -> None:
    """Check the diagnosis of the first object. Without a root cause, it must be healthy."""
    kind, obj = objects[0]
    async with evaluator_of(objects) as evaluator:
        diagnosis = await evaluator.diagnose(kind, *key_of(obj), lambda *_: True)
    roots = [f"{root.kind} {root.name} {root.message}" for root in diagnosis.causes[-1:]]
    if not root_cause:
        assert roots == []
        return
    assert root_cause in "".join(roots)
    assert diagnosis.next_step
    assert next_step in diagnosis.next_step


def node(*statuses: Json, metadata: Json | None = None) -> Stored:
    conditions = [each for status in statuses for each in status["conditions"]]
    return stored(kinds.NODES, "one", metadata=metadata, status={"conditions": conditions})


async def test_a_full_disk_is_named_as_the_agent_reports_it() -> None:
    conditions = list(pressure_conditions({"DiskPressure"}))
    assert conditions[1]["reason"] == "KubeletHasDiskPressure"
    full = node(condition("Ready", "True"), {"conditions": conditions})
    await check([full], "has DiskPressure: the node has insufficient disk space")


async def test_the_affinity_of_a_volume_is_not_blamed_on_its_pod() -> None:
    message = "1 node(s) didn't match PersistentVolume's node affinity"
    kind, pending = pod("a", phase="Pending", **condition("PodScheduled", "False", message))
    del pending["spec"]["nodeName"]
    await check([(kind, pending)], message, "decube describe pv")


async def test_a_pod_without_room_names_the_lost_node_that_could_take_it() -> None:
    """The only advice was to lower its requests, or to add a node."""
    message = "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s)"
    kind, pending = pod("a", phase="Pending", **condition("PodScheduled", "False", message))
    del pending["spec"]["nodeName"]
    lost = node(condition("Ready", "Unknown"))
    lost[1]["status"]["allocatable"] = {"cpu": "2"}

    async def next_step(*, may_read_nodes: bool = True) -> str:
        async with evaluator_of([(kind, pending), lost]) as evaluator:
            found = await evaluator.diagnose(
                kind, "default", "a", lambda read, *_: may_read_nodes or read is not kinds.NODES
            )
        return found.next_step

    assert (await next_step()).startswith("bring back the node one, which has stopped reporting")
    assert (await next_step(may_read_nodes=False)).startswith("lower its requests")
    pending["spec"]["containers"] = [{"name": "main", "resources": {"requests": {"cpu": "3"}}}]
    assert (await next_step()).startswith("lower its requests")


async def test_a_pod_whose_volume_is_on_a_drained_node_blames_no_lost_node() -> None:
    message = "1 node(s) had untolerated taint(s), 1 node(s) were unschedulable"
    kind, pending = pod("a", phase="Pending", **condition("PodScheduled", "False", message))
    del pending["spec"]["nodeName"]
    pending["spec"]["volumes"] = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
    metadata = new_local_volume_metadata("two", "pv", VolumeDirectoryState.PRESENT)
    modes = {"accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem"}
    claim = {"volumeName": "pv", "resources": {"requests": {"storage": "1Gi"}}, **modes}
    spec = {**local_volume_path_and_affinity("two", "pv"), "capacity": {"storage": "1Gi"}, **modes}
    spec["persistentVolumeReclaimPolicy"] = "Delete"
    objects = [
        (kind, pending),
        node(condition("Ready", "Unknown")),
        stored(kinds.NODES, "two", spec={"unschedulable": True}, status=condition("Ready", "True")),
        stored(kinds.PERSISTENT_VOLUME_CLAIMS, "data", spec=claim),
        stored(kinds.PERSISTENT_VOLUMES, "pv", metadata=metadata, spec=spec),
    ]
    await check(objects, message, "its volume is on the drained node two")


async def test_nodes_that_are_down_or_under_pressure() -> None:
    ready = condition("Ready", "True")
    await check([node(condition("Ready", "False", "no runtime"))], "is not ready: no runtime")
    await check([node(condition("Ready", "False"), metadata=NEW)], "")
    await check([node(ready, condition("DiskPressure", "True", "full"))], "has DiskPressure: full")
    await check([node(ready, condition("DiskPressure", "False"))], "")
    unready = pod("a", **condition("Ready", "False"))
    await check([unready, node(condition("Ready", "Unknown"))], "Node one has stopped reporting")


async def test_a_probe_is_blamed_only_for_the_container_that_it_stopped() -> None:
    killed, exited = pod("a", **crashed(137)), pod("a", **crashed(1))
    liveness = warning(killed, "Unhealthy", "Liveness probe failed")
    readiness = warning(killed, "Unhealthy", "Readiness probe failed")
    sidecar = warning(killed, "Unhealthy", "Startup probe failed", container="sidecar")
    await check([killed, liveness, readiness, sidecar], "is restarted: Liveness probe failed")
    await check([killed, readiness], "exits with code 137")
    errored = warning(killed, "Unhealthy", "Liveness probe errored and resulted in unknown state")
    await check([killed, errored], "exits with code 137")
    await check([exited, liveness], CRASH)


@pytest.mark.parametrize(
    ("image", "step"),
    [("decube.internal/default/web@sha256:0", "decube images push"), ("web", "imagePullSecrets")],
)
async def test_a_missing_image_of_the_cluster_must_be_pushed(image: str, step: str) -> None:
    """A restored namespace lacks its images."""
    waiting = {"reason": "ImagePullBackOff", "message": "not found"}
    container = {"name": "main", "image": image, "state": {"waiting": waiting}}
    stuck = pod("a", containerStatuses=[container], **condition("Ready", "False"))
    await check([stuck], "cannot pull the image", step)


async def test_an_unready_pod_has_a_minute() -> None:
    late = pod("a", **condition("Ready", "False"))
    await check(
        [late, warning(late, "Unhealthy", "Readiness: 503")], "is not ready: Readiness: 503"
    )
    await check([pod("a", **condition("Ready", "False", lastTransitionTime=JUST_NOW))], "")


async def test_stuck_deletions() -> None:
    held = DELETED | {"finalizers": ["example.org/hold"]}
    await check([stored(kinds.CONFIG_MAPS, "a", None, held)], "example.org/hold", "kubectl patch")
    await check([stored(kinds.CONFIG_MAPS, "a", None, held | {"deletionTimestamp": JUST_NOW})], "")
    in_use = DELETED | {"finalizers": ["kubernetes.io/pvc-protection"]}
    claim = stored(kinds.PERSISTENT_VOLUME_CLAIMS, "a", None, in_use)
    await check([claim], "pvc-protection", "still use it")
    status = condition("NamespaceContentRemaining", "True", "2 pods remain")
    await check([stored(kinds.NAMESPACES, "a", None, DELETED, status=status)], "2 pods remain")
    await check([pod("a", None, DELETED)], "the node one has not stopped it", "why node/one")


async def test_notes_explain_what_is_not_a_problem() -> None:
    """`decube why` said nothing about a new deletion, or about a DaemonSet without pods."""

    async def note(subject: Stored) -> str:
        kind, obj = subject
        async with evaluator_of([subject]) as evaluator:
            assert await evaluator.list_problems(lambda *_: True) == []
            diagnosis = await evaluator.diagnose(kind, *key_of(obj), lambda *_: True)
        assert diagnosis.causes == diagnosis.pending == []
        return diagnosis.note

    deleted = DELETED | {"deletionTimestamp": JUST_NOW}
    assert await note(pod("a", None, deleted)) == "is terminating: the node one has not stopped it"
    assert await note(stored(kinds.NAMESPACES, "a", None, deleted)) == "is terminating"
    assert "matches no node" in await note(workload(kinds.DAEMON_SETS, "a", observedGeneration=1))
    assert await note(workload(kinds.DAEMON_SETS, "not-reconciled")) == ""


async def test_a_rollout_that_fails_while_the_old_pods_serve() -> None:
    counts = {"replicas": 2, "readyReplicas": 1, "updatedReplicas": 1}
    web = workload(kinds.DEPLOYMENTS, "web", **counts)
    old = workload(kinds.REPLICA_SETS, "a", web, readyReplicas=1)
    new = workload(kinds.REPLICA_SETS, "b", web)
    await check([web, old, new, pod("b", new, **crashed())], CRASH)
    await check([web, old, new, pod("b", new, NEW, phase="Pending")], "")
    overdue = workload(kinds.DEPLOYMENTS, "web", **counts, **condition("Progressing", "False"))
    await check([overdue, old], "cannot roll out", "rollout undo deployment/web -n default")


async def test_a_pause_is_reported_only_if_it_holds_back_a_rollout() -> None:
    def paused(**counts: int) -> Stored:
        kind, deployment = workload(kinds.DEPLOYMENTS, "web", **counts)
        deployment["spec"]["paused"] = True
        return kind, deployment

    await check([paused(replicas=1, readyReplicas=1, updatedReplicas=1)], "")
    await check([paused()], "is paused, with 0 of 1 pods updated", "rollout resume deployment/web")
    await check([paused(replicas=1, readyReplicas=1)], "is paused")
    await check([paused(desired=5, replicas=2, readyReplicas=2, updatedReplicas=2)], "")
    web = paused(replicas=1)
    old = workload(kinds.REPLICA_SETS, "a", web)
    await check([web, old, pod("a", old, **crashed())], CRASH)
    async with evaluator_of([web, old]) as evaluator:
        hidden = await evaluator.diagnose(
            web[0], *key_of(web[1]), lambda kind, *_: kind is not kinds.REPLICA_SETS
        )
    assert [cause.reason for cause in hidden.causes] == ["Unavailable"]


async def test_another_node_does_not_help_a_daemon_pod() -> None:
    status = condition("PodScheduled", "False", "1 Insufficient cpu")
    pin = {"key": "metadata.name", "operator": "In", "values": ["one"]}
    terms = {"nodeSelectorTerms": [{"matchFields": [pin]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    for owner, step in ((None, "add a node"), (workload(kinds.DAEMON_SETS, "d"), "node/one")):
        kind, pending = pod("a", owner, phase="Pending", **status)
        pending["spec"] |= {"nodeName": "", "affinity": affinity}
        await check([(kind, pending)], "Insufficient cpu", step)


async def test_an_overdue_deployment_without_a_failing_pod_has_a_next_step() -> None:
    web = workload(kinds.DEPLOYMENTS, "web", **condition("Progressing", "False"))
    await check([web], "has 0 of 1 pods ready", "decube describe deployment/web")


async def test_the_new_pods_explain_a_rollout_before_the_old_ones() -> None:
    web = workload(kinds.DEPLOYMENTS, "web", replicas=2, updatedReplicas=1)
    old, new = (workload(kinds.REPLICA_SETS, name, web) for name in "ab")
    for revision, (_, replica_set) in (("9", old), ("10", new)):
        replica_set["metadata"]["annotations"] = {"deployment.kubernetes.io/revision": revision}
    await check([web, old, new, pod("a", old, **crashed(2)), pod("b", new, **crashed())], CRASH)


@pytest.mark.parametrize(
    ("kind", "status"),
    [(kinds.STATEFUL_SETS, {}), (kinds.DAEMON_SETS, {"desiredNumberScheduled": 1})],
)
async def test_stateful_sets_and_daemon_sets(kind: ResourceKind, status: Json) -> None:
    owner = workload(kind, "db", **status)
    rejection = warning(owner, "FailedCreate", "exceeded quota: small")
    service = stored(kinds.SERVICES, "db", spec={"selector": {"app": "db"}})
    await check([owner, pod("a", owner), pod("b", owner, **crashed())], f"Pod b fails: its {CRASH}")
    await check([service, owner, rejection], "cannot create pods: exceeded", "raise the quota")
    await check([owner], "")
    recovered = workload(kind, "db", **status, replicas=1, currentNumberScheduled=1)
    await check([recovered, rejection], "")


def cron_job(schedule: str, status: Json | None = None, **spec: object) -> Stored:
    return stored(kinds.CRON_JOBS, "a", spec={"schedule": schedule, **spec}, status=status or {})


async def test_missed_schedules() -> None:
    late = cron_job("20 * * * *")
    await check([late], "has missed its schedule at 2026-01-01T12:20:00Z")
    await check([late, warning(late, "FailedCreate", "denied")], "denied", "Job template")
    await check([cron_job("20 * * * *", suspend=True)], "")
    await check([cron_job("30 * * * *")], "")
    await check([cron_job("20 12 * * *", timeZone="Asia/Tokyo")], "")
    await check([cron_job("20 * * * *", {"lastScheduleTime": "2026-01-01T12:20:00Z"})], "")
    busy = cron_job("20 * * * *", {"active": [{"name": "a"}]}, concurrencyPolicy="Forbid")
    await check([busy], "its last Job still runs")


async def test_only_the_latest_job_of_a_cron_job_counts() -> None:
    daily = cron_job("0 0 * * *")
    failed = stored(kinds.JOBS, "z", daily, status=condition("Failed", "True", "too slow"))
    await check([daily, failed], "Job z has failed: too slow")
    later = stored(kinds.JOBS, "b", daily, NEW, status=condition("Complete", "True"))
    await check([daily, failed, later], "")


async def test_autoscalers() -> None:
    def scaler(name: str, **fields: str) -> Stored:
        status = condition(name, "False", "no luck", **fields)
        return stored(kinds.HORIZONTAL_POD_AUTOSCALERS, "a", status=status)

    await check([scaler("AbleToScale")], "cannot scale: no luck", "scaleTargetRef")
    await check([scaler("ScalingActive")], "cannot scale: no luck", "metrics")
    await check([scaler("ScalingActive", reason="ScalingDisabled")], "")
    await check([scaler("ScalingActive", lastTransitionTime=JUST_NOW)], "")


async def test_disruption_budgets() -> None:
    def budget(expected: int, desired: int) -> Stored:
        status = {"expectedPods": expected, "desiredHealthy": desired}
        return stored(kinds.POD_DISRUPTION_BUDGETS, "a", spec={"selector": {}}, status=status)

    await check([budget(2, 2)], "allows no eviction")
    await check([budget(2, 1)], "")
    await check([budget(0, 1)], "")


async def test_a_load_balancer_whose_port_an_older_one_has() -> None:
    def service(port: int, *ips: str, **spec: str) -> Stored:
        status = {"loadBalancer": {"ingress": [{"ip": ip} for ip in ips]}}
        fields = {"type": "LoadBalancer", "ports": [{"port": port}], **spec}
        return stored(kinds.SERVICES, "web", spec=fields, status=status)

    message = "the older Service shop/web has port 80/TCP (IPv4): use another port, or an Ingress"
    event = warning(service(80), "SyncLoadBalancerFailed", message)
    await check([service(80), event], "port 80: an older Service has it", "another port")
    for other in (service(8080), service(80, "192.0.2.1"), service(80, loadBalancerClass="a")):
        await check([other, event], "")


async def test_api_services() -> None:
    def api_service(available: str) -> Stored:
        spec = {"service": {"namespace": "default", "name": "api"}}
        status = condition("Available", available, "no response")
        return stored(kinds.API_SERVICES, "v1.example.org", spec=spec, status=status)

    service = stored(kinds.SERVICES, "api", spec={"selector": {"app": "api"}})
    labelled = {"labels": {"app": "api"}}
    await check([api_service("False")], "Service api does not exist")
    await check([api_service("False"), service, pod("a", None, labelled, **crashed())], CRASH)
    await check([api_service("False"), service, pod("a", None, labelled)], "no response")
    await check([api_service("True")], "")


async def test_admission_webhooks() -> None:
    def configuration(*policies: str) -> Stored:
        client = {"service": {"namespace": "default", "name": "api"}}
        rule = {key: ["*"] for key in ("operations", "apiGroups", "apiVersions", "resources")}
        hook = {
            "clientConfig": client,
            "rules": [rule],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        webhooks = [hook | {"name": policy, "failurePolicy": policy} for policy in policies]
        return stored(kinds.MUTATING_WEBHOOK_CONFIGURATIONS, "a", webhooks=webhooks)

    service = stored(kinds.SERVICES, "api", spec={"selector": {"app": "api"}})
    labelled = {"labels": {"app": "api"}}
    await check([configuration("Fail")], "Service api does not exist")
    await check([configuration("Ignore")], "Service api does not exist")
    await check([configuration("Fail"), service, pod("a", None, labelled, **crashed())], CRASH)
    await check([configuration("Fail"), service, pod("a", None, labelled)], "")


async def test_custom_resources() -> None:
    failing = condition("Ready", "False", "no replica")
    await check([stored(CACHES, "a", status=failing), CRD], "has Ready=False: no replica")
    await check([stored(CACHES, "a", None, NEW, status=failing), CRD], "")
    owner = stored(CACHES, "a", status=condition("Ready", "True"))
    await check([owner, CRD, pod("a", owner, **crashed())], CRASH)
    await check([owner, CRD, pod("a", owner)], "")


async def test_a_failed_job_of_the_past_does_not_break_its_custom_resource() -> None:
    owner = stored(CACHES, "a", status=condition("Ready", "True"))
    await check(
        [owner, CRD, stored(kinds.JOBS, "a", owner, status=condition("Failed", "True"))], ""
    )


@pytest.mark.parametrize("status", ["text", {"conditions": 1}, {"conditions": [1, {"type": []}]}])
async def test_the_status_of_a_custom_resource_may_have_any_shape(status: object) -> None:
    await check([stored(CACHES, "a", status=status), CRD], "")


async def test_a_stopped_sidecar_is_not_why_its_pod_failed() -> None:
    """Its exit by SIGTERM hid the container that had failed."""
    kind, failed = pod(
        "a",
        phase="Failed",
        initContainerStatuses=[{"name": "proxy", "state": {"terminated": {"exitCode": 143}}}],
        containerStatuses=[{"name": "main", "state": {"terminated": {"exitCode": 1}}}],
    )
    failed["spec"]["initContainers"] = [{"name": "proxy", "restartPolicy": "Always"}]
    await check([(kind, failed)], CRASH)


@pytest.mark.parametrize("field", ["containers", "initContainers"])
async def test_a_pod_may_be_unready_for_as_long_as_its_probes_allow(field: str) -> None:
    """The probes of sidecars, and the delay of a startup probe, did not count."""
    kind, slow = pod("a", **condition("Ready", "False"))
    slow["spec"][field] = [{"name": "slow", "startupProbe": {"initialDelaySeconds": 3600}}]
    await check([(kind, slow)], "")


async def test_a_pod_that_waits_for_a_device_is_traced_to_its_claim() -> None:
    def waiting(source: Json, message: str = "") -> Stored:
        spec = {"containers": [{"name": "a"}], "resourceClaims": [{"name": "gpu", **source}]}
        status = condition("PodScheduled", "False", message) if message else {}
        return stored(kinds.PODS, "training", spec=spec, status=status)

    await check([waiting({"resourceClaimTemplateName": "large"})], "ResourceClaimTemplate large")
    named = {"resourceClaimName": "gpu"}
    missing = waiting(named, 'resourceclaim.resource.k8s.io "gpu" not found.')
    await check([missing], "ResourceClaim gpu")
    request = {"name": "a", "exactly": {"deviceClassName": "large", "count": 2}}
    claim = stored(kinds.RESOURCE_CLAIMS, "gpu", spec={"devices": {"requests": [request]}})
    objects = [waiting(named, "0/1 nodes are available: 1 cannot allocate all claims."), claim]
    await check(objects, "2 of the class large, but no driver publishes any", "install the driver")
    published = stored(kinds.RESOURCE_SLICES, "one")
    await check([*objects, published], "2 of the class large", "wait for a pod")
    await check([waiting(named, "device class a does not exist."), claim], "class a", "install")
    mixed = "0/2 nodes are available: 1 cannot allocate all claims, 1 node(s) were unschedulable."
    await check([waiting(named, mixed), claim], "2 of the class large")


async def test_a_pod_whose_driver_is_gone_says_why_it_is_not_deleted() -> None:
    """It only said that the node had not stopped it."""
    kind, deleted = pod("a")
    deleted["metadata"] |= DELETED
    event = warning((kind, deleted), "FailedReleaseDevices", "the DRA driver a is not registered")
    await check([(kind, deleted), event], "driver a is not registered", "repair its DRA driver")


@pytest.mark.parametrize("is_node_gone", [False, True])
async def test_a_replicated_volume_is_not_recovered_from_a_backup(*, is_node_gone: bool) -> None:
    """The advice for it was `volumes recover`, which loses far more than its copy."""
    metadata = new_local_volume_metadata("one", "data", VolumeDirectoryState.PRESENT)
    metadata["annotations"][COPY_NODE] = "two"
    bound, modes = (
        {"phase": "Bound"},
        {"accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem"},
    )
    spec = {**local_volume_path_and_affinity("one", "data"), **modes}
    spec |= {"capacity": {"storage": "1Gi"}, "persistentVolumeReclaimPolicy": "Delete"}
    volume = stored(kinds.PERSISTENT_VOLUMES, "data", metadata=metadata, spec=spec, status=bound)
    wishes = {"annotations": {REPLICATED: "true", STATUS: '{"state": "Waiting", "node": "two"}'}}
    claim = stored(
        kinds.PERSISTENT_VOLUME_CLAIMS,
        "data",
        metadata=wishes,
        spec={"volumeName": "data", "resources": {"requests": {"storage": "1Gi"}}, **modes},
        status=bound,
    )
    kind, subject = first = claim if is_node_gone else node(condition("Ready", "Unknown"))
    async with evaluator_of([first, volume]) as evaluator:
        diagnosis = await evaluator.diagnose(kind, *key_of(subject), lambda *_: True)
    assert "decube volumes promote" in diagnosis.next_step
    assert "decube volumes recover" not in diagnosis.next_step
