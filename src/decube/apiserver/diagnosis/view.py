"""Gives diagnosis rules the cached objects that one user may read, so that they leak no others.

Permission is checked before existence, so a user who may not read a Secret does not learn whether
it exists.
"""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime
from functools import cached_property
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.apiserver.diagnosis.findings import Finding, ReadForbidden, missing_object_finding
from decube.apiserver.diagnosis.indexes import DiagnosisIndexes, pod_template_labels
from decube.kube import kinds
from decube.kube.kinds import EVENTS, PERSISTENT_VOLUMES, PODS
from decube.kube.local_volumes import NODE_LABEL
from decube.kube.metadata import AnyObject, labels_of, metadata_of, namespace_of, uid_of
from decube.kube.pods import TERMINAL_PHASES, has_no_containers, is_active
from decube.kube.replicated_volumes import COPY_NODE
from decube.kube.teams.fallback import effective_policies
from decube.model.reserved_addresses import ReservedAddressSet
from decube.model.selector import read_selector
from decube.registry.storage.rows import decode_stored_object
from decube.registry.storage.unreadable import REMEDY

if TYPE_CHECKING:
    from collections.abc import (
        Callable,
        Collection,
        Hashable,
        Iterable,
        Iterator,
        KeysView,
        Mapping,
    )

    from decube.apiserver.diagnosis.denied_request import DeniedRequest
    from decube.apiserver.diagnosis.findings import DiagnosedObjectRef
    from decube.apiserver.diagnosis.indexes import WarningEvent
    from decube.kube.api import Pod
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject, Object
    from decube.model.selector import Selector
    from decube.objects.cache import Cache
    from decube.objects.cache_storage import Entry
    from decube.registry.storage.selection import IndexedObjectFields

    MayRead = Callable[[ResourceKind, str, str], bool]
    """Whether the user may get an object by namespace and name, or without a name list them."""

RESTARTED: Final = b'"lastState":{"terminated"'
"""In the JSON of a pod with a container that has ended before."""
STARTUP_S: Final = 60
"""How long an object may be unready without an error, before that is a problem."""
_TEMPLATE_KINDS: Final[tuple[ResourceKind, ...]] = (
    kinds.DEPLOYMENTS,
    kinds.STATEFUL_SETS,
    kinds.DAEMON_SETS,
    kinds.CRON_JOBS,
)


class _PartialPodCondition(msgspec.Struct, gc=False):
    type: str = ""
    status: str = ""


class _PartialPodStatus(msgspec.Struct, frozen=True, gc=False):
    phase: str = ""
    conditions: tuple[_PartialPodCondition, ...] | None = None


class _PartialPod(msgspec.Struct, gc=False):
    """A pod's phase and conditions, decoded alone to filter thousands of pods quickly."""

    status: _PartialPodStatus = _PartialPodStatus()


_POD_STATE: Final = msgspec.json.Decoder(_PartialPod)
_READY: Final = _PartialPodCondition("Ready", "True")


class UserScopedLister:
    """Lists cached objects with one user's permissions. Raises `ReadForbidden` if denied."""

    def __init__(
        self,
        cache_of: Callable[[ResourceKind], Cache[IndexedObjectFields]],
        may_read: MayRead,
        now: datetime,
        reserved: Callable[[], ReservedAddressSet] = ReservedAddressSet,
    ) -> None:
        self.reserved_addresses = reserved
        self.now = now
        self.may_read = may_read
        self._cache_of = cache_of
        self.allows_startup = True
        """False lets rules also report what is not a problem yet, because it has just begun."""
        self.has_allowed_startup = False
        """Whether a rule has held back a finding for that reason."""
        self.indexes = DiagnosisIndexes(may_read)
        """Filled by the creator of the view, before rules run."""
        self.not_checked: dict[str, None] = {}
        """What checks have left out, as an ordered set."""
        self.denied_requests: Callable[[str], Iterable[DeniedRequest]] = lambda _: ()
        """Returns the recent denials of a service account by its uid, the latest first."""
        self.knows_keys_of: Callable[[Object], bool] = lambda _: True
        """Whether a Secret has its keys and type. A plan may have only its metadata."""
        self.unread: Collection[str] = ()
        """The resources that the copy of a plan lacks."""
        self._memos: dict[tuple[Hashable, ...], Any] = {}

    @cached_property
    def unscoped(self) -> UserScopedLister:
        """The same objects without the user's permissions, for what the user can observe anyway.

        A finding must not name an object that only this lister may read.
        """
        return UserScopedLister(
            self._cache_of, lambda kind, *_: kind.group_resource not in self.unread, self.now
        )

    def memoize[T](self, compute: Callable[..., T], *arguments: Hashable) -> T:
        """Return `compute(self, *arguments)`, which many objects of one request then share."""
        key = compute, *arguments
        if key not in self._memos:
            self._memos[key] = compute(self, *arguments)
        return cast("T", self._memos[key])

    def can_check(self, kind: ResourceKind, namespace: str, name: str = "") -> bool:
        """Return whether the user may read objects. Otherwise note that they were not checked."""
        try:
            self._require_read_permission(kind, namespace, name)
        except ReadForbidden as error:
            self.not_checked[str(error)] = None
            return False
        return True

    def has(self, kind: ResourceKind, namespace: str, name: str) -> bool:
        """Return whether an object exists and is readable, without decoding it."""
        self._require_read_permission(kind, namespace, name)
        return self._cache_of(kind).get(kind.key(namespace, name)) is not None

    def is_empty(self, kind: ResourceKind) -> bool:
        """Return whether the cluster has no object of a kind."""
        self._require_read_permission(kind, "")
        return not len(self._cache_of(kind))

    def keys_of(
        self, target: DiagnosedObjectRef, *, with_binary: bool = True
    ) -> KeysView[str] | None:
        """Return the keys of a ConfigMap or Secret; None if it is missing, or they are unknown."""
        return self.memoize(UserScopedLister._keys_of, target, with_binary)

    def _keys_of(self, target: DiagnosedObjectRef, with_binary: bool) -> KeysView[str] | None:  # noqa: FBT001
        obj = self.get(*target) if self.can_check(*target) else None
        if obj is None or (target.kind is kinds.SECRETS and not self.knows_keys_of(obj)):
            return None
        binary = obj.get("binaryData") if with_binary else None
        return dict.fromkeys(sorted((*(obj.get("data") or ()), *(binary or ())))).keys()

    def list_if_allowed[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], namespace: str
    ) -> list[AnyObjectT]:
        """Return the objects of a namespace, which must not be changed; [] if that is forbidden."""
        return self.memoize(UserScopedLister._list_if_allowed, kind, namespace)

    def _list_if_allowed(self, kind: ResourceKind, namespace: str) -> list[Any]:
        entries = self._entries_in(kind, namespace) if self.can_check(kind, namespace) else ()
        return [decode_cache_entry(kind, entry) for entry in entries]

    def _entries_in(self, kind: ResourceKind, namespace: str) -> list[Entry[IndexedObjectFields]]:
        cached = self._cache_of(kind)
        entries = cached.select("namespace", namespace) if namespace else cached.entries()
        return sorted(entries, key=attrgetter("row.key"))

    def list_selecting[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], field: str, pod: Pod
    ) -> list[AnyObjectT]:
        """Return the objects whose selector `spec.FIELD` matches a pod; [] if that is forbidden."""
        by_label = self.memoize(UserScopedLister._index_selectors, kind, field, namespace_of(pod))
        labels = labels_of(pod)
        candidates = (item for label in (None, *labels.items()) for item in by_label.get(label, ()))
        selecting = [obj for selector, obj in candidates if selector.matches(labels)]
        return effective_policies(selecting) if kind is kinds.NETWORK_POLICIES else selecting

    def _index_selectors(
        self, kind: ResourceKind, field: str, namespace: str
    ) -> dict[tuple[str, str] | None, list[tuple[Selector, Any]]]:
        """Index objects by one label that their selector requires, or by None."""
        by_label = defaultdict(list)
        for obj in self.list_if_allowed(kind, namespace):
            # A budget without a selector selects no pod, but a policy all.
            value = obj["spec"].get(field, {} if kind is kinds.NETWORK_POLICIES else None)
            if value is not None:
                label = next(iter((value.get("matchLabels") or {}).items()), None)
                by_label[label].append((read_selector(value), obj))
        return by_label

    def pods_matching(self, namespace: str, selector: Mapping[str, Any]) -> Iterator[Pod]:
        """Return the readable pods that match a `LabelSelector`."""
        by_label = self.memoize(UserScopedLister._index_pods, namespace)
        required = (
            by_label.get(label, []) for label in (selector.get("matchLabels") or {}).items()
        )
        matches = read_selector(selector).matches
        return (
            decode_cache_entry(PODS, entry)
            for entry in min(required, key=len, default=by_label.get(None, []))
            if matches(entry.view.labels)
        )

    def _index_pods(
        self, namespace: str
    ) -> dict[tuple[str, str] | None, list[Entry[IndexedObjectFields]]]:
        by_label = defaultdict(list)
        for entry in self._entries_in(PODS, namespace) if self.can_check(PODS, namespace) else ():
            for label in (None, *entry.view.labels.items()):
                by_label[label].append(entry)
        return by_label

    def pods_with_labels(self, labels: Mapping[str, str]) -> Iterator[Pod]:
        """Return the pods of all namespaces that have some labels."""
        entries = self._cache_of(PODS).entries() if self.can_check(PODS, "") else ()
        matching = [entry for entry in entries if labels.items() <= entry.view.labels.items()]
        return (decode_cache_entry(PODS, e) for e in sorted(matching, key=attrgetter("row.key")))

    def namespaces_with(self, *some_kinds: ResourceKind) -> list[str]:
        """Return the namespaces with objects of these kinds, also those that are not readable."""
        entries = (entry for kind in some_kinds for entry in self._cache_of(kind).entries())
        return sorted({entry.view.metadata.namespace for entry in entries})

    def first_pod_matching(self, namespace: str, selector: Mapping[str, Any]) -> Pod | None:
        """Return an active pod that matches a `LabelSelector`, to stand for its replicas."""
        return next(filter(is_active, self.pods_matching(namespace, selector)), None)

    def may_have_pods(self, namespace: str, selector: Mapping[str, Any]) -> bool:
        """Return False if the user can tell that no pod or pod template matches a selector."""
        if next(self.pods_matching(namespace, selector), None) is not None:
            return True
        if not all(self.can_check(kind, namespace) for kind in (PODS, *_TEMPLATE_KINDS)):
            return True
        templates = self.memoize(UserScopedLister._labels_of_templates, namespace)
        return any(map(read_selector(selector).matches, templates))

    def _labels_of_templates(self, namespace: str) -> list[Mapping[str, str]]:
        entries = (entry for kind in _TEMPLATE_KINDS for entry in self._entries_in(kind, namespace))
        return [pod_template_labels(entry.row.value) for entry in entries]

    def list_pods_on_node(self, node: str) -> Iterator[Pod]:
        """Return the pods of a node, in the namespaces where the user may list them."""
        for entry in sorted(self._cache_of(PODS).select("node", node), key=attrgetter("row.key")):
            if self.may_read(PODS, entry.view.metadata.namespace, ""):
                yield decode_cache_entry(PODS, entry)
        self.can_check(PODS, "")

    def seconds_since(self, timestamp: str | None) -> float:
        """Return the seconds since an RFC 3339 timestamp, or 0 if the timestamp is unset."""
        return (self.now - datetime.fromisoformat(timestamp)).total_seconds() if timestamp else 0

    def is_within_startup_grace_period(self, timestamp: str | None, extra_s: float = 0) -> bool:
        """Return whether a timestamp is within the grace period in which objects may be unready."""
        is_within = self.allows_startup and self.seconds_since(timestamp) < STARTUP_S + extra_s
        self.has_allowed_startup |= is_within
        return is_within

    def is_recently_created(self, obj: AnyObject) -> bool:
        """Return whether an object was created so recently that it may still be starting."""
        return self.is_within_startup_grace_period(metadata_of(obj).get("creationTimestamp"))

    def get[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], namespace: str, name: str
    ) -> AnyObjectT | None:
        """Return an object, or None if it does not exist or is corrupt."""
        self._require_read_permission(kind, namespace, name)
        entry = self._cache_of(kind).get(kind.key(namespace, name))
        return None if entry is None else decode_cache_entry(kind, entry)

    def diagnose_unreadable_object(self, subject: DiagnosedObjectRef) -> Finding | None:
        """Return a finding if an object is stored, but cannot be decoded."""
        kind, namespace, name = subject
        self._require_read_permission(kind, namespace, name)
        if kind.key(namespace, name) not in self._cache_of(kind).unreadable:
            return None
        return Finding(subject, "Unreadable", "is unreadable in the store", REMEDY)

    def diagnose_missing_object(self, subject: DiagnosedObjectRef, hint: str = "") -> Finding:
        """Return a finding on why an object is not in the cache: it is corrupt or nonexistent."""
        return self.diagnose_unreadable_object(subject) or missing_object_finding(subject, hint)

    def has_local_volumes_in_use(self, node: str, *, is_replicated: bool) -> bool:
        """Return whether a node has such a bound local volume; False if the user may not know."""
        if not self.may_read(PERSISTENT_VOLUMES, "", ""):
            return False
        entries = self._cache_of(PERSISTENT_VOLUMES).entries()
        label = f'"{NODE_LABEL}":"{node}"'.encode()
        rows = (entry.row.value for entry in entries if label in entry.row.value)
        mark = f'"{COPY_NODE}":'.encode()
        return any(b'"phase":"Bound"' in row and (mark in row) == is_replicated for row in rows)

    def list_owned_objects[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], owner: AnyObject
    ) -> Iterator[AnyObjectT]:
        """Return the objects of a kind that `owner` owns."""
        return (decode_cache_entry(kind, entry) for entry in self._owned_cache_entries(kind, owner))

    def unready_pods_of_owner(self, owner: AnyObject) -> Iterator[Pod]:
        """Return an owner's active pods that are not ready."""
        return _active_pods_with_readiness(self._owned_cache_entries(PODS, owner), is_ready=False)

    def pods_of_owner_mentioning(self, owner: AnyObject, text: bytes) -> Iterator[Pod]:
        """Return an owner's pods with a text in their JSON. The others are not decoded."""
        entries = self._owned_cache_entries(PODS, owner)
        return (decode_cache_entry(PODS, entry) for entry in entries if text in entry.row.value)

    def has_pod_mentioning(self, neighbour: AnyObject, text: bytes) -> bool:
        """Return whether the JSON of any pod in the namespace of an object has a text."""
        return self.memoize(UserScopedLister._has_pod_mentioning, namespace_of(neighbour), text)

    def _has_pod_mentioning(self, namespace: str, text: bytes) -> bool:
        entries = self._cache_of(PODS).select("namespace", namespace)
        return any(text in entry.row.value for entry in entries)

    def list_active_pods_matching(
        self, namespace: str, selector: Mapping[str, str], *, is_ready: bool
    ) -> Iterator[Pod]:
        """Return the active pods that match a label selector and whose readiness is `is_ready`."""
        return _active_pods_with_readiness(
            self._cache_entries_by_selector(PODS, namespace, selector), is_ready=is_ready
        )

    def workloads_matching_pod_selector[AnyObjectT: AnyObject](
        self, kind: ResourceKind[AnyObjectT], namespace: str, selector: Mapping[str, str]
    ) -> Iterator[AnyObjectT]:
        """Return the workloads whose pod template matches a selector."""
        return (
            decode_cache_entry(kind, entry)
            for entry in self._cache_entries_by_selector(kind, namespace, selector)
        )

    def warning_events(self, obj: AnyObject, *reasons: str) -> list[WarningEvent]:
        """Return an object's Warning Events with these reasons, latest first; [] if forbidden."""
        namespace = namespace_of(obj)
        if not self.may_read(EVENTS, namespace, ""):
            return []
        events = self.indexes.warning_events(namespace, uid_of(obj))
        return [event for event in events if event.reason in reasons]

    def last_warning_event_message(self, obj: AnyObject, *reasons: str) -> str:
        """Return the message of an object's latest Warning Event with these reasons, or ""."""
        return next((event.message for event in self.warning_events(obj, *reasons)), "")

    def _owned_cache_entries(
        self, kind: ResourceKind, owner: AnyObject
    ) -> Iterator[Entry[IndexedObjectFields]]:
        """Return the cache entries of an owner's objects, sorted so that diagnoses are stable."""
        namespace = namespace_of(owner)
        self._require_read_permission(kind, namespace)
        owned = self._cache_of(kind).select("owner", uid_of(owner))
        entries = sorted(owned, key=attrgetter("row.key"))
        return (entry for entry in entries if namespace in ("", entry.view.metadata.namespace))

    def _cache_entries_by_selector(
        self, kind: ResourceKind, namespace: str, selector: Mapping[str, str]
    ) -> Iterator[Entry[IndexedObjectFields]]:
        self._require_read_permission(kind, namespace)
        keys = sorted(self.indexes.storage_keys_matching_labels(kind, namespace, selector))
        return filter(None, map(self._cache_of(kind).get, keys))

    def _require_read_permission(self, kind: ResourceKind, namespace: str, name: str = "") -> None:
        if not self.may_read(kind, namespace, name):
            scope = f" in the namespace {namespace}" if namespace else ""
            verb = "get" if name else "list"
            raise ReadForbidden(f"you may not {verb} {kind.group_resource}{scope}")


def decode_cache_entry[AnyObjectT: AnyObject](
    kind: ResourceKind[AnyObjectT], entry: Entry[IndexedObjectFields]
) -> AnyObjectT:
    """Decode a cached object."""
    return decode_stored_object(kind, entry.row.value, entry.row.mod_revision)


def _active_pods_with_readiness(
    entries: Iterable[Entry[IndexedObjectFields]], *, is_ready: bool
) -> Iterator[Pod]:
    for entry in entries:
        status = _POD_STATE.decode(entry.row.value).status
        if status.phase not in TERMINAL_PHASES and is_ready == (
            _READY in (status.conditions or ())
        ):
            pod = decode_cache_entry(PODS, entry)
            if is_active(pod) and not has_no_containers(pod):
                yield pod
