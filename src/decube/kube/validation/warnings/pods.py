"""Warnings about pods and pod templates, like `warningsForPodSpecAndMeta`."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from decube.kube.pods import APP_ARMOR_ANNOTATION_PREFIX, init_and_regular_containers
from decube.kube.service_accounts import is_token_volume
from decube.kube.validation.scheduling import POD_AFFINITIES, PREFERRED, REQUIRED
from decube.kube.validation.values import enumerate_with_duplicate_flag
from decube.kube.validation.warnings.fields import (
    DEPRECATED_NODE_LABELS,
    deprecated_node_label_warnings,
    deprecated_volume_type_warnings,
    fractional_byte_warnings,
    fractional_pvc_size_warnings,
    node_selector_term_warnings,
    non_canonical_ipv6_warnings,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.api import Container, ContainerPort, Pod, PodSpec, PodTemplateSpec, Volume

_SYSCTLS: Final = 'non-functional in v1.11+; use the "sysctls" field instead'
_DEPRECATED_ANNOTATIONS: Final = {
    "scheduler.alpha.kubernetes.io/critical-pod": (
        'non-functional in v1.16+; use the "priorityClassName" field instead'
    ),
    "security.alpha.kubernetes.io/sysctls": _SYSCTLS,
    "security.alpha.kubernetes.io/unsafe-sysctls": _SYSCTLS,
}
_SECCOMP: Final = 'non-functional in v1.27+; use the "seccompProfile" field instead'
_APP_ARMOR: Final = 'deprecated since v1.30; use the "appArmorProfile" field instead'
_NULL_SELECTOR: Final = "labelSelector: a null labelSelector results in matching no pod"
_SCHEDULING_FIELDS: Final = ("nodeSelector", "affinity", "topologySpreadConstraints")
_COMPARED_MAX: Final = 64
"""How many paths of a volume, or equal ports, are compared with each other."""


def pod_warnings(pod: Pod | PodTemplateSpec, path: str = "") -> Iterator[str]:
    """Yield the warnings for a valid pod, or for the pod template at `path`."""
    spec, prefix = pod["spec"], f"{path}." if path else ""
    spec_path = f"{prefix}spec"
    containers = _containers_by_field_path(spec, spec_path)
    if not spec.keys().isdisjoint(_SCHEDULING_FIELDS):
        yield from _node_selector_warnings(spec, spec_path)
        yield from _topology_spread_and_affinity_warnings(spec, spec_path)
    if annotations := pod["metadata"].get("annotations"):
        yield from _deprecated_pod_annotation_warnings(
            annotations, spec, f"{prefix}metadata.annotations"
        )
    for index, volume in enumerate(spec.get("volumes", ())):
        if not is_token_volume(volume):
            yield from _volume_warnings(volume, f"{spec_path}.volumes[{index}]")
    if "hostAliases" in spec or "dnsConfig" in spec:
        yield from _host_alias_and_dns_warnings(spec, spec_path)
    if "imagePullSecrets" in spec:
        yield from _image_pull_secret_warnings(spec, spec_path)
    if overhead := spec.get("overhead"):
        yield from fractional_byte_warnings(overhead, f"{spec_path}.overhead")
    for container_path, container in containers.items():
        yield from _resource_and_env_warnings(container, container_path)
    yield from _port_conflict_warnings(containers)
    if spec.get("terminationGracePeriodSeconds", 0) < 0:
        yield (
            f"{spec_path}.terminationGracePeriodSeconds: must be >= 0; negative values are "
            "invalid and will be treated as 1"
        )


def _containers_by_field_path(spec: PodSpec, path: str) -> dict[str, Container]:
    containers: dict[str, Container] = {}
    for index, container in enumerate(spec.get("initContainers", ())):
        containers[f"{path}.initContainers[{index}]"] = container
    for index, container in enumerate(spec["containers"] or ()):
        containers[f"{path}.containers[{index}]"] = container
    return containers


def _node_selector_warnings(spec: PodSpec, path: str) -> Iterator[str]:
    """Warn about deprecated node labels in a pod's node selector and node affinity."""
    for key in spec.get("nodeSelector", ()):
        if key in DEPRECATED_NODE_LABELS:
            yield f"{path}.nodeSelector[{key}]: {DEPRECATED_NODE_LABELS[key]}"
    affinity = spec.get("affinity", {})
    nodes, nodes_path = affinity.get("nodeAffinity", {}), f"{path}.affinity.nodeAffinity"
    for index, term in enumerate(nodes.get(REQUIRED, {}).get("nodeSelectorTerms") or ()):
        term_path = f"{nodes_path}.{REQUIRED}.nodeSelectorTerms[{index}]"
        yield from node_selector_term_warnings(term, term_path)
    for index, preferred in enumerate(nodes.get(PREFERRED, ())):
        term_path = f"{nodes_path}.{PREFERRED}[{index}].preference"
        yield from node_selector_term_warnings(preferred["preference"], term_path)


def _topology_spread_and_affinity_warnings(spec: PodSpec, path: str) -> Iterator[str]:
    """Warn about topology spread constraints, and about affinity terms that select no pods."""
    affinity = spec.get("affinity", {})
    for index, constraint in enumerate(spec.get("topologySpreadConstraints", ())):
        term_path = f"{path}.topologySpreadConstraints[{index}]"
        yield from deprecated_node_label_warnings(
            constraint["topologyKey"], f"{term_path}.topologyKey"
        )
        if "labelSelector" not in constraint:
            yield f"{term_path}.{_NULL_SELECTOR}"
    for name in POD_AFFINITIES:
        pods, pods_path = affinity.get(name, {}), f"{path}.affinity.{name}"
        for index, required in enumerate(pods.get(REQUIRED, ())):
            if "labelSelector" not in required:
                yield f"{pods_path}.{REQUIRED}[{index}].{_NULL_SELECTOR}"
        for index, weighted in enumerate(pods.get(PREFERRED, ())):
            if "labelSelector" not in weighted["podAffinityTerm"]:
                yield f"{pods_path}.{PREFERRED}[{index}].podAffinityTerm.{_NULL_SELECTOR}"


def _deprecated_pod_annotation_warnings(
    annotations: Mapping[str, str], spec: PodSpec, path: str
) -> Iterator[str]:
    """Warn about the annotations that are deprecated for this pod spec."""
    deprecated = list(_DEPRECATED_ANNOTATIONS.items())
    pod_context = spec.get("securityContext", {})
    if "seccompProfile" not in pod_context:
        deprecated.append(("seccomp.security.alpha.kubernetes.io/pod", _SECCOMP))
    for container in init_and_regular_containers(spec):
        context, name = container.get("securityContext", {}), container["name"]
        if "seccompProfile" not in context:
            deprecated.append((f"container.seccomp.security.alpha.kubernetes.io/{name}", _SECCOMP))
        if "appArmorProfile" not in context and "appArmorProfile" not in pod_context:
            deprecated.append((f"{APP_ARMOR_ANNOTATION_PREFIX}{name}", _APP_ARMOR))
    for key, message in deprecated:
        if key in annotations:
            yield f"{path}[{key}]: {message}"


def _host_alias_and_dns_warnings(spec: PodSpec, path: str) -> Iterator[str]:
    addresses = (alias["ip"] for alias in spec.get("hostAliases", ()))
    for index, address, is_repeated in enumerate_with_duplicate_flag(addresses):
        if is_repeated:
            yield f'{path}.hostAliases[{index}].ip: duplicate ip "{address}"'
        yield from non_canonical_ipv6_warnings(address, f"{path}.hostAliases[{index}].ip")
    for index, address in enumerate(spec.get("dnsConfig", {}).get("nameservers", ())):
        yield from non_canonical_ipv6_warnings(address, f"{path}.dnsConfig.nameservers[{index}]")


def _image_pull_secret_warnings(spec: PodSpec, path: str) -> Iterator[str]:
    names = (secret.get("name", "") for secret in spec.get("imagePullSecrets", ()))
    for index, name, is_repeated in enumerate_with_duplicate_flag(names):
        if is_repeated:
            yield f'{path}.imagePullSecrets[{index}].name: duplicate name "{name}"'
        if not name:
            yield f'{path}.imagePullSecrets[{index}].name: invalid empty name ""'


def _resource_and_env_warnings(container: Container, path: str) -> Iterator[str]:
    resources = container.get("resources", {})
    if limits := resources.get("limits"):
        yield from fractional_byte_warnings(limits, f"{path}.resources.limits")
    if requests := resources.get("requests"):
        yield from fractional_byte_warnings(requests, f"{path}.resources.requests")
    names: set[str] = set()
    for index, variable in enumerate(container.get("env", ())):
        name, value = variable["name"], variable.get("value", "")
        extends_previous = f"$({name})" in value and value != f"$({name})"
        if name in names and not extends_previous:
            yield (
                f'{path}.env[{index}]: hides previous definition of "{name}", which may be '
                "dropped when using apply"
            )
        names.add(name)


def _port_conflict_warnings(containers: Mapping[str, Container]) -> Iterator[str]:
    """Warn about ports with the same number or name, also in different containers."""
    by_number: dict[tuple[int, str], list[tuple[str, ContainerPort]]] = {}
    path_by_name: dict[str, str] = {}
    for container_path, container in containers.items():
        for index, port in enumerate(container.get("ports", ())):
            port_path, name = f"{container_path}.ports[{index}]", port.get("name", "")
            if "hostIP" in port and "hostPort" not in port:
                yield (
                    f"{port_path}: hostIP set without hostPort: {{Name:{name} HostPort:0 "
                    f"ContainerPort:{port['containerPort']} Protocol:{port['protocol']} "
                    f"HostIP:{port['hostIP']}}}"
                )
            earlier = by_number.setdefault((port["containerPort"], port["protocol"]), [])
            for other_path, other in earlier[:_COMPARED_MAX]:
                if relation := _describe_port_conflict(port, other):
                    yield f"{port_path}: {relation} port definition with {other_path}"
            earlier.append((port_path, port))
            if name and (first := path_by_name.setdefault(name, port_path)) != port_path:
                yield (
                    f'{port_path}: duplicate port name "{name}" with {first}, services and probes '
                    f"that select ports by name will use {first}"
                )


def _describe_port_conflict(port: ContainerPort, other: ContainerPort) -> str:
    """Return how two ports with the same `containerPort` conflict, or "" if they do not.

    The result is a phrase for the warning, such as "duplicate" or "overlapping".
    """
    has_same_host_port = port.get("hostPort") == other.get("hostPort")
    if has_same_host_port and port.get("hostIP") == other.get("hostIP"):
        return "duplicate"
    if "hostPort" not in port or "hostPort" not in other:
        return "overlapping"
    is_ambiguous = has_same_host_port and ("hostIP" in port) != ("hostIP" in other)
    return "dangerously ambiguous" if is_ambiguous else ""


def _volume_warnings(volume: Volume, path: str) -> Iterator[str]:
    yield from deprecated_volume_type_warnings(volume, path)
    if template := volume.get("ephemeral", {}).get("volumeClaimTemplate"):
        claim_path = f"{path}.ephemeral.volumeClaimTemplate.spec"
        yield from fractional_pvc_size_warnings(template["spec"], claim_path)
    subject = f'volume "{volume["name"]}"'
    if "projected" in volume:
        sources = volume["projected"].get("sources") or []
        if not all(sources):
            yield f"{subject} (Projected) has no sources provided"
        files = (file for source in sources for file in _file_paths_of_volume_source(source))
        for first, second in _find_overlapping_file_paths(files):
            overlap = '"{}" ({}) with "{}" ({})'.format(*first, *second)
            yield f"{subject} (Projected): overlapping paths: {overlap}"
    for (file_path, source), (other_path, _) in _find_overlapping_file_paths(
        _file_paths_of_volume_source(volume)
    ):
        yield f'{subject} ({source}): overlapping paths: "{file_path}" with "{other_path}"'


def _file_paths_of_volume_source(source: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield each file path of a volume or projection, with its source, such as `Secret "a"`."""
    for field, kind in (("configMap", "ConfigMap"), ("secret", "Secret"), ("downwardAPI", "")):
        content = source.get(field, {})
        name = content.get("name") or content.get("secretName", "")
        for item in content.get("items", ()):
            yield item["path"], f'{kind} "{name}"' if kind else "DownwardAPI"
    if token := source.get("serviceAccountToken"):
        yield token["path"], "ServiceAccountToken"
    if bundle := source.get("clusterTrustBundle"):
        yield (
            bundle["path"],
            f'ClusterTrustBundle "{bundle.get("name") or bundle.get("signerName")}"',
        )


def _find_overlapping_file_paths(
    files: Iterator[tuple[str, str]],
) -> Iterator[tuple[tuple[str, str], tuple[str, str]]]:
    """Yield each file of a volume with the earlier files that have the same or a nested path."""
    compared = [(path.rstrip("/"), source) for path, source in islice(files, _COMPARED_MAX)]
    directories = [f"{path}/" for path, _ in compared]
    for index, directory in enumerate(directories):
        for position, other in enumerate(directories[:index]):
            if directory.startswith(other) or other.startswith(directory):
                yield compared[index], compared[position]
