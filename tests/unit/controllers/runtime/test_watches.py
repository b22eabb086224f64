"""The declared watches map a changed object to the keys that must be reconciled."""

from __future__ import annotations

from datetime import UTC, datetime
from itertools import pairwise
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of
from tests.support.orchestrator.token_key import shared_token_key

from decube.controllers.cluster_role_aggregation import ClusterRoleAggregationController
from decube.controllers.daemon_set.controller import DaemonSetController
from decube.controllers.disruption import DisruptionController
from decube.controllers.endpoints.controller import EndpointSliceController
from decube.controllers.job.controller import JobPodFinalizerController
from decube.controllers.replica_set import ReplicaSetController
from decube.controllers.runtime.watches import spec_labels_or_owners_changed
from decube.controllers.service_account import ServiceAccountTokenController
from decube.controllers.stateful_set.controller import StatefulSetController
from decube.controllers.volumes.attach_detach import AttachDetachController
from decube.controllers.volumes.binding import ClaimBindingController, VolumeStatusController
from decube.controllers.volumes.ephemeral import EphemeralVolumeController
from decube.kube.kinds import (
    CLUSTER_ROLES,
    CSI_DRIVERS,
    DAEMON_SETS,
    DEPLOYMENTS,
    JOBS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    POD_DISRUPTION_BUDGETS,
    PODS,
    REPLICA_SETS,
    SECRETS,
    SERVICE_ACCOUNTS,
    SERVICES,
    STATEFUL_SETS,
    STORAGE_CLASSES,
    VOLUME_ATTACHMENTS,
    ResourceKind,
    built_in_kind,
)
from decube.kube.metadata import new_controller_reference
from decube.kube.networks import TOPOLOGY_MODE_ANNOTATION
from decube.kube.nodes import LABEL_ZONE
from decube.kube.service_accounts import ACCOUNT_NAME_ANNOTATION, TOKEN_SECRET_TYPE
from decube.kube.workloads import TRACKING_FINALIZER

if TYPE_CHECKING:
    from decube.controllers.runtime.controller import ObjectController
    from decube.controllers.runtime.snapshot import CachedObject

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def build(kind: ResourceKind, name: str, metadata: Json = None, **fields: object) -> Json:
    namespace = {"namespace": "default"} if kind.is_namespaced else {}
    metadata = {"name": name, "uid": name, **namespace, **(metadata or {})}
    return {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, **fields}


def cached(obj: Json) -> CachedObject:
    return next(
        snapshot_of(NOW, obj).list_undecoded_objects(built_in_kind(obj["apiVersion"], obj["kind"]))
    )


def enqueued(
    controller: ObjectController[Json], changed: Json, *others: Json, old: Json = None
) -> set[str]:
    """Return the names that the watches of a controller enqueue for a changed object."""
    snapshot = snapshot_of(NOW, changed, *others)
    before, event = old and cached(old), cached(changed)
    watches = [
        watch
        for watch in controller.all_watches()
        if watch.kind is event.kind and (watch.predicate is None or watch.predicate(before, event))
    ]
    return {name for watch in watches for _, name in watch.map_change(before, event, snapshot)}


def test_a_pod_enqueues_its_controller_and_an_orphan_those_that_select_it() -> None:
    web, api = (
        build(REPLICA_SETS, name, spec={"selector": {"matchLabels": {"app": name}}})
        for name in ("web", "api")
    )
    labels = {"labels": {"app": "web"}}
    orphan = build(PODS, "a", labels)
    owned = build(PODS, "a", {**labels, "ownerReferences": [new_controller_reference(api)]})
    of_job = build(
        PODS, "a", {**labels, "ownerReferences": [new_controller_reference(build(JOBS, "web"))]}
    )
    assert enqueued(ReplicaSetController(), orphan, web, api) == {"web"}
    assert enqueued(ReplicaSetController(), owned, web, api) == {"api"}
    assert enqueued(ReplicaSetController(), of_job, web, api) == set()
    assert enqueued(ReplicaSetController(), web, api) == {"web"}


def test_spec_changed_ignores_only_status_updates() -> None:
    old = cached(build(NODES, "a", spec={}))
    assert not spec_labels_or_owners_changed(
        old, cached(build(NODES, "a", spec={}, status={"phase": "Running"}))
    )
    assert spec_labels_or_owners_changed(
        old, cached(build(NODES, "a", spec={"unschedulable": True}))
    )
    assert spec_labels_or_owners_changed(
        old, cached(build(NODES, "a", {"labels": {"a": "b"}}, spec={}))
    )
    assert spec_labels_or_owners_changed(None, old)
    assert spec_labels_or_owners_changed(old, None)


@pytest.mark.parametrize(
    ("source", "expected"),
    [({"ephemeral": {"volumeClaimTemplate": {"spec": {}}}}, {"a"}), ({"emptyDir": {}}, set())],
)
def test_only_an_ephemeral_volume_enqueues_its_pod(source: Json, expected: set[str]) -> None:
    """The JSON was searched for the field's name, so a volume with that name matched too."""
    pod = build(PODS, "a", spec={"volumes": [{"name": "volumeClaimTemplate", **source}]})
    assert enqueued(EphemeralVolumeController(), pod) == expected


def test_only_a_pod_with_the_tracking_finalizer_is_enqueued_for_its_removal() -> None:
    tracked = build(PODS, "a", {"finalizers": [TRACKING_FINALIZER]})
    assert enqueued(JobPodFinalizerController(), tracked) == {"a"}
    assert enqueued(JobPodFinalizerController(), build(PODS, "a")) == set()


def test_claims_and_volumes_enqueue_each_other() -> None:
    claims = [
        build(PERSISTENT_VOLUME_CLAIMS, name, spec={"volumeName": volume}, status={"phase": phase})
        for name, volume, phase in (
            ("own", "a", "Bound"),
            ("foreign", "b", "Bound"),
            ("new", "", "Pending"),
        )
    ]
    volumes = [
        build(PERSISTENT_VOLUMES, name, spec={"claimRef": {"namespace": namespace, "name": "own"}})
        for name, namespace in (("a", "default"), ("b", "elsewhere"))
    ]
    assert enqueued(ClaimBindingController(), volumes[0], *claims) == {"own"}
    assert enqueued(ClaimBindingController(), build(STORAGE_CLASSES, "a"), *claims) == {"new"}
    assert enqueued(VolumeStatusController(), claims[0], *volumes) == {"a"}


def test_nodes_drivers_and_pods_enqueue_their_csi_volumes() -> None:
    volume = build(PERSISTENT_VOLUMES, "data", spec={"csi": {"driver": "disk"}})
    claim = build(PERSISTENT_VOLUME_CLAIMS, "claim", spec={"volumeName": "data"})
    spec = {"nodeName": "a", "source": {"persistentVolumeName": "data"}}
    attachment = build(VOLUME_ATTACHMENTS, "csi-1", spec=spec)
    mount = {"name": "v", "persistentVolumeClaim": {"claimName": "claim"}}
    pod = build(PODS, "a", spec={"nodeName": "a", "volumes": [mount]})
    for changed, expected in (
        (build(NODES, "a"), {"data"}),
        (build(NODES, "b"), set()),
        (build(CSI_DRIVERS, "disk"), {"data"}),
        (build(CSI_DRIVERS, "tape"), set()),
        (pod, {"data"}),
    ):
        assert enqueued(AttachDetachController(), changed, volume, claim, attachment) == expected


def test_a_node_enqueues_the_services_of_its_pods() -> None:
    objects = [
        obj
        for name in "ab"
        for obj in (
            build(SERVICES, name, spec={"selector": {"app": name}}),
            build(PODS, name, {"labels": {"app": name}}, spec={"nodeName": name}),
        )
    ]
    old, moved = build(NODES, "a"), build(NODES, "a", {"labels": {LABEL_ZONE: "new"}})
    assert enqueued(EndpointSliceController(), old, *objects) == {"a"}
    assert enqueued(EndpointSliceController(), moved, *objects, old=old) == {"a"}
    assert enqueued(EndpointSliceController(), old, *objects, old=old) == set()


def test_only_automatic_topology_depends_on_nodes_without_its_pods() -> None:
    """Each node that came or went enqueued all Services with `trafficDistribution`."""
    near = build(SERVICES, "near", spec={"trafficDistribution": "PreferClose"})
    auto = build(SERVICES, "auto", {"annotations": {TOPOLOGY_MODE_ANNOTATION: "Auto"}}, spec={})
    assert enqueued(EndpointSliceController(), build(NODES, "a"), near, auto) == {"auto"}


def test_an_account_enqueues_only_its_own_tokens() -> None:
    """It enqueued all tokens of its namespace."""
    secrets = [
        build(SECRETS, name, {"annotations": {ACCOUNT_NAME_ANNOTATION: account}}, type=secret_type)
        for name, account, secret_type in (
            ("own", "a", TOKEN_SECRET_TYPE),
            ("foreign", "b", TOKEN_SECRET_TYPE),
            ("opaque", "a", "Opaque"),
        )
    ]
    controller = ServiceAccountTokenController(shared_token_key(), "")
    assert enqueued(controller, build(SERVICE_ACCOUNTS, "a"), *secrets) == {"own"}


def test_a_cluster_role_enqueues_only_the_roles_that_aggregate_it() -> None:
    """Any role enqueued all aggregated ones, each of which decodes all of its sources."""

    def role(name: str, source_of: str) -> Json:
        rule = {"clusterRoleSelectors": [{"matchLabels": {"source-of": name}}]}
        labels = {"source-of": source_of}
        return build(CLUSTER_ROLES, name, {"labels": labels}, aggregationRule=rule)

    controller = ClusterRoleAggregationController()
    roles = role("view", "edit"), role("edit", "view"), role("other", "")
    source = build(CLUSTER_ROLES, "source", {"labels": {"source-of": "view"}})
    assert enqueued(controller, source, *roles) == {"source", "view", "edit"}
    assert enqueued(controller, build(CLUSTER_ROLES, "plain"), *roles) == {"plain"}


@pytest.mark.parametrize(
    ("labels", "spec", "expected"),
    [
        ({"disk": "ssd", "team": "a"}, {}, set()),
        ({"disk": "ssd"}, {"unschedulable": True}, set()),
        ({"disk": "hdd"}, {}, {"logs"}),
        ({"disk": "ssd"}, {"taints": [{"key": "a", "effect": "NoSchedule"}]}, {"logs"}),
    ],
)
def test_a_node_enqueues_daemon_sets_only_if_its_eligibility_changes(
    labels: Json, spec: Json, expected: set[str]
) -> None:
    """Any new label of a node made each DaemonSet visit all nodes."""
    daemon_sets = [
        build(
            DAEMON_SETS,
            name,
            {"generation": 1},
            spec={
                "selector": {"matchLabels": {"app": name}},
                "template": {"metadata": {}, "spec": {"nodeSelector": {"disk": disk}}},
                "updateStrategy": {"type": "OnDelete"},
                "revisionHistoryLimit": 10,
            },
        )
        for name, disk in (("logs", "ssd"), ("backup", "tape"))
    ]
    controller = DaemonSetController()
    for daemon_set in daemon_sets:
        controller.plan(daemon_set, snapshot_of(NOW, daemon_set))
    old = build(NODES, "a", {"labels": {"disk": "ssd"}}, spec={})
    new = build(NODES, "a", {"labels": labels}, spec=spec)
    assert enqueued(controller, new, *daemon_sets, old=old) == expected
    assert enqueued(controller, new, *daemon_sets) == {"logs", "backup"}


def test_a_record_with_arbitrary_volumes_enqueues_nothing() -> None:
    """The flat pod API does not validate `spec`, and a failing watch resyncs all objects."""
    record = build(PODS, "a", spec={"nodeName": "a", "volumes": "anything"})
    assert enqueued(EphemeralVolumeController(), record) == set()
    assert enqueued(AttachDetachController(), record) == set()


def test_a_pod_enqueues_exactly_the_budgets_that_select_it() -> None:
    not_beta = [{"key": "track", "operator": "NotIn", "values": ["beta"]}]
    selectors = {
        "both": {"matchLabels": {"app": "web", "track": "beta"}},
        "everything": {},
        "expression": {"matchExpressions": [{"key": "track", "operator": "Exists"}]},
        "empty-value": {"matchLabels": {"absent": ""}},
        "excluded": {"matchLabels": {"app": "web"}, "matchExpressions": not_beta},
        "nothing": None,
        "other": {"matchLabels": {"app": "api", "track": "beta"}},
    }
    budgets = [
        build(POD_DISRUPTION_BUDGETS, name, spec={"selector": selector})
        for name, selector in selectors.items()
    ]
    pod = build(PODS, "a", {"labels": {"track": "beta", "app": "web"}})
    assert enqueued(DisruptionController(), pod, *budgets) == {"both", "everything", "expression"}


def test_a_deployment_enqueues_only_the_budgets_of_its_pods() -> None:
    """Each workload enqueued all budgets of its namespace, and each of these scanned all pods."""
    deployment = build(DEPLOYMENTS, "web")
    replica_set = build(
        REPLICA_SETS, "web-1", {"ownerReferences": [new_controller_reference(deployment)]}
    )
    owners = [new_controller_reference(replica_set)]
    pod = build(PODS, "a", {"labels": {"app": "web"}, "ownerReferences": owners})
    budgets = [
        build(POD_DISRUPTION_BUDGETS, name, spec={"selector": {"matchLabels": {"app": name}}})
        for name in ("web", "api")
    ]
    assert enqueued(DisruptionController(), deployment, replica_set, pod, *budgets) == {"web"}


def test_a_claim_enqueues_the_stateful_sets_that_its_name_can_mean() -> None:
    sets = [build(STATEFUL_SETS, name) for name in ("db", "main-db", "main", "log-data-main-db")]
    claim = build(PERSISTENT_VOLUME_CLAIMS, "log-data-main-db-0")
    assert enqueued(StatefulSetController(), claim, *sets) == {"db", "main-db"}


def test_a_pod_enqueues_its_volume_only_when_it_starts_or_stops_needing_it() -> None:
    """Each status of a pod made the controller decode all pods of a shared volume."""
    claim = build(PERSISTENT_VOLUME_CLAIMS, "data", spec={"volumeName": "disk"})
    volume = build(PERSISTENT_VOLUMES, "disk", spec={})
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    versions = [
        build(PODS, "a", spec={"nodeName": node, "volumes": volumes}, status={"phase": phase})
        for node, phase in [("", "Pending"), ("n", "Pending"), ("n", "Running"), ("n", "Failed")]
    ]
    assert [
        enqueued(AttachDetachController(), new, claim, volume, old=old)
        for old, new in pairwise(versions)
    ] == [{"disk"}, set(), {"disk"}]
