"""Decides which objects stay behind: those that a cluster generates, and its own components.

Components are recognized by the names and labels that k3s, kubeadm and their own manifests use.
A name counts only in `kube-system` and for cluster-scoped objects, so an application of the same
name in another namespace is copied.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.object_transfer.cleaning import is_blank
from decube.object_transfer.items import CLAIM, CRD, JOB, RBAC, STORAGE_CLASS, Item, Key

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.discovery import ApiResource

_STATE_OF_A_CLUSTER: Final = frozenset(
    {"Node", "Event", "Lease", "LeaseCandidate", "ControllerRevision", "ComponentStatus"}
    | {"CSINode", "CSIStorageCapacity", "VolumeAttachment", "ResourceSlice", "IPAddress"}
    | {"ServiceCIDR", "CertificateSigningRequest", "PodCertificateRequest", "StorageVersion"}
    | {"StorageVersionMigration"}
)


class Component(NamedTuple):
    """A part of a cluster that DeCube has built in. The other fields are regular expressions."""

    replacement: str
    names: str
    namespaces: str = ""
    groups: str = ""


_COMPONENTS: Final = (
    Component("CoreDNS: every agent serves DNS", r"(rke2-)?coredns|kube-dns|node-local-dns"),
    Component("kube-proxy: every agent serves Services", "kube-proxy"),
    Component(
        "the CNI plugin: agents connect pods, and enforce NetworkPolicies",
        r"(kube-)?flannel|calico|(rke2-)?canal|cilium|hubble|weave-net|kindnet|kube-router|tigera",
        r"kube-flannel|calico-system|calico-apiserver|tigera-operator|cilium-secrets",
        r"(crd\.)?projectcalico\.org|operator\.tigera\.io|cilium\.io",
    ),
    Component("k3s' Traefik: `decube addons enable ingress`", r"(helm-(install-)?)?traefik"),
    Component(
        "ServiceLB and MetalLB: LoadBalancer Services get the addresses of the nodes",
        "svclb|metallb",
        "metallb-system",
        r"metallb\.io",
    ),
    Component(
        "the local-path provisioner: its class gets DeCube's local volumes",
        "local-path-(provisioner|config)|local-storage",
        "local-path-storage",
    ),
    Component(
        "metrics-server: the API server serves metrics.k8s.io",
        r"(rke2-)?metrics-server|aggregated-metrics-reader|v1beta1\.metrics\.k8s\.io",
    ),
    Component(
        # A copied HelmChart would run Helm at once, and so start the workloads that are held.
        "HelmCharts: their releases are copied; apply them again when the data has moved, see "
        "`decube manual charts#from-k3s`",
        "chart-(content|values)",
        groups=r"helm\.cattle\.io",
    ),
    Component(
        "the control plane of k3s or kubeadm",
        r"k3s|.*\.node-password\.k3s|kubeadm|kubelet-config|kube-apiserver|bootstrap-token"
        r"|cluster-dns|clustercidrs-node|konnectivity",
        groups=r"k3s\.cattle\.io",
    ),
)
_HELM_CONTROLLER, _CONTROL_PLANE = _COMPONENTS[-2:]
_WRANGLER: Final = "objectset.rio.cattle.io/"
_K3S_MANIFESTS: Final = ("ccm", "rolebindings", "runtimes", "auth-delegator", "auth-reader")
_RULES_OF_USERS: Final = ("NetworkPolicy", "IngressRoute", "Middleware", "Ingress")
_OWN_SECRET_TYPES: Final = ("decube.io/", "bootstrap.kubernetes.io/token")
_SNAPSHOT_TYPES: Final = (
    "VolumeSnapshot.snapshot.storage.k8s.io",
    "VolumeSnapshotContent.snapshot.storage.k8s.io",
)
_BUILT_IN: Final = "every cluster has its own"
_OF_CONTROLLERS: Final = "controllers create them again"
_BUILT_IN_NAMES: Final = {
    "Service": r"default/kubernetes|kube-system/kube-dns",
    "Endpoints": r"default/kubernetes",
    "EndpointSlice.discovery.k8s.io": r"default/kubernetes",
    "ConfigMap": r".*/kube-root-ca\.crt|kube-public/cluster-info"
    r"|kube-system/(extension-apiserver-authentication|kube-apiserver-.*|decube-.*)",
    "PriorityClass.scheduling.k8s.io": r"/system-.*",
    "ClusterTrustBundle.certificates.k8s.io": r"/kubernetes\.io:.*",
}


class Exclusion(NamedTuple):
    """Why an object is not copied."""

    is_replaced: bool
    reason: str


def is_worth_reading(kind: ApiResource) -> bool:
    """Return whether any object of a resource could be copied."""
    is_built_in = kind.group in ("", "apps") or kind.group.endswith(".k8s.io")
    is_state = is_built_in and kind.name in _STATE_OF_A_CLUSTER
    return {"list", "create"} <= set(kind.verbs) and not is_state


def find_exclusions(items: Sequence[Item], *, replace_components: bool) -> dict[Key, Exclusion]:
    """Return the objects that stay behind, including the dependents of those.

    Only DeCube replaces components. In an export, one such as MetalLB is the user's own.
    """
    manual_services = {
        (item.namespace, item.name)
        for item in items
        if item.type == "Service" and not item.get("spec", "selector")
    }
    excluded: dict[Key, Exclusion] = {}
    for item in items:
        is_manual = (item.namespace, item.name) in manual_services
        if _is_built_in(item):
            excluded[item.key] = Exclusion(is_replaced=False, reason=_BUILT_IN)
        elif replace_components and (component := _component_of(item)):
            excluded[item.key] = Exclusion(is_replaced=True, reason=component.replacement)
        elif item.type == "Endpoints" and not is_manual:
            excluded[item.key] = Exclusion(is_replaced=False, reason=_OF_CONTROLLERS)
        elif reason := _why_generated(item):
            excluded[item.key] = Exclusion(is_replaced=False, reason=reason)
    _exclude_dependents(items, excluded)
    return excluded


def _exclude_dependents(items: Sequence[Item], excluded: dict[Key, Exclusion]) -> None:
    dependents: dict[str, list[Item]] = {}
    for item in items:
        for owner in item.owners:
            dependents.setdefault(owner["uid"], []).append(item)
    keys = {item.uid: item.key for item in items}
    pending = [item for item in items if item.key in excluded]
    while pending:
        gone = pending.pop()
        for item in dependents.get(gone.uid, ()):
            is_orphan = all(keys.get(owner["uid"]) in excluded for owner in item.owners)
            # Operators give claims to pods and Jobs, and their files must not get lost.
            is_ephemeral = gone.type == "Pod" and item.name.startswith(f"{gone.name}-")
            has_data = item.type == CLAIM and not is_ephemeral
            if item.key not in excluded and is_orphan and not has_data:
                excluded[item.key] = excluded[gone.key]
                pending.append(item)


def _is_built_in(item: Item) -> bool:
    pattern = _BUILT_IN_NAMES.get(item.type)
    is_for_the_system = item.namespace in ("", "kube-system", "kube-public")
    return bool(
        (pattern and re.fullmatch(pattern, f"{item.namespace}/{item.name}"))
        or item.labels.get("kubernetes.io/bootstrapping") == "rbac-defaults"
        or "kube-aggregator.kubernetes.io/automanaged" in item.labels
        or "decube.io/addon" in item.labels
        or item.annotations.get("apf.kubernetes.io/autoupdate-spec") == "true"
        or (item.type == "Secret" and item.get("type").startswith(_OWN_SECRET_TYPES))
        or (item.kind.group == RBAC and is_for_the_system and item.name.startswith("decube:"))
        or _is_blank_default(item)
    )


def _is_blank_default(item: Item) -> bool:
    if item.type == "Namespace":
        is_default = item.name in ("default", "kube-system", "kube-public", "kube-node-lease")
    else:
        is_controller = item.namespace == "kube-system" and re.fullmatch(
            r".*-(controller|collector|cleaner|publisher|signer)|horizontal-pod-autoscaler",
            item.name,
        )
        is_default = item.type == "ServiceAccount" and bool(item.name == "default" or is_controller)
        # kube-controller-manager's have no managers, unlike those that a user has made.
        is_default &= item.name == "default" or not item.managers
    return is_default and is_blank(item)


def _component_of(item: Item) -> Component | None:
    if item.type == STORAGE_CLASS or item.kind.name.endswith(_RULES_OF_USERS):
        return None  # Claims need their class. The rest is the user's, and gets a warning.
    group = item.get("spec", "group") if item.type == CRD else item.kind.group
    release_namespace = item.annotations.get("meta.helm.sh/release-namespace", "")
    namespace = item.name if item.type == "Namespace" else item.namespace or release_namespace
    # The cluster-scoped objects of a user's own Traefik name its namespace.
    for subject in item.get("subjects") or () if item.kind.group == RBAC else ():
        namespace = namespace or subject.get("namespace", "")
    names = _component_names(item) if namespace in ("", "kube-system", "kube-public") else []
    for component in _COMPONENTS:
        if (
            any(re.fullmatch(rf"(system:)?({component.names})([-:].*)?", name) for name in names)
            or (namespace and re.fullmatch(component.namespaces, namespace))
            or (group and re.fullmatch(component.groups, group))
        ):
            return component
    creator = item.annotations.get(_WRANGLER + "owner-gvk", "")
    if creator.startswith("helm.cattle.io/"):
        return _HELM_CONTROLLER
    is_bundled = item.annotations.get(_WRANGLER + "owner-name") in _K3S_MANIFESTS
    return _CONTROL_PLANE if creator.startswith("k3s.cattle.io/") and is_bundled else None


def _component_names(item: Item) -> list[str]:
    """Return the names that can tell to which component an object belongs."""
    if item.type == "Secret" and item.labels.get("owner") == "helm":
        return [item.labels.get("name", "")]
    release = item.annotations.get("meta.helm.sh/release-name", "")
    has_own_name = item.is_custom or item.type in ("Namespace", "PersistentVolume", CLAIM, CRD)
    return [release] if has_own_name else [item.name, release]


def _why_generated(item: Item) -> str:
    if item.get("metadata", "deletionTimestamp"):
        return "they are being deleted"
    owner_kinds = {owner["kind"] for owner in item.owners}
    is_controlled = any(owner.get("controller") for owner in item.owners)
    slice_manager = item.labels.get("endpointslice.kubernetes.io/managed-by", "")
    if (
        (item.type in ("Pod", "ReplicaSet.apps") and is_controlled)
        or (item.type == "ResourceClaim.resource.k8s.io" and is_controlled and "Pod" in owner_kinds)
        or (item.type == JOB and "CronJob" in owner_kinds)
        or owner_kinds == {"Node"}
        or (item.kind.name == "EndpointSlice" and slice_manager.endswith("-controller.k8s.io"))
    ):
        return _OF_CONTROLLERS
    if item.type == "Pod" and item.get("status", "phase") in ("Succeeded", "Failed"):
        return "they have finished, and must not run again"
    if item.type in _SNAPSHOT_TYPES:
        return "their files stay in this cluster, and a copy would take a new snapshot"
    return ""
