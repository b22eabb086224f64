"""What a migration copies, in which order, and what it holds or leaves alone."""

from __future__ import annotations

from typing import Any

import pytest

from decube.client.kubernetes.discovery import ApiResource
from decube.client.kubernetes.resource import Resource
from decube.kit.errors import Invalid
from decube.kube.workloads import HELD
from decube.object_transfer import changes
from decube.object_transfer.changes import Action, Copy
from decube.object_transfer.copies import Copies, Options, plan_copies
from decube.object_transfer.export import find_changes, plan_export, relative_path
from decube.object_transfer.holds import held, released
from decube.object_transfer.items import MANAGER, Inventory, Item, merged
from decube.object_transfer.plan import Plan, Target, make_plan

RBAC = "rbac.authorization.k8s.io/v1"
VERSIONS = {
    **dict.fromkeys(("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet"), "apps/v1"),
    **dict.fromkeys(("Job", "CronJob"), "batch/v1"),
    **dict.fromkeys(("ClusterRole", "ClusterRoleBinding"), RBAC),
    "StorageClass": "storage.k8s.io/v1",
    "ValidatingWebhookConfiguration": "admissionregistration.k8s.io/v1",
    **dict.fromkeys(("ResourceClaim", "DeviceClass"), "resource.k8s.io/v1"),
    "Database": "example.com/v1",
    "HelmChart": "helm.cattle.io/v1",
    "IngressRoute": "traefik.io/v1alpha1",
}
POD = {"containers": [{"name": "main"}]}


def item(text: str, owner: Item | None = None, **fields: Any) -> Item:  # noqa: ANN401
    """Return the stored object `Kind namespace/name`."""
    kind, _, place = text.partition(" ")
    namespace, _, name = place.rpartition("/")
    resource = Resource(VERSIONS.get(kind, "v1"), f"{kind.lower()}s")
    metadata: dict[str, Any] = {"name": name, "namespace": namespace, "uid": text}
    if owner:
        reference = {"apiVersion": owner.kind.resource.api_version, "kind": owner.kind.name}
        metadata["ownerReferences"] = [{**reference, "uid": owner.uid, "controller": True}]
    api = ApiResource(resource, kind, bool(namespace), frozenset(), (), (), ("status",))
    return Item(api, merged({"metadata": metadata}, fields))


def workload(text: str, owner: Item | None = None, **pod: object) -> Item:
    return item(text, owner, spec={"replicas": 2, "template": {"spec": POD | pod}})


def claim(name: str, owner: Item | None = None) -> Item:
    spec = {"volumeName": "pv", "storageClassName": "fast"}
    return item(f"PersistentVolumeClaim a/{name}", owner, spec=spec)


def using(name: str) -> list[object]:
    return [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]


def copies_of(*items: Item, **options: Any) -> Copies:  # noqa: ANN401
    return plan_copies(Inventory(list(items)), Options(**options), ["local"])


def names(copies: Copies) -> list[str]:
    return [copy.key.name for copy in copies.all]


def plan_of(*items: Item, target: Target | None = None) -> Plan:
    target = target or Target({entry.kind.resource for entry in items if not entry.is_custom})
    return make_plan(Inventory(list(items)), copies_of(*items), target, Options())


def arrived(copy: Copy) -> Item:
    """Return a copy as the target has it after all writes."""
    created = copy.manifest.with_object(changes.object_to_create(copy, {}))
    return changed(created, changes.fingerprint_patch(copy, created))


def changed(old: Item, patch: dict[str, Any]) -> Item:
    return old.with_object(merged(old.obj, patch))


@pytest.mark.parametrize(
    ("text", "is_replaced"),
    [
        ("ConfigMap kube-system/coredns", True),
        ("ConfigMap shop/coredns", False),
        ("ConfigMap kube-system/corednsx", False),
        ("ConfigMap kube-flannel/anything", True),
        ("ServiceAccount kube-system/helm-traefik-crd", True),
        ("ServiceAccount traefik/traefik", False),
        ("ClusterRole system:metrics-server", True),
        ("HelmChart apps/mine", True),
        ("IngressRoute kube-system/traefik-mine", False),
    ],
)
def test_components_are_replaced_but_not_their_namesakes(text: str, *, is_replaced: bool) -> None:
    assert bool(copies_of(item(text)).excluded) is is_replaced


def test_a_copied_pod_gets_new_claims_for_devices() -> None:
    """It had the copy of its generated claim too, which counted against its quota."""
    pod = item("Pod a/train", spec=POD)
    claims = item("ResourceClaim a/train-gpu-x", pod), item("ResourceClaim a/shared")
    assert names(copies_of(pod, *claims)) == ["shared", "train"]


@pytest.mark.parametrize("name", ["example.com/gpu", "deviceclass.resource.kubernetes.io/gpu"])
def test_a_resource_of_a_device_class_needs_no_device_plugin(name: str) -> None:
    train = workload("Deployment a/train", containers=[{"resources": {"limits": {name: "1"}}}])
    gpu = item("DeviceClass gpu", spec={"extendedResourceName": "example.com/gpu"})
    existing = Target({train.kind.resource}, {gpu.key: gpu})
    plans = plan_of(train), plan_of(train, gpu), plan_of(train, target=existing)
    assert ["device plugin" in str(plan.warnings) for plan in plans] == [True, False, False]


def test_generated_objects_stay_behind_with_their_dependents() -> None:
    web = workload("Deployment a/web")
    replicas = workload("ReplicaSet a/web-1", web)
    pod = item("Pod a/web-1-x", replicas, spec=POD)
    others = claim("web-1-x-scratch", pod), claim("precious", pod), item("ConfigMap a/lock", pod)
    copies = copies_of(web, replicas, pod, *others)
    assert names(copies) == ["precious", "web"]
    assert not copies.all[0].owners, "the garbage collector would delete it"


def test_an_operator_starts_after_all_that_its_resources_own() -> None:
    database = item("Database a/database")
    server = workload("StatefulSet a/server", database)
    copies = copies_of(
        item("ValidatingWebhookConfiguration webhook"),
        workload("Deployment a/operator"),
        item("ConfigMap a/of-server", server),
        server,
        item("Secret a/password", database, type="Opaque"),
        database,
    )
    assert names(copies) == ["database", "password", "server", "of-server", "operator", "webhook"]


def test_a_cycle_of_owners_is_broken_and_named() -> None:
    first = item("ConfigMap a/first", item("ConfigMap a/second"))
    copies = copies_of(first, item("ConfigMap a/second", first))
    assert [len(copy.owners) for copy in copies.all] == [0, 1]
    assert len(copies.warnings) == 1


def test_workloads_with_data_are_held_and_so_is_their_operator() -> None:
    database = item("Database a/database")
    rules = [{"apiGroups": ["example.com"], "verbs": ["update"]}]
    binding = {
        "roleRef": {"kind": "ClusterRole", "name": "role"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "b", "name": "operator"}],
    }
    copies = copies_of(
        database,
        claim("data"),
        item("ClusterRole role", rules=rules),
        item("ClusterRoleBinding binding", None, **binding),
        workload("StatefulSet a/server", database, volumes=using("data")),
        workload("Deployment b/operator", serviceAccountName="operator"),
        workload("Deployment b/stateless", volumes=using("data")),
        workload("DaemonSet b/files", volumes=[{"hostPath": {"path": "/srv/files"}}]),
        workload("DaemonSet b/logs", volumes=[{"hostPath": {"path": "/var/log"}}]),
        hold_all=False,
    )
    assert {copy.key.name for copy in copies.all if copy.hold} == {"server", "operator", "files"}
    assert [move.key.name for move in copies.moves] == ["data", "files"]


@pytest.mark.parametrize(
    "original",
    [
        workload("Deployment a/b"),
        workload("DaemonSet a/b"),
        workload("DaemonSet a/b", nodeSelector={"disk": "fast"}),
        item("CronJob a/b", spec={"suspend": False}),
        item("Pod a/b", spec=POD),
    ],
)
def test_a_started_workload_has_its_original_spec(original: Item) -> None:
    assert held(original).get("spec") != original.get("spec")
    assert released(held(original)).get("spec") == original.get("spec")


def test_a_shared_volume_is_retained_and_stays_bound() -> None:
    spec = {"nfs": {"path": "/"}, "persistentVolumeReclaimPolicy": "Delete"}
    volume = item("PersistentVolume pv", spec={**spec, "claimRef": {"name": "data", "uid": "1"}})
    copies = copies_of(volume, claim("data"))
    new_volume, new_claim = (copy.manifest.obj["spec"] for copy in copies.all)
    assert new_volume["persistentVolumeReclaimPolicy"] == "Retain"
    assert new_volume["claimRef"] == {"name": "data"}
    assert new_claim["volumeName"] == "pv"
    assert not copies.moves


def test_storage_classes_are_mapped() -> None:
    default = {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    local = item("StorageClass local-path", provisioner="rancher.io/local-path", metadata=default)
    fast = item("StorageClass fast", provisioner="other")
    copies = copies_of(local, fast, claim("data"), storage_classes={"fast": "local"})
    new_class, new_claim = (copy.manifest for copy in copies.all)
    assert (new_class.get("provisioner"), new_class.annotations) == ("decube.io/local", {})
    assert new_claim.get("spec") == {"storageClassName": "local"}


def test_a_namespace_brings_only_the_cluster_scoped_objects_that_it_needs() -> None:
    classes = (item(f"StorageClass {name}", provisioner="other") for name in ("fast", "slow"))
    copies = copies_of(*classes, item("ClusterRole other"), claim("data"), namespaces=["a"])
    assert names(copies) == ["fast", "data"]


def test_an_object_without_its_resource_is_blocked_with_its_dependents() -> None:
    route = item("IngressRoute a/route")
    reasons = list(plan_of(route, item("ConfigMap a/owned", route)).blocked.values())
    assert "reads only Ingresses" in reasons[0]
    assert reasons[1] == "it needs ingressroute.traefik.io a/route"


def test_a_workload_is_not_copied_without_its_claim() -> None:
    data, server = claim("data"), workload("StatefulSet a/server", volumes=using("data"))
    target = Target({data.kind.resource, server.kind.resource}, rejections={data.key: "invalid"})
    blocked = plan_of(data, server, target=target).blocked
    assert blocked[server.key] == "it needs persistentvolumeclaim a/data"


def test_a_target_with_an_object_of_the_source_is_rejected() -> None:
    same = item("ConfigMap a/b")
    with pytest.raises(Invalid, match="same cluster"):
        plan_of(same, target=Target(set(), {same.key: same}))


def test_only_an_untouched_copy_follows_the_source() -> None:
    (first,), (second,) = (copies_of(item("ConfigMap a/b", data={"v": v})).all for v in "12")
    current = arrived(first)
    edited = changed(current, {"data": {"v": "mine"}})
    partial = changed(current, {"metadata": {"managedFields": [{"manager": MANAGER}]}})
    assert changes.decide(first, current) is Action.NONE
    assert changes.decide(first, edited) is Action.NONE
    assert changes.decide(first, partial) is Action.FINISH
    assert changes.decide(second, current) is Action.UPDATE
    assert changes.decide(second, edited) is Action.CONFLICT
    assert changes.decide(second, edited, overwrite=True) is Action.UPDATE
    assert changes.decide(first, item("ConfigMap a/b")) is Action.CONFLICT


def test_stopping_the_source_neither_stops_nor_starts_the_copy() -> None:
    running = workload("Deployment a/b")
    (first,) = copies_of(running, hold_all=True).all
    (stopped,) = copies_of(changed(running, {"spec": {"replicas": 0, "paused": True}})).all
    waiting = arrived(first)
    started = changed(released(waiting), {"metadata": {"labels": {HELD: None}}})
    for current in (waiting, started):
        assert changes.decide(stopped, current) is Action.UPDATE
        updated = changed(current, changes.update_patch(stopped, current, {}))
        assert updated.get("spec") == {**current.get("spec"), "paused": True}
        assert released(updated).get("spec", "replicas") == 2


def test_a_finished_job_is_suspended_until_it_has_its_status() -> None:
    status = {"conditions": [{"type": "Complete", "status": "True"}]}
    (copy,) = copies_of(changed(workload("Job a/b"), {"status": status})).all
    assert changes.object_to_create(copy, {})["spec"]["suspend"]
    assert copy.status is not None
    assert copy.status["conditions"][0]["type"] == "SuccessCriteriaMet"


def test_a_status_that_was_current_stays_current() -> None:
    status = {"observedGeneration": 7, "conditions": [{"observedGeneration": 6}]}
    (copy,) = copies_of(item("Database a/b", metadata={"generation": 7}, status=status)).all
    assert copy.status == {"observedGeneration": 1, "conditions": [{"observedGeneration": 0}]}


def test_an_export_has_no_traces_of_the_migration() -> None:
    (copy,) = copies_of(workload("Deployment a/b"), hold_all=True).all
    (manifest,) = plan_export(Inventory([arrived(copy)]), []).manifests
    assert manifest.obj == copy.manifest.obj


def test_no_workload_starts_beside_its_original() -> None:
    """Those without volumes did, such as the consumers of a queue."""
    (copy,) = copies_of(workload("Deployment a/consumer")).all
    assert changes.object_to_create(copy, {})["spec"]["replicas"] == 0


def test_an_export_suspends_cron_jobs_and_names_what_changes() -> None:
    """They started when they were applied, and a fixed cluster IP got lost in silence."""
    managers = [{"fieldsV1": {"f:spec": {"f:clusterIP": {}}}}]
    service = item(
        "Service a/b", metadata={"managedFields": managers}, spec={"clusterIP": "1.2.3.4"}
    )
    inventory = Inventory([service, item("CronJob a/b", spec={"suspend": False})])
    export = plan_export(inventory, [])
    assert export.manifests[-1].get("spec", "suspend")
    assert [note.subject for note in find_changes(inventory, export)] == [
        "service a/b",
        "cronjob a/b",
    ]
    assert not plan_export(inventory, [], hold=False).manifests[-1].get("spec", "suspend")


def balancer(name: str, created: str, *addresses: str) -> Item:
    spec = {"type": "LoadBalancer", "ports": [{"port": 443}]}
    status = {"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}}
    return item(
        f"Service {name}", metadata={"creationTimestamp": created}, spec=spec, status=status
    )


def test_a_load_balancer_comes_after_the_one_that_has_its_port() -> None:
    """Copies of one second were ordered by name, so an idle Service got the port."""
    services = (
        balancer("a/idle", "1"),
        balancer("a/later", "3", "ip"),
        balancer("b/shop", "2", "ip"),
    )
    plan = plan_of(*services)
    waves = [[copy.key.name for copy in wave] for wave in plan.copies.waves]
    assert waves == [["shop"], ["idle", "later"]]
    assert "service b/shop keeps 443/TCP" in str(plan.warnings)
    own = balancer("c/own", "0", "ip")
    target = Target({own.kind.resource}, {own.key: own})
    assert "the target's service c/own keeps" in str(plan_of(*services, target=target).warnings)


def test_an_export_keeps_the_components_of_the_user_but_no_join_token() -> None:
    """MetalLB and CNI plugins were left out as if the next cluster had them."""
    mine = [workload("DaemonSet metallb-system/speaker"), item("ConfigMap kube-system/cilium")]
    token = item("Secret kube-system/bootstrap-token-a", type="bootstrap.kubernetes.io/token")
    manifests = plan_export(Inventory([*mine, token]), []).manifests
    assert {manifest.key for manifest in manifests} == {entry.key for entry in mine}


@pytest.mark.parametrize("name", ["..", "a:b\\c", "x" * 253, "Upper"])
def test_any_name_gives_a_file_in_its_directory(name: str) -> None:
    directory, file = relative_path(item(f"ClusterRole {name}")).split("/")
    assert directory == "04-roles"
    assert len(file) < 255
    assert not set(file) & set(":\\")
