"""One watch cache is behind the others. Each of these once lost an object or stopped a pod."""

from __future__ import annotations

import asyncio

import pytest
from tests.support.orchestrator.controllers import Json, new_aggregator
from tests.support.orchestrator.held_cache import HeldCluster, held_cluster
from tests.support.orchestrator.token_key import shared_token_key

from decube.controllers import manager
from decube.controllers.endpoints.controller import ENDPOINTS_MANAGED_BY
from decube.kube import kinds
from decube.kube.kinds import NAMESPACES, NODES, PODS, STATEFUL_SETS
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS as CLAIMS
from decube.kube.kinds import PERSISTENT_VOLUMES as VOLUMES
from decube.kube.metadata import annotations_of, is_terminating, new_controller_reference, uid_of
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.kube.nodes import ready_condition_status
from decube.kube.pods import is_ready
from decube.kube.service_accounts import (
    ACCOUNT_NAME_ANNOTATION,
    ACCOUNT_UID_ANNOTATION,
    TOKEN_SECRET_TYPE,
)
from decube.kube.volumes import BIND_COMPLETED
from decube.model.timestamps import rfc3339
from decube.registry.options import WriteOptions

READY = {"type": "Ready", "status": "True"}
TAINT = {"key": "maintenance", "effect": "NoExecute"}


def pod_spec(**more: object) -> Json:
    return {"containers": [{"name": "a", "image": "a"}], **more}


def workload_spec(**pod_fields: object) -> Json:
    template = {"metadata": {"labels": {"app": "a"}}, "spec": pod_spec(**pod_fields)}
    return {"selector": {"matchLabels": {"app": "a"}}, "template": template}


def claim_spec(**more: object) -> Json:
    return {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}, **more}


def volume_spec(**more: object) -> Json:
    csi = {"driver": "example.com", "volumeHandle": "disk"}
    return {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1"}, "csi": csi, **more}


async def names(cluster: HeldCluster, kind: kinds.ResourceKind) -> list[str]:
    cache = cluster.caches.for_kind(kind).cache
    await cache.wait_until(await cluster.registry.current_store_revision())
    return [kind.parse_key(key)[1] for key in cache.sorted_keys()]


async def test_orphaned_claims_do_not_get_their_deleted_stateful_set_back_as_owner() -> None:
    async with held_cluster() as cluster:
        spec = workload_spec() | {
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim_spec()}],
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        }
        await cluster.create(STATEFUL_SETS, "a", spec=spec)
        await cluster.start(manager.StatefulSetController())
        for _ in range(2):
            await cluster.reconcile("a")
        await cluster.hold(STATEFUL_SETS)
        await cluster.delete(STATEFUL_SETS, "a", "Orphan")
        await cluster.patch(CLAIMS, "data-a-0", "metadata", ownerReferences=[])
        await cluster.patch(STATEFUL_SETS, "a", "metadata", finalizers=[])
        await cluster.reconcile("a")
        assert not (await cluster.get(CLAIMS, "data-a-0"))["metadata"].get("ownerReferences")


@pytest.mark.parametrize(
    ("controller", "history"),
    [
        (manager.StatefulSetController, kinds.CONTROLLER_REVISIONS),
        (manager.DaemonSetController, kinds.CONTROLLER_REVISIONS),
        (manager.DeploymentController, kinds.REPLICA_SETS),
    ],
)
async def test_a_recreated_workload_adopts_its_revision(
    controller: Json, history: kinds.ResourceKind
) -> None:
    async with held_cluster() as cluster:
        await cluster.create(controller.kind, "a", spec=workload_spec())
        await cluster.start(controller())
        await cluster.reconcile("a")
        (revision,) = await names(cluster, history)
        await cluster.hold(history)
        await cluster.patch(history, revision, "metadata", ownerReferences=[])
        await cluster.delete(controller.kind, "a")
        await cluster.create(controller.kind, "a", spec=workload_spec())
        for _ in range(2):
            await cluster.reconcile("a")
        assert await names(cluster, history) == [revision]


async def test_the_content_of_a_recreated_namespace_stays() -> None:
    async with held_cluster(has_graph=True) as cluster:
        graph = cluster.caches.owner_graph
        await cluster.create(NAMESPACES, "a")
        await cluster.delete(NAMESPACES, "a")
        await cluster.start(manager.NamespaceController(graph, new_aggregator(cluster.caches)))
        await cluster.hold(NAMESPACES)
        finalize = WriteOptions(subresource="finalize")
        await cluster.registry.update(
            NAMESPACES, ("", "a"), lambda old: old | {"spec": {}}, finalize
        )
        await cluster.create(NAMESPACES, "a")
        await cluster.create(kinds.SECRETS, "new", metadata={"namespace": "a"})
        await graph.wait_for_revision(await cluster.registry.current_store_revision())
        await cluster.reconcile("a")
        assert await names(cluster, kinds.SECRETS) == ["new"]


async def test_a_mounted_volume_stays_attached() -> None:
    async with held_cluster() as cluster:
        await cluster.create(NODES, "a")
        await cluster.create(VOLUMES, "a", spec=volume_spec())
        spec = {"attacher": "example.com", "nodeName": "a", "source": {"persistentVolumeName": "a"}}
        await cluster.create(kinds.VOLUME_ATTACHMENTS, "a", spec=spec)
        await cluster.start(manager.AttachDetachController())
        await cluster.hold(NODES)
        await cluster.patch(
            NODES, "a", "status", volumesInUse=["kubernetes.io/csi/example.com^disk"]
        )
        await cluster.reconcile("a")
        assert await names(cluster, kinds.VOLUME_ATTACHMENTS) == ["a"]


@pytest.mark.parametrize("alternative", ["free volume", "provisioner", "lost"])
async def test_a_restored_claim_gets_its_reserved_volume(alternative: str) -> None:
    async with held_cluster() as cluster:
        await cluster.create(kinds.STORAGE_CLASSES, "a", provisioner="example.com")
        if alternative == "free volume":
            await cluster.create(VOLUMES, "empty", spec=volume_spec(storageClassName="a"))
            await cluster.patch(VOLUMES, "empty", "status", phase="Available")
        await cluster.start(manager.ClaimBindingController())
        await cluster.hold(VOLUMES)
        spec = volume_spec(storageClassName="a", claimRef={"namespace": "default", "name": "a"})
        await cluster.create(VOLUMES, "data", spec=spec)
        spec, metadata = claim_spec(storageClassName="a"), {}
        if alternative == "lost":
            spec["volumeName"], metadata["annotations"] = "data", {BIND_COMPLETED: "yes"}
        claim = await cluster.create(CLAIMS, "a", spec=spec, metadata=metadata)
        await cluster.reconcile("a")
        assert await cluster.get(CLAIMS, "a") == claim
        assert (await cluster.get(VOLUMES, "data"))["spec"]["claimRef"].get("uid") == uid_of(claim)


async def test_a_removed_taint_evicts_no_later_pod() -> None:
    async with held_cluster() as cluster:
        await cluster.create(NODES, "a", spec={"taints": [TAINT]})
        await cluster.start(manager.NodeLifecycleController())
        await cluster.hold(NODES)
        await cluster.patch(NODES, "a", "spec", taints=[])
        await cluster.create(PODS, "a", spec=pod_spec(nodeName="a"))
        await cluster.reconcile("a")
        assert not is_terminating(await cluster.get(PODS, "a"))


async def test_a_taint_that_is_removed_during_the_wait_evicts_no_later_pod() -> None:
    async with held_cluster() as cluster:
        await cluster.create(NODES, "a", spec={"taints": [TAINT]})
        await cluster.create(PODS, "old", spec=pod_spec(nodeName="a"))
        await cluster.start(manager.NodeLifecycleController())
        watch, is_awaited = await cluster.hold(NODES), asyncio.Event()
        watch.on_progress_request = is_awaited.set
        await cluster.patch(NODES, "a", "metadata", labels={"a": "b"})
        await watch.is_holding.wait()
        reconciliation = asyncio.create_task(cluster.reconcile("a"))
        await is_awaited.wait()
        await cluster.patch(NODES, "a", "spec", taints=[])
        await cluster.create(PODS, "new", spec=pod_spec(nodeName="a"))
        await cluster.sync()
        watch.is_open.set()  # For the batch with the label only.
        watch.is_open.clear()
        watch.on_progress_request = watch.is_open.set
        await reconciliation
        assert not is_terminating(await cluster.get(PODS, "new"))


async def test_a_pod_with_a_new_toleration_stays_but_is_marked_not_ready() -> None:
    async with held_cluster() as cluster:
        await cluster.create(NODES, "a", spec={"taints": [TAINT]})
        await cluster.patch(NODES, "a", "status", conditions=[READY | {"status": "Unknown"}])
        pod = await cluster.create(PODS, "a", spec=pod_spec(nodeName="a"))
        await cluster.patch(PODS, "a", "status", phase="Running", conditions=[READY])
        await cluster.start(manager.NodeLifecycleController())
        await cluster.hold(PODS)
        await cluster.patch(PODS, "a", "spec", tolerations=[*pod["spec"]["tolerations"], TAINT])
        await cluster.reconcile("a")
        pod = await cluster.get(PODS, "a")
        assert not is_terminating(pod)
        assert not is_ready(pod)


async def test_a_daemon_pod_stays_on_a_node_that_was_labeled_first() -> None:
    async with held_cluster() as cluster:
        await cluster.create(NODES, "a")
        await cluster.patch(NODES, "a", "spec", taints=[])
        spec = workload_spec() | {"updateStrategy": {"type": "OnDelete"}}
        await cluster.create(kinds.DAEMON_SETS, "a", spec=spec)
        await cluster.start(manager.DaemonSetController())
        await cluster.reconcile("a")
        (pod,) = await names(cluster, PODS)
        await cluster.hold(NODES)
        await cluster.patch(NODES, "a", "metadata", labels={"a": "b"})
        await cluster.patch(
            kinds.DAEMON_SETS, "a", "spec", **workload_spec(nodeSelector={"a": "b"})
        )
        await cluster.reconcile("a")
        assert await names(cluster, PODS) == [pod]


async def test_a_job_with_an_extended_deadline_does_not_fail() -> None:
    async with held_cluster() as cluster:
        template = {"spec": pod_spec(restartPolicy="Never")}
        await cluster.create(
            kinds.JOBS, "a", spec={"template": template, "activeDeadlineSeconds": 5}
        )
        await cluster.start(manager.JobController())
        await cluster.reconcile("a")
        await cluster.hold(kinds.JOBS)
        await cluster.patch(kinds.JOBS, "a", "spec", activeDeadlineSeconds=60)
        await cluster.clock.advance(6)
        await cluster.reconcile("a")
        assert not (await cluster.get(kinds.JOBS, "a"))["status"].get("conditions")


async def test_restored_endpoints_stay() -> None:
    async with held_cluster() as cluster:
        await cluster.start(manager.EndpointSliceMirroringController())
        await cluster.hold(kinds.SERVICES)
        await cluster.create(kinds.SERVICES, "a", spec={"clusterIP": "None"})
        await cluster.create(kinds.ENDPOINTS, "a", metadata={"labels": {**ENDPOINTS_MANAGED_BY}})
        await cluster.reconcile("a")
        assert await names(cluster, kinds.ENDPOINTS) == ["a"]


@pytest.mark.parametrize("is_recreated", [False, True])
async def test_a_token_is_issued_for_the_stored_account(*, is_recreated: bool) -> None:
    async with held_cluster() as cluster:
        old_name = "a" if is_recreated else "other"
        await cluster.create(kinds.SERVICE_ACCOUNTS, old_name)
        await cluster.start(manager.ServiceAccountTokenController(shared_token_key(), "ca"))
        await cluster.hold(kinds.SERVICE_ACCOUNTS)
        await cluster.delete(kinds.SERVICE_ACCOUNTS, old_name)
        account = await cluster.create(kinds.SERVICE_ACCOUNTS, "a")
        metadata = {"annotations": {ACCOUNT_NAME_ANNOTATION: "a"}}
        await cluster.create(kinds.SECRETS, "a", type=TOKEN_SECRET_TYPE, metadata=metadata)
        await cluster.clock.advance(11)
        await cluster.reconcile("a")
        secret = await cluster.get(kinds.SECRETS, "a")
        assert annotations_of(secret)[ACCOUNT_UID_ANNOTATION] == uid_of(account)


async def test_a_node_with_a_stored_heartbeat_stays_ready() -> None:
    async with held_cluster() as cluster:
        ready = READY | {"lastHeartbeatTime": rfc3339(cluster.clock.now())}
        await cluster.create(NAMESPACES, NODE_LEASE_NAMESPACE)
        await cluster.create(NODES, "a", status={"conditions": [ready]})
        monitor = manager.NodeMonitorController(grace_s=40)
        await monitor.reconcile("nodes", cluster.context)
        await cluster.hold(kinds.LEASES)
        await cluster.clock.advance(41)
        await cluster.create(kinds.LEASES, "a", metadata={"namespace": NODE_LEASE_NAMESPACE})
        await monitor.reconcile("nodes", cluster.context)
        assert ready_condition_status(await cluster.get(NODES, "a")) == "True"


async def test_a_heartbeat_counts_from_the_end_of_a_long_wait() -> None:
    async with held_cluster() as cluster:
        ready = READY | {"lastHeartbeatTime": rfc3339(cluster.clock.now())}
        await cluster.create(NAMESPACES, NODE_LEASE_NAMESPACE)
        await cluster.create(NODES, "a", status={"conditions": [ready]})
        monitor = manager.NodeMonitorController(grace_s=40)
        await monitor.reconcile("nodes", cluster.context)
        watch, is_awaited = await cluster.hold(kinds.LEASES), asyncio.Event()
        watch.on_progress_request = is_awaited.set
        await cluster.clock.advance(41)
        await cluster.create(kinds.LEASES, "a", metadata={"namespace": NODE_LEASE_NAMESPACE})
        waiting = asyncio.create_task(monitor.reconcile("nodes", cluster.context))
        await is_awaited.wait()
        await cluster.clock.advance(41)
        watch.is_open.set()
        await waiting
        await monitor.reconcile("nodes", cluster.context)
        assert ready_condition_status(await cluster.get(NODES, "a")) == "True"


async def test_a_pod_that_is_adopted_while_the_garbage_collector_waits_stays() -> None:
    async with held_cluster(has_graph=True) as cluster:
        graph, revision = cluster.caches.owner_graph, cluster.registry.current_store_revision
        collector = manager.GarbageCollectorController(graph, new_aggregator(cluster.caches))
        others, pods = graph.caches
        await graph.wait_for_revision(await revision())
        await cluster.create(kinds.SECRETS, "first-event")
        await others.wait_until(await revision())
        # This half of the graph gets one more batch, which ends before the owner.
        watch, is_awaited = cluster.store.watches[others.keys.key], asyncio.Event()
        watch.held_after_revision, watch.on_progress_request = await revision(), is_awaited.set
        watch.is_open.clear()
        await cluster.create(PODS, "a", spec=pod_spec())
        await pods.wait_until(await revision())
        await cluster.create(kinds.SECRETS, "unrelated")
        collecting = asyncio.create_task(
            collector.reconcile(PODS.key("default", "a"), cluster.context)
        )
        await is_awaited.wait()
        await watch.is_holding.wait()
        owner = await cluster.create(kinds.SECRETS, "owner")
        await cluster.patch(
            PODS, "a", "metadata", ownerReferences=[new_controller_reference(owner)]
        )
        await pods.wait_until(await revision())
        watch.is_open.set()
        watch.is_open.clear()
        await collecting
        assert await names(cluster, PODS) == ["a"]


async def test_a_deleted_claim_stays_for_a_new_pod() -> None:
    async with held_cluster() as cluster:
        protected = {"finalizers": ["kubernetes.io/pvc-protection"]}
        await cluster.create(CLAIMS, "data", metadata=protected, spec=claim_spec())
        await cluster.start(manager.ClaimProtectionController())
        await cluster.hold(PODS)
        volume = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        await cluster.create(PODS, "a", spec=pod_spec(nodeName="a", volumes=[volume]))
        await cluster.delete(CLAIMS, "data")
        await cluster.reconcile("data")
        assert await names(cluster, CLAIMS) == ["data"]
