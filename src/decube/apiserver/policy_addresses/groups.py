"""Tracks the IPs of the pods that each NetworkPolicy peer selects, and the subscribed agents.

A *group* is the set of pods that one peer selects. A changed pod is matched only against the groups
of its namespace and those with a namespace selector. Only changed IPs are sent, and only to nodes
with a pod whose policy refers to the group.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.errors import Invalid
from decube.kit.net.ip_families import ip_family_of
from decube.kube.policies.protocol import PeerPodIpUpdate, PeerPodSelector
from decube.kube.protocols import PROTOCOLS
from decube.model.selector import LabelSelector, Operator, Requirement, Selector

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from decube.kube.metadata import ObjectKey

_SELECTOR_DECODER: Final = msgspec.json.Decoder(LabelSelector)


class NetworkPolicyPeerPod(NamedTuple):
    """The labels, node, IPs and named ports of a pod, which NetworkPolicies depend on."""

    labels: Mapping[str, str]
    node: str
    ips: tuple[str, ...]
    named_ports: tuple[tuple[str, str, int], ...]
    """The name, protocol and number of each named container port."""


class NetworkPolicyPeerIpSubscription:
    """A node agent's subscription to the IPs of NetworkPolicy peers, with its unsent changes."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.groups: frozenset[PeerPodSelector] = frozenset()
        self.has_update = asyncio.Event()
        self.is_closed = False
        self._dropped: set[str] = set()
        self._pending: defaultdict[str, dict[str, bool]] = defaultdict(dict)

    def queue_ip_changes(self, group_id: str, elements: Mapping[str, bool]) -> None:
        """Queue changes to a NetworkPolicy peer's IP set: True adds an IP, False removes it."""
        self._pending[group_id].update(elements)
        self.has_update.set()

    def queue_ip_set_deletion(self, group_id: str) -> None:
        """Queue the deletion of a NetworkPolicy peer's IP set that the node no longer needs."""
        self._pending.pop(group_id, None)
        self._dropped.add(group_id)
        self.has_update.set()

    def pop_queued_ip_changes(self) -> PeerPodIpUpdate:
        """Return the queued changes of pod IPs as one message for the agent, and clear them."""
        update = PeerPodIpUpdate(gone=sorted(self._dropped))
        for group_id, elements in self._pending.items():
            for element, is_added in elements.items():
                removed, added = update.removed_and_added_ips(ip_family_of(element))
                (added if is_added else removed).setdefault(group_id, []).append(element)
        self._dropped.clear()
        self._pending.clear()
        self.has_update.clear()
        return update


class NetworkPolicyPeerIpIndex:
    """Indexes pods and namespaces to track which pod IPs each NetworkPolicy peer selects."""

    def __init__(self) -> None:
        self._pods: dict[str, dict[str, NetworkPolicyPeerPod]] = {}
        """By namespace, then by name."""
        self._namespace_labels: dict[str, Mapping[str, str]] = {}
        self._members: dict[PeerPodSelector, _PolicyPeerIpSet] = {}
        self._groups_by_namespace: defaultdict[str, set[PeerPodSelector]] = defaultdict(set)
        """Groups with a namespace selector are under ""."""

    def set_pod(
        self, key: ObjectKey, pod: NetworkPolicyPeerPod | None
    ) -> NetworkPolicyPeerPod | None:
        """Add or update a pod in the index, or remove it if `pod` is None. Return the old pod."""
        namespace, name = key
        pods = self._pods.setdefault(namespace, {})
        old = pods.pop(name, None)
        if pod is not None:
            pods[name] = pod
        elif not pods:
            del self._pods[namespace]
        if pod != old:
            labels, groups = self._namespace_labels.get(namespace, {}), self._groups_by_namespace
            for group in (*groups.get(namespace, ()), *groups[""]):
                self._members[group].set_pod(key, pod, labels)
        return old

    def pods_in_namespace(self, namespace: str) -> Iterable[NetworkPolicyPeerPod]:
        """Return the indexed pods of a namespace."""
        return self._pods.get(namespace, {}).values()

    def set_namespace_labels(self, namespace: str, labels: Mapping[str, str] | None) -> None:
        """Update a namespace's labels in the index; None removes the namespace."""
        if self._namespace_labels.get(namespace) == labels:
            return
        if labels is None:
            del self._namespace_labels[namespace]
        else:
            self._namespace_labels[namespace] = labels
        for group in self._groups_by_namespace[""]:
            for name, pod in self._pods.get(namespace, {}).items():
                self._members[group].set_pod((namespace, name), pod, labels or {})

    def subscribe(
        self, subscriber: NetworkPolicyPeerIpSubscription, groups: frozenset[PeerPodSelector]
    ) -> None:
        """Set the NetworkPolicy peers whose pod IPs an agent receives, and queue the changes."""
        for group in subscriber.groups - groups:
            members = self._members[group]
            members.subscribers.discard(subscriber)
            subscriber.queue_ip_set_deletion(group.nftables_set_name)
            if not members.subscribers:
                del self._members[group]
                self._groups_by_namespace[group.namespace].discard(group)
                if not self._groups_by_namespace[group.namespace]:
                    del self._groups_by_namespace[group.namespace]
        for group in groups - subscriber.groups:
            if group not in self._members:
                self._start_tracking_peer(group)
            self._members[group].subscribers.add(subscriber)
            subscriber.queue_ip_changes(
                group.nftables_set_name, self._members[group].initial_ips_for_subscriber()
            )
        subscriber.groups = groups

    def _start_tracking_peer(self, group: PeerPodSelector) -> None:
        self._members[group] = members = _PolicyPeerIpSet(group)
        self._groups_by_namespace[group.namespace].add(group)
        for namespace in [group.namespace] if group.namespace else list(self._pods):
            labels = self._namespace_labels.get(namespace, {})
            if members.selects_namespace(labels):
                for name, pod in self._pods.get(namespace, {}).items():
                    members.set_pod((namespace, name), pod, labels)


class _PolicyPeerIpSet:
    """The pod IPs that one NetworkPolicy peer selects, with the number of pods using each IP."""

    def __init__(self, group: PeerPodSelector) -> None:
        self.subscribers: set[NetworkPolicyPeerIpSubscription] = set()
        self._group = group
        self._pod_selector = _parse_selector_or_match_nothing(group.pod_selector)
        self._namespace_selector = (
            _parse_selector_or_match_nothing(group.namespace_selector)
            if group.namespace_selector
            else None
        )
        self._elements_by_pod: dict[ObjectKey, tuple[str, ...]] = {}
        self._counts: Counter[str] = Counter()

    def selects_namespace(self, labels: Mapping[str, str]) -> bool:
        """Return whether the peer's `namespaceSelector`, if it has one, matches a namespace."""
        return self._namespace_selector is None or self._namespace_selector.matches(labels)

    def initial_ips_for_subscriber(self) -> dict[str, bool]:
        """Return all selected pod IPs, marked as added, for an agent that has just subscribed."""
        return dict.fromkeys(self._counts, True)

    def set_pod(
        self, key: ObjectKey, pod: NetworkPolicyPeerPod | None, namespace_labels: Mapping[str, str]
    ) -> None:
        """Update this IP set for a changed pod, and notify the subscribed node agents.

        `pod` is None if the pod was deleted.
        """
        new = () if pod is None else tuple(self._nft_set_elements_for_pod(pod, namespace_labels))
        old = self._elements_by_pod.pop(key, ())
        if new:
            self._elements_by_pod[key] = new
        if new == old:
            return
        was_member = {element: element in self._counts for element in (*old, *new)}
        self._counts.subtract(old)
        self._counts.update(new)
        for element in old:
            if not self._counts[element]:
                del self._counts[element]
        changed = {
            element: not was
            for element, was in was_member.items()
            if was is not (element in self._counts)
        }
        for subscriber in self.subscribers if changed else ():
            subscriber.queue_ip_changes(self._group.nftables_set_name, changed)

    def _nft_set_elements_for_pod(
        self, pod: NetworkPolicyPeerPod, namespace_labels: Mapping[str, str]
    ) -> Iterator[str]:
        if not self._pod_selector.matches(pod.labels):
            return
        if not self.selects_namespace(namespace_labels):
            return
        if not self._group.port:
            yield from pod.ips
            return
        for name, protocol, number in pod.named_ports:
            if (name, protocol) == (self._group.port, self._group.protocol):
                for ip in pod.ips:
                    yield f"{ip} . {PROTOCOLS[protocol]} . {number}"


def _parse_selector_or_match_nothing(selector: str) -> Selector:
    """Parse a label selector in JSON. An invalid selector matches nothing."""
    try:
        return _SELECTOR_DECODER.decode(selector).selector()
    except Invalid, msgspec.DecodeError:
        return Selector((Requirement("", Operator.IN),))
