"""The pods and PersistentVolumeClaims of a StatefulSet, whose identity follows from an ordinal."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.controllers.workloads.counts import parse_non_negative_int
from decube.controllers.workloads.pods import pod_from_template
from decube.kube.metadata import (
    annotations_of,
    labels_of,
    name_of,
    namespace_of,
    new_controller_reference,
    with_metadata,
)
from decube.kube.schema.json_values import deep_copy
from decube.kube.workloads import POD_INDEX_LABEL, POD_NAME_LABEL, REVISION_HASH_LABEL

if TYPE_CHECKING:
    from decube.kube.api import PersistentVolumeClaim, Pod, PodTemplateSpec, StatefulSet, Volume


def desired_ordinals(stateful_set: StatefulSet) -> range:
    """Return a StatefulSet's pod ordinals: `spec.replicas` many, from `spec.ordinals.start`."""
    start = stateful_set["spec"].get("ordinals", {}).get("start", 0)
    return range(start, start + stateful_set["spec"]["replicas"])


def pod_ordinal(stateful_set: StatefulSet, pod_name: str) -> int | None:
    """Return the ordinal in a pod's name, or None if the name is not `<StatefulSet>-<ordinal>`."""
    parent_name, _, ordinal = pod_name.rpartition("-")
    return parse_non_negative_int(ordinal) if parent_name == name_of(stateful_set) else None


def new_stateful_pod(
    stateful_set: StatefulSet, ordinal: int, template: PodTemplateSpec, revision_name: str
) -> Pod:
    """Return the pod of an ordinal with its hostname and volumes, like `newStatefulSetPod`."""
    name = f"{name_of(stateful_set)}-{ordinal}"
    pod = pod_from_template(stateful_set, template)
    pod["metadata"]["name"] = name
    pod["metadata"]["labels"][REVISION_HASH_LABEL] = revision_name
    pod = with_identity_labels(pod)
    spec = pod["spec"]
    spec["hostname"] = name
    if service_name := stateful_set["spec"].get("serviceName"):
        spec["subdomain"] = service_name
    claims = claims_from_templates(stateful_set, ordinal)
    volumes: list[Volume] = [
        {"name": volume_name, "persistentVolumeClaim": {"claimName": name_of(claim)}}
        for volume_name, claim in claims.items()
    ]
    volumes += [volume for volume in spec.get("volumes", ()) if volume["name"] not in claims]
    if volumes:
        spec["volumes"] = volumes
    return pod


def with_identity_labels(pod: Pod) -> Pod:
    """Return a StatefulSet's pod with its name and ordinal as labels, like `updateIdentity`."""
    identity = {POD_NAME_LABEL: name_of(pod), POD_INDEX_LABEL: name_of(pod).rpartition("-")[2]}
    return with_metadata(pod, {"labels": {**labels_of(pod), **identity}})


def claim_name(stateful_set: StatefulSet, template: PersistentVolumeClaim, ordinal: int) -> str:
    """Return the name of a StatefulSet pod's PVC, like `getPersistentVolumeClaimName`."""
    return f"{name_of(template)}-{name_of(stateful_set)}-{ordinal}"


def claims_from_templates(
    stateful_set: StatefulSet, ordinal: int
) -> dict[str, PersistentVolumeClaim]:
    """Return a StatefulSet pod's PVCs, built from `volumeClaimTemplates`, by volume name."""
    selector_labels = stateful_set["spec"]["selector"].get("matchLabels", {})
    policy = stateful_set["spec"].get("persistentVolumeClaimRetentionPolicy", {})
    owners = [stateful_set] if policy.get("whenDeleted") == "Delete" else []
    return {
        name_of(template): {
            "metadata": {
                "name": claim_name(stateful_set, template, ordinal),
                "namespace": namespace_of(stateful_set),
                "labels": {**labels_of(template), **selector_labels},
                "annotations": annotations_of(template),
                "finalizers": [*template["metadata"].get("finalizers", ())],
                "ownerReferences": [*map(new_controller_reference, owners)],
            },
            "spec": deep_copy(template["spec"]),
        }
        for template in stateful_set["spec"].get("volumeClaimTemplates", ())
    }
