"""The addresses of groups of pods, and which agents need them.

A changed pod is compared with the groups of its namespace, and with those of several namespaces.
Only changed addresses are passed on, and only to the nodes whose pods have such a policy.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.errors import Invalid
from decube.model.label_selector import LabelSelector
from decube.model.selector import Operator, Requirement, Selector
from decube.parts.orchestrator.model.protocols import PROTOCOLS
from decube.parts.orchestrator.policies.protocol import PodGroupUpdate

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.policies.protocol import PodGroup

_SELECTOR: Final = msgspec.json.Decoder(LabelSelector)


class PodInfo(NamedTuple):
    """What matters of a pod. Without addresses, it belongs to no group."""

    labels: Mapping[str, str]
    node: str
    addresses: tuple[str, ...]
    ports: tuple[tuple[str, str, int], ...]
    """The name, protocol and number of each named port."""


class Subscriber:
    """An agent: the groups that its node needs, and what it does not know of them yet."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.groups: frozenset[PodGroup] = frozenset()
        self.namespaces: frozenset[str] = frozenset()
        self.has_news = asyncio.Event()
        self.is_over = False
        self._gone: set[str] = set()
        self._changed: defaultdict[str, dict[str, bool]] = defaultdict(dict)

    def change(self, group: str, elements: Mapping[str, bool]) -> None:
        """Note elements that are in a group now, or not any more."""
        self._changed[group].update(elements)
        self.has_news.set()

    def drop(self, group: str) -> None:
        """Note that a group is not needed any more."""
        self._changed.pop(group, None)
        self._gone.add(group)
        self.has_news.set()

    def take(self) -> PodGroupUpdate:
        """Return the news, and forget them."""
        found = PodGroupUpdate(gone=sorted(self._gone))
        for group, elements in self._changed.items():
            found.added[group] = [one for one, is_in in elements.items() if is_in]
            if removed := [one for one, is_in in elements.items() if not is_in]:
                found.removed[group] = removed
        self._gone.clear()
        self._changed.clear()
        self.has_news.clear()
        return found


class _Members:
    """The elements of one group. Two pods can have the same for a moment."""

    def __init__(self, group: PodGroup) -> None:
        self.readers: set[Subscriber] = set()
        self._group = group
        self._pods = _read(group.pods)
        self._namespaces = _read(group.namespaces) if group.namespaces else None
        self._of_pods: dict[ObjectKey, tuple[str, ...]] = {}
        self._counts: Counter[str] = Counter()

    def all(self) -> dict[str, bool]:
        """Return all elements, as a reader notes them."""
        return dict.fromkeys(self._counts, True)

    def set(self, place: ObjectKey, pod: PodInfo | None, labels: Mapping[str, str]) -> None:
        """Take over a pod, None if it is gone. `labels` are those of its namespace."""
        new = () if pod is None else tuple(self._elements(pod, labels))
        old = self._of_pods.pop(place, ())
        if new:
            self._of_pods[place] = new
        if new == old:
            return
        before = {one: one in self._counts for one in (*old, *new)}
        self._counts.subtract(old)
        self._counts.update(new)
        for one in old:
            if not self._counts[one]:
                del self._counts[one]
        changed = {one: not was for one, was in before.items() if was is not (one in self._counts)}
        for reader in self.readers if changed else ():
            reader.change(self._group.id, changed)

    def _elements(self, pod: PodInfo, labels: Mapping[str, str]) -> Iterator[str]:
        if not self._pods.matches(pod.labels):
            return
        if self._namespaces is not None and not self._namespaces.matches(labels):
            return
        if not self._group.port:
            yield from pod.addresses
            return
        for name, protocol, number in pod.ports:
            if (name, protocol) == (self._group.port, self._group.protocol):
                for address in pod.addresses:
                    yield f"{address} . {PROTOCOLS[protocol]} . {number}"


class PodGroupIndex:
    """The groups that readers need now, and all pods."""

    def __init__(self) -> None:
        self.pods: dict[str, dict[str, PodInfo]] = {}
        """By namespace and name."""
        self.namespaces: dict[str, Mapping[str, str]] = {}
        """The labels of each."""
        self._members: dict[PodGroup, _Members] = {}
        self._of_namespaces: defaultdict[str, set[PodGroup]] = defaultdict(set)
        """The groups that have pods of one namespace only; under "" all others."""

    def set_pod(self, place: ObjectKey, pod: PodInfo | None) -> PodInfo | None:
        """Take over a pod, None if it is gone. Return what was known of it."""
        namespace, name = place
        known = self.pods.setdefault(namespace, {})
        before = known.pop(name, None)
        if pod is not None:
            known[name] = pod
        elif not known:
            del self.pods[namespace]
        if pod != before:
            labels = self.namespaces.get(namespace, {})
            for group in (*self._of_namespaces.get(namespace, ()), *self._of_namespaces[""]):
                self._members[group].set(place, pod, labels)
        return before

    def set_namespace(self, name: str, labels: Mapping[str, str] | None) -> None:
        """Take over the labels of a namespace, None if it is gone."""
        if self.namespaces.get(name) == labels:
            return
        if labels is None:
            del self.namespaces[name]
        else:
            self.namespaces[name] = labels
        for group in self._of_namespaces[""]:
            for pod, found in self.pods.get(name, {}).items():
                self._members[group].set((name, pod), found, labels or {})

    def need(self, reader: Subscriber, groups: frozenset[PodGroup]) -> None:
        """Let a reader have exactly these groups."""
        for group in reader.groups - groups:
            members = self._members[group]
            members.readers.discard(reader)
            reader.drop(group.id)
            if not members.readers:
                del self._members[group]
                self._of_namespaces[group.namespace].discard(group)
        for group in groups - reader.groups:
            if group not in self._members:
                self._open(group)
            self._members[group].readers.add(reader)
            reader.change(group.id, self._members[group].all())
        reader.groups = groups

    def _open(self, group: PodGroup) -> None:
        self._members[group] = members = _Members(group)
        self._of_namespaces[group.namespace].add(group)
        for namespace in [group.namespace] if group.namespace else list(self.pods):
            labels = self.namespaces.get(namespace, {})
            for name, pod in self.pods.get(namespace, {}).items():
                members.set((namespace, name), pod, labels)


def _read(selector: str) -> Selector:
    """Return a selector. One that cannot be understood matches nothing."""
    try:
        return _SELECTOR.decode(selector).selector()
    except (Invalid, msgspec.DecodeError):
        return Selector((Requirement("", Operator.IN),))
