"""Turns the objects of a backup into those of a copy in another namespace. Pure.

A copy takes nothing that only one namespace can have, since the original has it or may come back.
"""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Final

from decube.backups.server.restoring.access import NETWORK_POLICY, Verdict
from decube.backups.server.restoring.target import namespace_selectors
from decube.kube.charts.specs import CHARTS_GROUP
from decube.kube.docker.compose_networks import SHARED_NAMES, SHARED_NETWORK_PREFIX
from decube.kube.teams.policy import annotation_key
from decube.object_transfer.items import ADMISSION, API_SERVICE, CRD, RBAC, VOLUME, Item, nested

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from decube.client.kubernetes.resource import Object

_WITH_HOSTS: Final = frozenset(
    {"Ingress", "Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute", "Route"}
    | {"IngressRoute", "IngressRouteTCP", "IngressRouteUDP", "VirtualService", "HTTPProxy"}
    | {"ListenerSet", "Certificate", "DNSEndpoint", "DomainMapping"}
)
_OF_LOAD_BALANCERS: Final = (
    *("externalTrafficPolicy", "allocateLoadBalancerNodePorts", "loadBalancerClass"),
    "loadBalancerSourceRanges",
)
_PUBLISHING_ANNOTATIONS: Final = ("external-dns.", "service.beta.kubernetes.io/load-balancer-")
_OWN_VOLUMES: Final = frozenset(
    {"configMap", "secret", "projected", "downwardAPI", "emptyDir", "image", "ephemeral"}
    | {"persistentVolumeClaim"}
)
_HELM_NAMESPACE: Final = "meta.helm.sh/release-namespace"
_HELM_RELEASE: Final = "sh.helm.release.v1."
_NAME_LABEL: Final = "kubernetes.io/metadata.name"


def serves_original(item: Item) -> bool:
    """Return whether a cluster-scoped object is for the original namespace alone."""
    is_webhook = item.kind.group == ADMISSION and item.kind.name.endswith("WebhookConfiguration")
    return is_webhook or item.type in (f"ClusterRoleBinding.{RBAC}", VOLUME, API_SERVICE)


def in_namespace(item: Item, source: str, target: str) -> Item:
    """Return an object for another namespace, without the addresses that a cluster allocates."""
    item = item.with_object(copy.deepcopy(item.obj))
    metadata, spec = item.obj["metadata"], item.get("spec")
    if item.type == "Namespace":
        metadata["name"] = target
    elif item.namespace:
        metadata["namespace"] = target
    if item.annotations.get(_HELM_NAMESPACE) == source:
        item.annotations[_HELM_NAMESPACE] = target
    if item.kind.group == RBAC:
        for subject in item.get("subjects") or ():
            _move_subject(subject, source, target)
    elif item.type == NETWORK_POLICY:
        _move_selectors(item.obj, source, target)
    elif item.kind.group == CHARTS_GROUP and item.get("spec", "targetNamespace") == source:
        spec["targetNamespace"] = target
    elif item.type == "Service":
        _release_addresses(spec)
    return item


def judge_copy(item: Item, selected_labels: Collection[str] = ()) -> Verdict:
    """Return an object without its host names and its ports of the nodes, and no Helm release."""
    if item.namespace and item.kind.name in _WITH_HOSTS:
        return Verdict(None, "a copy takes no host name")
    if item.type in ("Secret", "ConfigMap") and item.name.startswith(_HELM_RELEASE):
        return Verdict(None, "with it, Helm would change or uninstall the objects of the original")
    item, reason = item.with_object(copy.deepcopy(item.obj)), ""
    if item.type == "Namespace":
        removed = [key for key in selected_labels if item.labels.pop(key, None) is not None]
        if item.annotations.pop(annotation_key("hosts"), None):
            removed.append(annotation_key("hosts"))
        reason = f"a copy lacks its {', '.join(sorted(removed))}" if removed else ""
    elif item.type == "Service":
        for key in [key for key in item.annotations if key.startswith(_PUBLISHING_ANNOTATIONS)]:
            del item.annotations[key]
            reason = "a copy takes no host name"
        if item.get("spec", "type") == "LoadBalancer":
            make_internal(item.obj["spec"])
            reason = "a copy takes no port of a load balancer, so it has only a cluster IP"
    elif item.pod_spec and _release_host_ports(item.pod_spec):
        reason = "a copy has neither the ports nor the network of its node"
    if _leave_shared_networks(item):
        reason = reason or "a copy joins no network of other applications"
    return Verdict(item, reason)


def _leave_shared_networks(item: Item) -> bool:
    labels = [key for key in item.pod_labels if key.startswith(SHARED_NETWORK_PREFIX)]
    for key in labels:
        del item.pod_labels[key]
    return bool(item.annotations.pop(SHARED_NAMES, None) or labels)


def shared_volumes(workload: Item) -> list[str]:
    """Return the volumes that the pods of a copy would share with those of the original."""
    volumes = workload.pod_spec.get("volumes") or ()
    return [volume["name"] for volume in volumes if _OWN_VOLUMES.isdisjoint(volume)]


def make_internal(service_spec: Object) -> None:
    """Give a Service that has ports of the nodes only a cluster IP."""
    service_spec["type"] = "ClusterIP"
    for name in _OF_LOAD_BALANCERS:
        service_spec.pop(name, None)


def find_operated_types(items: Sequence[Item]) -> set[str]:
    """Return the custom kinds on which an operator seems to act: it reports, or it cleans up."""
    defined = {
        f"{crd.get('spec', 'names', 'kind')}.{crd.get('spec', 'group')}"
        for crd in items
        if crd.type == CRD
        and any(version.get("subresources") for version in crd.get("spec", "versions"))
    }
    return {
        item.type
        for item in items
        if item.namespace and item.is_custom
        if item.type in defined or item.kind.subresources or item.get("metadata", "finalizers")
    }


def _move_subject(subject: Object, source: str, target: str) -> None:
    user = f"system:serviceaccount:{source}:"
    if subject.get("namespace") == source:
        subject["namespace"] = target
    elif (subject["kind"], subject["name"]) == ("Group", f"system:serviceaccounts:{source}"):
        subject["name"] = f"system:serviceaccounts:{target}"
    elif subject["kind"] == "User" and subject["name"].startswith(user):
        subject["name"] = f"system:serviceaccount:{target}:{subject['name'].removeprefix(user)}"


def _move_selectors(policy: Object, source: str, target: str) -> None:
    for selector in namespace_selectors(policy):
        if nested(selector, "matchLabels", _NAME_LABEL) == source:
            selector["matchLabels"][_NAME_LABEL] = target


def _release_addresses(service_spec: Object) -> None:
    for name in ("healthCheckNodePort", "loadBalancerIP", "externalIPs"):
        service_spec.pop(name, None)
    for port in service_spec.get("ports") or ():
        port.pop("nodePort", None)


def _release_host_ports(pod_spec: Object) -> bool:
    released = [pod_spec.pop("hostNetwork", False)]
    for container in (*pod_spec["containers"], *pod_spec.get("initContainers", ())):
        for port in container.get("ports") or ():
            released.append(port.pop("hostPort", 0))
            port.pop("hostIP", None)
    return any(released)
