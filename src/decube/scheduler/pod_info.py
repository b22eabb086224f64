"""A pod's scheduling constraints in parsed form, like kube-scheduler's `framework.PodInfo`.

Unlike upstream, all pods with equal constraints share one `PodInfo`:

    infos = PodInfoCache()
    infos.get_or_create(first_replica) is infos.get_or_create(second_replica)

So whatever a plugin memoizes for a `PodInfo`, such as the nodes that its selector matches, is
computed once for all replicas. A `PodInfo` is freed with its last pod.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import filterfalse
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakValueDictionary

import msgspec

from decube.kube.pods import is_sidecar
from decube.kube.resize import may_pod_have_been_resized
from decube.kube.resource_lists import (
    CPU,
    MEMORY,
    POD_COUNT,
    parse_resources,
    pod_requests,
    resource_list_to_integers,
)
from decube.kube.volumes import ephemeral_claim_name
from decube.model.selector import Operator, Requirement, Selector

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube import api
    from decube.scheduler.structs import (
        ContainerPort,
        Pod,
        PodAffinityTerm,
        PodSpec,
        PodStatus,
        TopologySpreadConstraint,
    )

GROUP_LABEL: Final = "pod-group.scheduling.sigs.k8s.io/name"
GROUP_SIZE_LABEL: Final = "pod-group.scheduling.sigs.k8s.io/min-available"
_REPLICATING_KINDS: Final = ("ReplicaSet", "ReplicationController", "StatefulSet")
_NON_ZERO_REQUESTS: Final = parse_resources({CPU: "100m", MEMORY: "200Mi"})
"""For scoring, a container without requests counts as this, as in `GetNonzeroRequests`."""
_MATCHES_NOTHING: Final = Selector((Requirement("a", Operator.IN, ()),))


class PodSelector(NamedTuple):
    """Selects pods by their labels, and by the name or the labels of their namespace."""

    labels: Selector
    namespaces: frozenset[str]
    namespace_labels: Selector | None = None
    includes_terminating: bool = True

    def matches(self, pod: PodInfo, labels_by_namespace: Mapping[str, Mapping[str, str]]) -> bool:
        """Return whether a pod's labels and namespace match this selector."""
        if pod.is_terminating and not self.includes_terminating:
            return False
        return self.labels.matches(pod.labels) and (
            pod.namespace in self.namespaces
            or (
                self.namespace_labels is not None
                and self.namespace_labels.matches(labels_by_namespace.get(pod.namespace, {}))
            )
        )


class AffinityTerm(NamedTuple):
    """A parsed pod affinity or anti-affinity term. A required term has the weight 0."""

    selector: PodSelector
    topology_key: str
    weight: int = 0


class ExistingPodAffinityTerm(NamedTuple):
    """An affinity or anti-affinity term of a pod that is already on a node."""

    term: AffinityTerm
    is_required_anti_affinity: bool


class SpreadConstraint(NamedTuple):
    """A topology spread constraint, with its `labelSelector` parsed."""

    selector: PodSelector
    spec: TopologySpreadConstraint


@dataclass(frozen=True, slots=True, eq=False, weakref_slot=True)
class PodInfo:
    """The parsed scheduling constraints of a pod. Compared by identity."""

    namespace: str
    labels: Mapping[str, str]
    spec: PodSpec
    priority: int
    pod_group_name: str
    """The name of the pod's group for gang scheduling, or ""."""
    is_terminating: bool
    workload: tuple[str, str]
    """The kind and name of its ReplicaSet, ReplicationController or StatefulSet, or empty ones."""
    requests: Mapping[str, int]
    """CPU in millicores, other resources in whole units, and 1 of the resource `pods`."""
    non_zero_requests: tuple[int, int]
    """The CPU and memory that count for scoring."""
    host_ports: tuple[ContainerPort, ...]
    claims: tuple[str, ...]
    """The names of the claims of all volumes."""
    ephemeral_claims: tuple[tuple[str, str], ...]
    """The claim names of generic ephemeral volumes, each with the uid that must own the claim."""
    resource_claims: tuple[str, ...]
    """The names of its ResourceClaims, including those that were generated from templates."""
    extended_resources: tuple[str, ...]
    """The requested resources that a device plugin or a DeviceClass may provide."""
    required_affinity: tuple[AffinityTerm, ...]
    required_anti_affinity: tuple[AffinityTerm, ...]
    preferred_affinity: tuple[AffinityTerm, ...]
    """Affinity terms have a positive weight, anti-affinity terms a negative one."""
    affinity_terms: tuple[ExistingPodAffinityTerm, ...]
    """All the terms above, as they affect other pods once this one is on a node."""
    hard_spread_constraints: tuple[SpreadConstraint, ...]
    soft_spread_constraints: tuple[SpreadConstraint, ...]

    @property
    def has_hard_affinity_or_spread(self) -> bool:
        """Whether the pod has required pod affinity or a `DoNotSchedule` spread constraint."""
        return bool(self.required_affinity or self.hard_spread_constraints)

    @property
    def pod_group_min_size(self) -> int:
        """The minimum number of the group's pods that must be scheduled together."""
        size = self.labels.get(GROUP_SIZE_LABEL, "")
        return int(size) if size.isdecimal() and size.isascii() else 1


class _ParsedSpec(NamedTuple):
    """The fields of a `PodInfo` that are expensive and do not depend on the pod's metadata."""

    spec: PodSpec
    requests: Mapping[str, int]
    non_zero_requests: tuple[int, int]


class PodInfoCache:
    """Interns `PodInfo`s, so that pods with equal scheduling constraints share one."""

    def __init__(self) -> None:
        self._infos: WeakValueDictionary[bytes, PodInfo] = WeakValueDictionary()
        self._latest_by_spec: WeakValueDictionary[bytes, PodInfo] = WeakValueDictionary()
        """Pods of StatefulSets and indexed Jobs, or in other zones, differ only in their labels."""
        self._encoder = msgspec.json.Encoder(order="deterministic")

    def get_or_create(self, pod: Pod) -> PodInfo:
        """Return the shared `PodInfo` of a pod. Raises `Invalid` for a malformed selector."""
        metadata = pod.metadata
        # Others, such as that of the token, have a different name in each replica.
        volumes = tuple([volume for volume in pod.spec.volumes if volume.image is not None])
        spec = msgspec.structs.replace(pod.spec, node_name="", volumes=volumes)
        signature = self._encoder.encode(
            (
                metadata.namespace,
                metadata.labels,
                bool(metadata.deletion_timestamp),
                _replicated_workload_of(pod),
                _pod_volume_claim_names(pod),
                pod.status.resource_claim_statuses,
                spec,
            )
        )
        info = self._infos.get(signature)
        if info is None:
            spec_json = self._encoder.encode(spec)
            info = _new_pod_info(pod, self._latest_by_spec.get(spec_json) or _parse_spec(spec))
            self._infos[signature] = self._latest_by_spec[spec_json] = info
        if not may_pod_have_been_resized(metadata.generation):
            return info
        # A pod that shrinks frees nothing until its node has resized it.
        requests = _effective_requests_during_resize(info.requests, pod.status)
        if requests == info.requests:
            return info
        signature += self._encoder.encode(requests)
        return self._infos.setdefault(signature, replace(info, requests=requests))


def _effective_requests_during_resize(
    desired: Mapping[str, int], status: PodStatus
) -> dict[str, int]:
    """Return the maximum of a pod's desired, allocated and actuated requests."""
    requests = dict(desired)
    for reported in (status.allocated_resources, status.resources.requests):
        for name, amount in resource_list_to_integers(parse_resources(reported)).items():
            requests[name] = max(amount, requests.get(name, 0))
    return requests


def _parse_spec(spec: PodSpec) -> _ParsedSpec:
    api_spec: api.PodSpec = msgspec.to_builtins(spec)
    requests = resource_list_to_integers(pod_requests(api_spec))
    non_zero = resource_list_to_integers(pod_requests(api_spec, non_missing=_NON_ZERO_REQUESTS))
    return _ParsedSpec(spec, {**requests, POD_COUNT: 1}, (non_zero[CPU], non_zero[MEMORY]))


def _new_pod_info(pod: Pod, shared: _ParsedSpec | PodInfo) -> PodInfo:
    spec = shared.spec
    affinity, anti_affinity = spec.affinity.pod_affinity, spec.affinity.pod_anti_affinity
    required = tuple(_parse_affinity_term(term, pod) for term in affinity.required)
    required_anti = tuple(_parse_affinity_term(term, pod) for term in anti_affinity.required)
    preferred = tuple(
        _parse_affinity_term(term.pod_affinity_term, pod, sign * term.weight)
        for sign, terms in ((1, affinity.preferred), (-1, anti_affinity.preferred))
        for term in terms
    )
    claims, ephemeral_claims = _pod_volume_claim_names(pod)
    constraints = [_parse_spread_constraint(item, pod) for item in spec.topology_spread_constraints]
    return PodInfo(
        namespace=pod.metadata.namespace,
        labels=pod.metadata.labels,
        spec=spec,
        priority=spec.priority,
        pod_group_name=pod.metadata.labels.get(GROUP_LABEL, ""),
        is_terminating=bool(pod.metadata.deletion_timestamp),
        workload=_replicated_workload_of(pod),
        requests=shared.requests,
        non_zero_requests=shared.non_zero_requests,
        host_ports=_pod_host_ports(spec),
        claims=tuple(claims),
        ephemeral_claims=tuple(ephemeral_claims),
        resource_claims=_resource_claim_names(pod) if spec.resource_claims else (),
        extended_resources=tuple(
            [name for name, amount in shared.requests.items() if "/" in name and amount]
        ),
        required_affinity=required,
        required_anti_affinity=required_anti,
        preferred_affinity=preferred,
        affinity_terms=tuple(
            ExistingPodAffinityTerm(term, is_anti)
            for terms, is_anti in ((required, False), (required_anti, True), (preferred, False))
            for term in terms
        ),
        hard_spread_constraints=tuple(filter(_is_hard_spread_constraint, constraints)),
        soft_spread_constraints=tuple(filterfalse(_is_hard_spread_constraint, constraints)),
    )


def _pod_host_ports(spec: PodSpec) -> tuple[ContainerPort, ...]:
    """Return the ports with a `hostPort`, of regular containers and sidecars."""
    sidecars = (
        container
        for container in spec.init_containers
        if is_sidecar({"restartPolicy": container.restart_policy})
    )
    containers = (*spec.containers, *sidecars)
    return tuple(port for container in containers for port in container.ports if port.host_port)


def _pod_volume_claim_names(pod: Pod) -> tuple[list[str], list[tuple[str, str]]]:
    """Return the names of a pod's PVCs, and (PVC name, pod UID) for each ephemeral volume."""
    names, ephemeral = [], []
    for volume in pod.spec.volumes:
        if volume.ephemeral is not None:
            name = ephemeral_claim_name(pod.metadata.name, volume.name)
            ephemeral.append((name, pod.metadata.uid))
        if volume.persistent_volume_claim is not None:
            names.append(volume.persistent_volume_claim.claim_name)
        elif volume.ephemeral is not None:
            names.append(name)
    return names, ephemeral


def _resource_claim_names(pod: Pod) -> tuple[str, ...]:
    names = [claim.resource_claim_name for claim in pod.spec.resource_claims]
    names += [claim.resource_claim_name for claim in pod.status.resource_claim_statuses]
    return tuple(dict.fromkeys(filter(None, names)))


def _replicated_workload_of(pod: Pod) -> tuple[str, str]:
    for owner in pod.metadata.owner_references:
        if owner.controller and owner.kind in _REPLICATING_KINDS:
            return owner.kind, owner.name
    return "", ""


def _parse_affinity_term(term: PodAffinityTerm, pod: Pod, weight: int = 0) -> AffinityTerm:
    # The API server has merged `matchLabelKeys`, with the labels that the pod had at its creation.
    labels = _MATCHES_NOTHING if term.label_selector is None else term.label_selector.selector()
    if term.namespace_selector is None:
        selector = PodSelector(labels, frozenset(term.namespaces or (pod.metadata.namespace,)))
    else:
        namespace_labels = term.namespace_selector.selector()
        selector = PodSelector(labels, frozenset(term.namespaces), namespace_labels)
    return AffinityTerm(selector, term.topology_key, weight)


def _parse_spread_constraint(spec: TopologySpreadConstraint, pod: Pod) -> SpreadConstraint:
    labels = _parse_spread_selector(spec, pod)
    return new_spread_constraint(spec, labels, pod.metadata.namespace)


def new_spread_constraint(
    spec: TopologySpreadConstraint, labels: Selector, namespace: str
) -> SpreadConstraint:
    """Return a constraint that counts the pods of a namespace like `countPodsMatchSelector`."""
    if labels.is_everything:
        labels = _MATCHES_NOTHING
    selector = PodSelector(labels, frozenset((namespace,)), includes_terminating=False)
    return SpreadConstraint(selector, spec)


def _is_hard_spread_constraint(constraint: SpreadConstraint) -> bool:
    return constraint.spec.when_unsatisfiable == "DoNotSchedule"


def _parse_spread_selector(spec: TopologySpreadConstraint, pod: Pod) -> Selector:
    """Parse a constraint's `labelSelector`, and merge its `matchLabelKeys` into it."""
    if spec.label_selector is None:
        return _MATCHES_NOTHING
    labels = pod.metadata.labels
    from_pod = [
        Requirement(key, Operator.IN, (labels[key],))
        for key in spec.match_label_keys
        if key in labels
    ]
    return Selector((*spec.label_selector.selector().requirements, *from_pod))
