"""Finds what a server accepts, but will not work as it did in the source."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.devices.claims import extended_resources_of_class
from decube.kube.volumes import LOCAL_PROVISIONER, NO_PROVISIONER
from decube.object_transfer.addresses import fixed_cluster_ip
from decube.object_transfer.cleaning import TOKEN_TYPE
from decube.object_transfer.items import CLAIM, CRD, STORAGE_CLASS, VOLUME, Item, Key, Note, nested

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from decube.object_transfer.changes import Copy

INGRESS_CLASS: Final = "IngressClass.networking.k8s.io"
CSI_DRIVER: Final = "CSIDriver.storage.k8s.io"
RUNTIME_CLASS: Final = "RuntimeClass.node.k8s.io"
DEVICE_CLASS: Final = "DeviceClass.resource.k8s.io"
_IN_TREE_VOLUMES: Final = frozenset(
    {"iscsi", "fc", "rbd", "cephfs", "glusterfs", "flexVolume", "gitRepo", "cinder", "azureDisk"}
    | {"azureFile", "awsElasticBlockStore", "gcePersistentDisk", "vsphereVolume", "portworxVolume"}
)
_TRAEFIK_GROUPS: Final = ("traefik.io", "traefik.containo.us")


class Surroundings(NamedTuple):
    """The target after the migration: its objects, its nodes, and the types that are unknown."""

    keys: Collection[Key]
    nodes: Sequence[Item]
    unread_types: Collection[str] = ()
    device_classes: Sequence[Item] = ()

    def may_offer(self, resource: str) -> bool:
        """Return whether a node or a DeviceClass has an extended resource, or may have it."""
        return (
            DEVICE_CLASS in self.unread_types
            or any(node.get("status", "allocatable", resource) for node in self.nodes)
            or any(resource in extended_resources_of_class(c.obj) for c in self.device_classes)
        )

    def lacks(self, type_name: str, name: str | None) -> bool:
        """Return whether a cluster-scoped object is certainly missing."""
        is_known = type_name not in self.unread_types
        return bool(name) and is_known and Key(type_name, "", name or "") not in self.keys


def find_warnings(copy: Copy, target: Surroundings) -> list[Note]:
    """Return what the user should know about a copy."""
    reasons = [*_of_storage(copy.manifest, target), *_of_network(copy, target), *_of_other(copy)]
    if copy.manifest.pod_spec:
        reasons += _of_pods(copy.manifest.pod_spec, target)
    return [Note(str(copy.key), reason) for reason in dict.fromkeys(reasons)]


def why_not_served(item: Item) -> str:
    """Return the reason for an object whose resource the target does not have."""
    reason = f"the target does not serve {item.kind.name} in {item.kind.resource.api_version}"
    if item.kind.group in _TRAEFIK_GROUPS:
        return f"{reason}: the add-on `ingress` reads only Ingresses; or install Traefik's chart"
    if item.kind.name.endswith("NetworkPolicy"):
        return f"{reason}: its traffic is not restricted until you write a NetworkPolicy"
    return f"{reason}: install its CRD or extension server, and migrate again"


def _of_storage(item: Item, target: Surroundings) -> Iterator[str]:
    if item.type == STORAGE_CLASS:
        provisioner = item.get("provisioner")
        if provisioner not in (LOCAL_PROVISIONER, NO_PROVISIONER) and target.lacks(
            CSI_DRIVER, provisioner
        ):
            yield f"it needs the provisioner {provisioner}, or --storage-class {item.name}=local"
    elif item.type == CLAIM and not item.get("spec", "volumeName"):
        name = item.get("spec", "storageClassName")
        if name == "" or target.lacks(STORAGE_CLASS, name):
            yield f'the target has no StorageClass "{name}": use --storage-class {name}=CLASS'
    elif item.get("spec", "persistentVolumeClaimRetentionPolicy", "whenScaled") == "Delete":
        yield "scaling it down deletes its claims: first set `whenScaled: Retain` in the source"
    elif item.type == VOLUME:
        if item.get("spec", "nodeAffinity"):
            yield "its node affinity names nodes of the source"
        yield from _of_volume(item.obj["spec"])


def _of_volume(source: Collection[str]) -> Iterator[str]:
    for name in sorted(_IN_TREE_VOLUMES.intersection(source)):
        yield f"volumes of the type {name} need a CSI driver here"


def _of_network(copy: Copy, target: Surroundings) -> Iterator[str]:
    item = copy.manifest
    if item.type == "Service":
        if fixed_cluster_ip(copy.original):
            yield "it gets another cluster IP: remove the fixed one from your manifest"
        if item.get("spec", "type") == "LoadBalancer":
            yield "it gets the addresses of the target's nodes: change your DNS records"
        for port, holder in copy.yields.items():
            yield f"without a pool of addresses, {holder} keeps {port}"
    elif item.type == "Ingress.networking.k8s.io":
        if target.lacks(INGRESS_CLASS, name := item.get("spec", "ingressClassName")):
            yield f"the target has no IngressClass {name}: see `decube addons enable ingress`"
        if any("@kubernetescrd" in value for value in item.annotations.values()):
            yield "it uses Traefik's custom resources, which the add-on `ingress` does not read"
    elif item.type == "NetworkPolicy.networking.k8s.io" and re.search(
        r"'cidr': '10\.4[23]\.", str(item.get("spec"))
    ):
        yield "it names k3s' networks of pods or Services, and the target may have others"


def _of_other(copy: Copy) -> Iterator[str]:
    item = copy.manifest
    if item.type == "Secret" and item.get("type") == TOKEN_TYPE:
        yield "it gets a new token: give that to the clients outside the cluster"
    elif item.type == CRD and item.get("spec", "conversion", "strategy") == "Webhook":
        yield "only its stored version can be used until its conversion webhook runs"
    elif item.kind.name == "MutatingWebhookConfiguration" and any(
        "pods" in rule.get("resources", ())
        for webhook in item.get("webhooks") or ()
        for rule in webhook.get("rules") or ()
    ):
        yield "it misses the pods that start before its server: start that first"


def _of_pods(spec: dict[str, object], target: Surroundings) -> Iterator[str]:
    selector = nested(spec, "nodeSelector") or {}
    if target.nodes and not any(selector.items() <= node.labels.items() for node in target.nodes):
        labels = ",".join(f"{name}={value}" for name, value in selector.items())
        yield f"no node of the target has the labels {labels}"
    if target.lacks("Node", name := nested(spec, "nodeName")):
        yield f"the target has no node {name}"
    if target.lacks(RUNTIME_CLASS, name := nested(spec, "runtimeClassName")):
        yield f"the target has no RuntimeClass {name}"
    for container in nested(spec, "containers"):
        for name in nested(container, "resources", "limits") or ():
            if "/" in name and not target.may_offer(name):
                yield f"no node offers {name}: install its device plugin first"
    for volume in nested(spec, "volumes") or ():
        yield from _of_volume(volume)
        if re.match(r"/(var/)?run/k3s|/var/lib/rancher", nested(volume, "hostPath", "path") or ""):
            yield f"it mounts {volume['hostPath']['path']}, which only k3s has"
