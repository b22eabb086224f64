"""Computes which workloads may connect to a port, without trying each pair.

A set of workloads is an integer with one bit for each. Every distinct peer of a policy is matched
once, and only against the pods that an index by label offers.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from itertools import product
from typing import TYPE_CHECKING

import msgspec

from decube.apiserver.diagnosis.abilities import network
from decube.kube.metadata import labels_of, namespace_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.apiserver.diagnosis.abilities.network import PodPort
    from decube.apiserver.diagnosis.abilities.workloads import Workloads
    from decube.apiserver.diagnosis.findings import DiagnosedObjectRef
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

type _Label = tuple[str, str] | None
type _IndexKey = tuple[_Label, _Label]
"""One label of the namespace, and one of the pod. None stands for any."""


class WorkloadSets:
    """Gives each workload its bit. Two surveys share it, so that their sets can be compared."""

    def __init__(self, subjects: Iterable[DiagnosedObjectRef]) -> None:
        self._subjects = list(subjects)
        self._positions = {subject: at for at, subject in enumerate(self._subjects)}

    def of(self, subjects: Iterable[DiagnosedObjectRef]) -> int:
        """Return the set of those of the workloads that have a bit."""
        known = (self._positions.get(subject) for subject in subjects)
        return sum(1 << at for at in set(known) if at is not None)

    def members(self, bits: int) -> Iterator[DiagnosedObjectRef]:
        """Yield the workloads of a set."""
        while bits:
            lowest = bits & -bits
            yield self._subjects[lowest.bit_length() - 1]
            bits ^= lowest


@dataclass
class _EgressRule:
    """One peer and its ports, and the workloads whose policies have them."""

    namespace: str
    peer: api.NetworkPolicyPeer | None
    ports: list[api.NetworkPolicyPort] | None
    clients: int = 0


class Clients:
    """The workloads of a cluster as the sources of connections."""

    def __init__(self, view: UserScopedLister, workloads: Workloads, sets: WorkloadSets) -> None:
        self.all = self._on_host_network = 0
        self._view = view
        self._pods = defaultdict[_IndexKey, list[tuple[int, "api.Pod"]]](list)
        self._egress = defaultdict[_IndexKey, dict[bytes, _EgressRule]](dict)
        self._peers: dict[bytes, int] = {}
        for subject, workload in workloads.items():
            if bit := sets.of([subject]):
                self._add(bit, workload.pod)

    def admitted_to(self, port: PodPort) -> int:
        """Return the workloads that the policies of a port's pod let in."""
        admitted = self._on_host_network
        for namespace, peers, ports in network.rules_for_pod(self._view, port.pod, "Ingress"):
            if not port.is_among(ports):
                continue
            if not peers:
                return self.all
            for peer in peers:
                admitted |= self._matching(peer, namespace)
        return admitted

    def let_out_to(self, port: PodPort) -> int:
        """Return the workloads whose own policies let them connect to a port."""
        if port.pod["spec"].get("hostNetwork"):
            return self.all
        allowed = 0
        for key in self._keys_of_pod(port.pod):
            for rule in self._egress.get(key, {}).values():
                if port.is_among(rule.ports) and (
                    rule.peer is None
                    or network.is_peer(self._view, rule.peer, rule.namespace, port.pod)
                ):
                    allowed |= rule.clients
        return allowed

    def _add(self, bit: int, pod: api.Pod) -> None:
        self.all |= bit
        if pod["spec"].get("hostNetwork"):
            self._on_host_network |= bit
        for key in self._keys_of_pod(pod):
            self._pods[key].append((bit, pod))
        for namespace, peers, ports in network.rules_for_pod(self._view, pod, "Egress"):
            for peer in peers or (None,):
                key = _key_of_peer(peer, namespace)
                new = _EgressRule(namespace, peer, ports)
                rule = self._egress[key].setdefault(msgspec.json.encode((peer, ports)), new)
                rule.clients |= bit

    def _matching(self, peer: api.NetworkPolicyPeer, namespace: str) -> int:
        key = _key_of_peer(peer, namespace)
        if (identity := msgspec.json.encode((key, peer))) not in self._peers:
            self._peers[identity] = sum(
                bit
                for bit, pod in self._pods.get(key, ())
                if network.is_peer(self._view, peer, namespace, pod)
            )
        return self._peers[identity]

    def _keys_of_pod(self, pod: api.Pod) -> Iterable[_IndexKey]:
        of_namespace = network.labels_of_namespace(self._view, namespace_of(pod))
        return product((None, *of_namespace.items()), (None, *labels_of(pod).items()))


def _key_of_peer(peer: api.NetworkPolicyPeer | None, namespace: str) -> _IndexKey:
    """Return labels that all pods of a peer have."""
    if peer is None or peer.get("ipBlock"):
        return None, None
    of_pod = _required_label(peer.get("podSelector"))
    if (selector := peer.get("namespaceSelector")) is None:
        return (network.NAMESPACE_NAME_LABEL, namespace), of_pod
    return _required_label(selector), of_pod


def _required_label(selector: api.LabelSelector | None) -> _Label:
    """Take the last label: of those of charts, `app.kubernetes.io/name` selects the fewest."""
    return max(((selector or {}).get("matchLabels") or {}).items(), default=None)
