"""What the pods of a team must not do although the Pod Security Standard `baseline` allows it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube import taints
from decube.kube.pods import init_and_regular_containers, pod_affinity_terms
from decube.kube.resource_lists import MEMORY, parse_resources

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from decube.kube.api import Container, PodSpec, Toleration
    from decube.kube.teams.policy import Team

_RAW_SOCKETS: Final = "NET_RAW"
_VOLUME_FIELDS: Final = frozenset({
    "name", "configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "image",
    "persistentVolumeClaim", "projected", "secret",
    "hostPath",  # Pod Security reports it.
})  # fmt: skip
_LIMITED_RESOURCES: Final = (MEMORY, "ephemeral-storage")
_DEFAULT_TAINTS: Final = (taints.TAINT_NOT_READY, taints.TAINT_UNREACHABLE)
_DAEMON_TAINTS: Final = (
    taints.TAINT_DISK_PRESSURE,
    taints.TAINT_MEMORY_PRESSURE,
    taints.TAINT_PID_PRESSURE,
    taints.TAINT_UNSCHEDULABLE,
)


def find_pod_violations(
    spec: PodSpec, team: Team, default_priority: int, *, is_daemon: bool = False
) -> Iterator[str]:
    """Yield the rules that a pod breaks. `default_priority` is that of pods without a class."""
    class_name = spec.get("priorityClassName", "")
    if spec.get("priority", 0) > default_priority and class_name not in team.priority_classes:
        yield f'priorityClassName "{class_name}" is above the default priority of other pods'
    yield from find_toleration_violations(spec.get("tolerations", ()), team, is_daemon=is_daemon)
    if _has_affinity_to_other_namespaces(spec, team):
        yield "pod affinity and anti-affinity must not select other namespaces"
    for volume in spec.get("volumes", ()):
        for volume_type in sorted(volume.keys() - _VOLUME_FIELDS):
            yield f'volume "{volume["name"]}" has the type {volume_type}: use a claim'
    limits = [
        parse_resources(owner.get("resources", {}).get("limits"))
        for owner in (spec, *init_and_regular_containers(spec))
    ]
    for name in _LIMITED_RESOURCES:
        if any(name in amounts and not amounts[name].nano for amounts in limits):
            yield f"a limit of 0 for {name} means no limit"


def find_toleration_violations(
    tolerations: Iterable[Toleration], team: Team, *, is_daemon: bool = False
) -> Iterator[str]:
    """Yield the tolerations with which a pod could run on a node that is kept from it."""
    allowed = {*team.tolerations, *(_DAEMON_TAINTS if is_daemon else ())}
    for toleration in tolerations:
        key, effect = toleration.get("key", ""), toleration.get("effect", "")
        is_default = key in _DEFAULT_TAINTS and effect == "NoExecute"
        if not (key in allowed or is_default or effect == "PreferNoSchedule"):
            yield f'the taint "{key}" must not be tolerated' if key else "a toleration needs a key"


def _has_affinity_to_other_namespaces(spec: PodSpec, team: Team) -> bool:
    return any(
        "namespaceSelector" in term or set(term.get("namespaces") or ()) - {team.name}
        for term in pod_affinity_terms(spec)
    )


def drop_raw_sockets(container: Container) -> None:
    """Drop `NET_RAW`, with which a container could forge packets on its node's bridge."""
    context = container.get("securityContext", {})
    capabilities = context.get("capabilities", {})
    dropped = capabilities.get("drop") or []
    if _RAW_SOCKETS not in dropped and "ALL" not in dropped:
        capabilities = {**capabilities, "drop": [*dropped, _RAW_SOCKETS]}
        container["securityContext"] = {**context, "capabilities": capabilities}


def keep_raw_sockets_dropped(spec: PodSpec, old: PodSpec) -> None:
    """Let a pod's original manifest be applied again, although its spec is immutable."""
    containers = (init_and_regular_containers(version) for version in (spec, old))
    for container, stored in zip(*containers, strict=False):
        capabilities = stored.get("securityContext", {}).get("capabilities", {})
        if _RAW_SOCKETS in (capabilities.get("drop") or ()):
            drop_raw_sockets(container)


def fit_default_resources(spec: PodSpec, default_limits: Mapping[str, str]) -> None:
    """Set the resources for which the defaults of a LimitRange would make a pod invalid.

    A container that requests more than the default limit gets its request as the limit.
    """
    pod_requests = parse_resources(spec.get("resources", {}).get("requests"))
    pod_limits = parse_resources(spec.get("resources", {}).get("limits"))
    for container in init_and_regular_containers(spec):
        resources = container.get("resources", {})
        requests = dict.fromkeys((*pod_requests, *pod_limits), "0") | resources.get("requests", {})
        requested, limits = parse_resources(requests), {}
        for name, default in parse_resources(default_limits).items():
            amounts = (default, requested.get(name, default), pod_requests.get(name, default))
            limit = pod_limits.get(name) or max(amounts, key=lambda amount: amount.nano)
            if limit != default:
                limits[name] = str(limit)
        if requests:
            resources = {**resources, "requests": requests}
        if limits:
            resources = {**resources, "limits": limits | resources.get("limits", {})}
        container["resources"] = resources
