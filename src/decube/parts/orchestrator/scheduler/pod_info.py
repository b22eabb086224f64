"""What a pod demands of its node. Pods of one template share a `Demand`.

    demands = Demands()
    demands.of(first_replica) is demands.of(second_replica)

So everything that is computed for a demand, such as which nodes its selector matches, is computed
once for all replicas. A demand is forgotten with its last pod.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakValueDictionary

import msgspec

from decube.model.selector import Operator, Requirement, Selector
from decube.parts.orchestrator.model.node_affinity import RequiredNodeAffinity
from decube.parts.orchestrator.model.resource_lists import (
    CPU,
    MEMORY,
    parse_resources,
    pod_requests,
    resource_values,
)
from decube.parts.orchestrator.scheduler.structs import Spread

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.model.label_selector import LabelSelector
    from decube.parts.orchestrator.model.api import PreferredSchedulingTerm, Toleration
    from decube.parts.orchestrator.scheduler.structs import Pod, PodSpec, PodTerm
    from decube.parts.orchestrator.scheduler.structs import Port as HostPort

HOSTNAME: Final = "kubernetes.io/hostname"
GROUP_LABEL: Final = "pod-group.scheduling.sigs.k8s.io/name"
_NON_ZERO_REQUESTS: Final = parse_resources({CPU: "100m", MEMORY: "200Mi"})
_STRICT: Final = "DoNotSchedule"
_OF_REPLICAS: Final = ("ReplicaSet", "ReplicationController")
_USUAL_SPREADS: Final = (
    Spread(max_skew=3, topology_key=HOSTNAME, when_unsatisfiable="ScheduleAnyway"),
    Spread(
        max_skew=5, topology_key="topology.kubernetes.io/zone", when_unsatisfiable="ScheduleAnyway"
    ),
)
GROUP_SIZE_LABEL: Final = "pod-group.scheduling.sigs.k8s.io/min-available"


class Peers(NamedTuple):
    """A set of pods: those with some labels, in some namespaces.

    `has_terminating`: pods that are being deleted belong to it.
    """

    labels: Selector
    namespaces: frozenset[str]
    namespace_labels: Selector | None = None
    has_terminating: bool = True

    def contains(self, demand: Demand, namespaces: Mapping[str, Mapping[str, str]]) -> bool:
        """Return whether pods with a demand belong to the set."""
        if demand.is_terminating and not self.has_terminating:
            return False
        return self.labels.matches(demand.labels) and (
            demand.namespace in self.namespaces
            or (
                self.namespace_labels is not None
                and self.namespace_labels.matches(namespaces.get(demand.namespace, {}))
            )
        )


class Near(NamedTuple):
    """Peers on nodes with the same value of a label. `weight` is 0 if they are required."""

    peers: Peers
    topology_key: str
    weight: int = 0


class Spreading(NamedTuple):
    """A constraint on how evenly peers are spread."""

    peers: Peers
    rule: Spread


@dataclass(frozen=True, slots=True, eq=False, weakref_slot=True)
class Demand:
    """What a pod demands. It is compared by identity."""

    namespace: str
    labels: Mapping[str, str]
    spec: PodSpec
    node_affinity: RequiredNodeAffinity
    is_terminating: bool
    requests: Mapping[str, int]
    compared: tuple[int, int]
    """The processor time and memory that count when nodes are compared."""
    claims: tuple[str, ...]
    """The names of the claims of its volumes."""
    own_claims: tuple[tuple[str, str], ...]
    """Those of ephemeral volumes, each with the uid of the pod, which must own it."""
    near: tuple[Near, ...]
    apart: tuple[Near, ...]
    preferred: tuple[Near, ...]
    """Affinity has a positive weight, anti-affinity a negative one."""
    strict_spreads: tuple[Spreading, ...]
    soft_spreads: tuple[Spreading, ...]
    has_usual_spreads: bool
    """Whether the soft constraints are the usual ones, which allow nodes without the labels too."""

    @property
    def ports(self) -> tuple[HostPort, ...]:
        """The ports of the node that the pod needs."""
        sidecars = (one for one in self.spec.init_containers if one.restart_policy == "Always")
        return tuple(
            port
            for container in (*self.spec.containers, *sidecars)
            for port in container.ports
            if port.host_port
        )

    @property
    def tolerations(self) -> tuple[Toleration, ...]:
        """The taints that the pod tolerates."""
        return self.spec.tolerations

    @property
    def preferred_nodes(self) -> list[PreferredSchedulingTerm]:
        """The nodes that the pod prefers."""
        affinity = self.spec.affinity.node_affinity
        return affinity.get("preferredDuringSchedulingIgnoredDuringExecution", [])

    @property
    def depends_on_pods(self) -> bool:
        """Whether a new pod elsewhere can make a node feasible."""
        return bool(self.near or self.strict_spreads)

    @property
    def group(self) -> str:
        """The name of the group with which the pod starts."""
        return self.labels.get(GROUP_LABEL, "")

    @property
    def group_size(self) -> int:
        """The number of pods of the group that must start together."""
        text = self.labels.get(GROUP_SIZE_LABEL, "")
        return int(text) if text.isdecimal() and text.isascii() else 1


class Demands:
    """The demands of all pods that the scheduler knows."""

    def __init__(self) -> None:
        self._known: WeakValueDictionary[bytes, Demand] = WeakValueDictionary()
        self._encoder = msgspec.json.Encoder(order="deterministic")

    def of(self, pod: Pod) -> Demand:
        """Return the demand of a pod. Raises `Invalid` for a selector that cannot be read."""
        metadata, is_terminating = pod.metadata, bool(pod.metadata.deletion_timestamp)
        spec = msgspec.structs.replace(pod.spec, node_name="", volumes=())
        facts = (
            metadata.namespace,
            metadata.labels,
            is_terminating,
            _is_replica(pod),
            _claims(pod),
            _own_claims(pod),
            spec,
        )
        key = self._encoder.encode(facts)
        found = self._known.get(key)
        if found is None:
            found = self._known[key] = _demand(pod, spec, is_terminating=is_terminating)
        return found


def _demand(pod: Pod, spec: PodSpec, *, is_terminating: bool) -> Demand:
    near, apart = spec.affinity.pod_affinity, spec.affinity.pod_anti_affinity
    wanted = near.preferred_during_scheduling_ignored_during_execution
    unwanted = apart.preferred_during_scheduling_ignored_during_execution
    spreads = [_spreading(rule, pod) for rule in spec.topology_spread_constraints]
    if not spreads and _is_replica(pod):
        # Kubernetes uses the selectors of the owner and of Services. Replicas have equal labels.
        own = Peers(
            Selector.equal_to(pod.metadata.labels),
            frozenset((pod.metadata.namespace,)),
            has_terminating=False,
        )
        spreads = [Spreading(own, rule) for rule in _USUAL_SPREADS]
    api_spec = msgspec.to_builtins(spec)
    non_zero = pod_requests(api_spec, non_missing=_NON_ZERO_REQUESTS)
    return Demand(
        namespace=pod.metadata.namespace,
        labels=pod.metadata.labels,
        spec=spec,
        node_affinity=RequiredNodeAffinity(api_spec),
        is_terminating=is_terminating,
        requests=resource_values(pod_requests(api_spec)),
        compared=(non_zero[CPU].milli, non_zero[MEMORY].value),
        claims=_claims(pod),
        own_claims=_own_claims(pod),
        near=_required(near.required_during_scheduling_ignored_during_execution, pod),
        apart=_required(apart.required_during_scheduling_ignored_during_execution, pod),
        preferred=(
            *(_near(one.pod_affinity_term, pod, one.weight) for one in wanted),
            *(_near(one.pod_affinity_term, pod, -one.weight) for one in unwanted),
        ),
        strict_spreads=tuple(one for one in spreads if one.rule.when_unsatisfiable == _STRICT),
        soft_spreads=tuple(one for one in spreads if one.rule.when_unsatisfiable != _STRICT),
        has_usual_spreads=not spec.topology_spread_constraints,
    )


def _claims(pod: Pod) -> tuple[str, ...]:
    return tuple(
        f"{pod.metadata.name}-{volume.name}"
        if volume.persistent_volume_claim is None
        else volume.persistent_volume_claim.claim_name
        for volume in pod.spec.volumes
        if volume.persistent_volume_claim is not None or volume.ephemeral is not None
    )


def _own_claims(pod: Pod) -> tuple[tuple[str, str], ...]:
    name, uid = pod.metadata.name, pod.metadata.uid
    volumes = pod.spec.volumes
    return tuple([(f"{name}-{one.name}", uid) for one in volumes if one.ephemeral is not None])


def _is_replica(pod: Pod) -> bool:
    """Return whether a pod has others with equal labels, from which it should be apart."""
    owners = pod.metadata.owner_references
    return any(owner.controller and owner.kind in _OF_REPLICAS for owner in owners)


def _required(terms: Iterable[PodTerm], pod: Pod) -> tuple[Near, ...]:
    return tuple(_near(term, pod) for term in terms)


def _near(term: PodTerm, pod: Pod, weight: int = 0) -> Near:
    labels = _selector(term.label_selector, pod, term.match_label_keys, term.mismatch_label_keys)
    others = term.namespace_selector
    own = () if term.namespaces or others is not None else (pod.metadata.namespace,)
    peers = Peers(
        labels,
        frozenset((*term.namespaces, *own)),
        None if others is None else others.selector(),
    )
    return Near(peers, term.topology_key, weight)


def _spreading(rule: Spread, pod: Pod) -> Spreading:
    labels = _selector(rule.label_selector, pod, rule.match_label_keys)
    peers = Peers(labels, frozenset((pod.metadata.namespace,)), has_terminating=False)
    return Spreading(peers, rule)


_NOTHING: Final = Selector((Requirement("a", Operator.IN, ()),))


def _selector(
    selector: LabelSelector | None,
    pod: Pod,
    same: tuple[str, ...],
    different: tuple[str, ...] = (),
) -> Selector:
    """Return a selector, with conditions on labels for which the pod's own value counts."""
    if selector is None:
        return _NOTHING
    labels, found = pod.metadata.labels, selector.selector()
    own = [
        Requirement(key, operator, (labels[key],))
        for keys, operator in ((same, Operator.IN), (different, Operator.NOT_IN))
        for key in keys
        if key in labels
    ]
    return Selector((*found.requirements, *own))
