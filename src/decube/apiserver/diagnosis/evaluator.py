"""Diagnoses one object or all objects from the watch caches, on request."""

from __future__ import annotations

import asyncio
from functools import cache, partial
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.apiserver.diagnosis.findings import (
    DiagnosedObjectRef,
    Diagnosis,
    Finding,
    ReadForbidden,
)
from decube.apiserver.diagnosis.mistakes.checks import (
    CHECKED_KINDS,
    CHECKS,
    find_mistakes,
    with_likely_cause,
)
from decube.apiserver.diagnosis.restarts import diagnose_crash_loop
from decube.apiserver.diagnosis.rules import (
    RULES,
    describe_inactivity,
    diagnose,
    diagnose_upgrade_marks,
    has_rule,
)
from decube.apiserver.diagnosis.services import (
    INGRESSES,
    SELECTABLE_WORKLOADS,
    WEBHOOK_CONFIGURATIONS,
)
from decube.apiserver.diagnosis.unsaved_files import diagnose_unsaved_files
from decube.apiserver.diagnosis.view import UserScopedLister, decode_cache_entry
from decube.kube import kinds
from decube.kube.errors import StatusError, not_found
from decube.kube.namespaces import is_scratch_namespace
from decube.model.reserved_addresses import ReservedAddressSet
from decube.registry.upgrade_marks import MARK_PREFIX

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator

    from decube.apiserver.diagnosis.denied_request import DeniedRequest
    from decube.apiserver.diagnosis.view import MayRead
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.model.problems import Problem
    from decube.objects.cache import Cache
    from decube.objects.cache_storage import Entry
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.storage.selection import IndexedObjectFields, PartialOwnerReference

_TIME_SLICE_S: Final = 0.005
"""By time, since one object can take a thousand times as long as another."""
_REFERENCED_KINDS: Final = (
    kinds.EVENTS,
    kinds.SECRETS,
    kinds.CONFIG_MAPS,
    kinds.STORAGE_CLASSES,
    kinds.PERSISTENT_VOLUMES,
    kinds.RESOURCE_CLAIMS,
    kinds.RESOURCE_CLAIM_TEMPLATES,
    kinds.RESOURCE_SLICES,
    kinds.DEVICE_CLASSES,
)
_KINDS_WITH_SELECTORS: Final = (
    kinds.SERVICES,
    INGRESSES,
    kinds.API_SERVICES,
    *WEBHOOK_CONFIGURATIONS,
)
"""Their rules follow the selector of a Service."""
_KINDS_WITH_ONLY_MARKS: Final[tuple[ResourceKind, ...]] = (
    kinds.CLUSTER_ROLES,
    kinds.CLUSTER_ROLE_BINDINGS,
    kinds.ROLE_BINDINGS,
    kinds.FLOW_SCHEMAS,
    kinds.REPLICATION_CONTROLLERS,
)
"""They have no rule, but an upgrade can mark them."""
_HINTS_MAX: Final = 10
_MARK_PREFIX: Final = MARK_PREFIX.encode()
_WORKLOADS: Final[dict[str, ResourceKind]] = {
    kind.kind: kind
    for kind in (*SELECTABLE_WORKLOADS, kinds.REPLICA_SETS, kinds.JOBS, kinds.CRON_JOBS)
}
_log = structlog.get_logger("decube.diagnosis")


class ObjectDiagnoser:
    """Diagnoses Kubernetes objects, using only objects that the requesting user may read."""

    def __init__(  # noqa: PLR0913 - a plan differs in what it knows
        self,
        watch_caches: WatchCacheManager,
        clock: Clock,
        reserved: Callable[[], ReservedAddressSet] = ReservedAddressSet,
        *,
        denied_requests: Callable[[str], Iterable[DeniedRequest]] = lambda _: (),
        knows_keys_of: Callable[[Object], bool] = lambda _: True,
        unread: Collection[str] = (),
    ) -> None:
        self._unread = unread
        self._denied_requests, self._knows_keys_of = denied_requests, knows_keys_of
        self._reserved = reserved
        self._watch_caches = watch_caches
        self._clock = clock
        self._listing = asyncio.Lock()
        """Concurrent lists would add up their time slices and the memory of their indexes."""

    async def diagnose(
        self, kind: ResourceKind, namespace: str, name: str, may_read: MayRead
    ) -> Diagnosis:
        """Return an object's problems, from symptom to root cause. Raises `StatusError`."""
        kind = self._kind_in_preferred_version(kind)
        await self._wait_for_cache_sync([kind, *CHECKED_KINDS])
        view = await self._new_user_scoped_lister([kind], may_read, namespace)
        try:
            if (obj := view.get(kind, namespace, name)) is not None:
                return _diagnose_thoroughly(view, kind, obj)
            if finding := view.diagnose_unreadable_object(
                DiagnosedObjectRef(kind, namespace, name)
            ):
                return Diagnosis.from_finding(finding)
            raise not_found(kind, name)
        except ReadForbidden as error:
            return Diagnosis(stopped=str(error))

    async def list_problems(
        self, may_read: MayRead, kind: ResourceKind | None = None
    ) -> list[Problem]:
        """Return the problems of all objects of a kind, or of all kinds. Raises `StatusError`.

        Without `kind`, omits objects owned by a workload that the user may list: the workload's
        diagnosis covers them.
        """
        listed = [self._kind_in_preferred_version(kind)] if kind else self._diagnosable_kinds()
        await self._wait_for_cache_sync(listed)
        async with self._listing:
            view = await self._new_user_scoped_lister(listed, may_read)
            is_listed = cache(partial(self._is_owner_visible_to_user, view.may_read))
            problems: list[Problem] = []
            slice_start_s = self._clock.monotonic_s()
            for listed_kind in listed:
                for entry in list(self._watch_caches.for_kind(listed_kind).cache.entries()):
                    is_covered = kind is None and _is_covered_by_owner_diagnosis(entry, is_listed)
                    if not is_covered:
                        problems += _diagnose_cache_entry(view, listed_kind, entry)
                    if self._clock.monotonic_s() - slice_start_s > _TIME_SLICE_S:
                        await asyncio.sleep(0)
                        slice_start_s = self._clock.monotonic_s()
            return problems

    async def new_view(self, may_read: MayRead) -> UserScopedLister:
        """Return a lister for checks and surveys of all objects."""
        await self._wait_for_cache_sync(CHECKED_KINDS)
        return await self._new_user_scoped_lister((), may_read)

    async def list_mistakes(self, may_read: MayRead) -> list[Finding]:
        """Return the mistakes and suspicions of all objects but nodes, without yielding."""
        view = await self.new_view(may_read)
        is_listed = cache(partial(self._is_owner_visible_to_user, view.may_read))
        found: list[Finding] = []
        for kind in (kind for kind in CHECKS if kind is not kinds.NODES):
            for entry in list(self._watch_caches.for_kind(kind).cache.entries()):
                is_readable = view.may_read(kind, entry.view.metadata.namespace, "")
                if is_readable and not _is_covered_by_owner_diagnosis(entry, is_listed):
                    found += find_mistakes(view, kind, decode_cache_entry(kind, entry))
        return found

    def _kind_in_preferred_version(self, kind: ResourceKind) -> ResourceKind:
        """Return a kind in its preferred API version, which the diagnosis rules expect."""
        return self._watch_caches.catalogue.resolve_group_kind(kind.group, kind.kind) or kind

    def _diagnosable_kinds(self) -> list[ResourceKind]:
        custom = self._watch_caches.catalogue.custom_kinds()
        preferred = (kind for kind in custom if self._kind_in_preferred_version(kind) is kind)
        return [*RULES, kinds.NAMESPACES, *_KINDS_WITH_ONLY_MARKS, *preferred]

    def _is_owner_visible_to_user(
        self, may_read: MayRead, namespace: str, owner: PartialOwnerReference
    ) -> bool:
        """Return whether an owner is an existing built-in workload that the user may list.

        Compares the uid too, because CRDs can reuse the name of a kind, such as `StatefulSet`.
        """
        kind = _WORKLOADS.get(owner.kind)
        if kind is None or not may_read(kind, namespace, ""):
            return False
        entry = self._watch_caches.for_kind(kind).cache.get(kind.key(namespace, owner.name))
        return entry is not None and owner.uid.encode() in entry.row.value

    async def _new_user_scoped_lister(
        self, needed: Collection[ResourceKind], may_read: MayRead, namespace: str = ""
    ) -> UserScopedLister:
        """Return a lister limited to the user's permissions, with the indexes for these kinds."""

        def entries_of(kind: ResourceKind) -> Iterator[Entry[IndexedObjectFields]]:
            cached = cache_of(kind)
            return cached.select("namespace", namespace) if namespace else cached.entries()

        def cache_of(kind: ResourceKind) -> Cache[IndexedObjectFields]:
            return self._watch_caches.for_kind(kind).cache

        view = UserScopedLister(cache_of, cache(may_read), self._clock.now(), self._reserved)
        view.denied_requests, view.knows_keys_of = self._denied_requests, self._knows_keys_of
        view.unread = self._unread
        if any(kind is not kinds.NODES for kind in needed):
            await view.indexes.index_warning_events(entries_of(kinds.EVENTS))
        if any(kind in _KINDS_WITH_SELECTORS for kind in needed):
            for kind in (kinds.PODS, *SELECTABLE_WORKLOADS):
                await view.indexes.index_by_pod_labels(kind, entries_of(kind))
        return view

    async def _wait_for_cache_sync(self, needed: Collection[ResourceKind]) -> None:
        """Wait for the watch caches to sync, so that no existing object is reported missing."""
        caches = self._watch_caches
        for kind in (*needed, *RULES, *_REFERENCED_KINDS):
            await caches.wait_until_synced(kind)
            if not caches.for_kind(kind).has_synced:
                message = f"the cache of {kind.group_resource} is still loading: try again"
                raise StatusError("ServiceUnavailable", message)


def _diagnose_thoroughly(view: UserScopedLister, kind: ResourceKind, obj: Object) -> Diagnosis:
    """Return an object's problem, or else its first mistake. Other findings become hints."""
    finding, others = diagnose(view, kind, obj), find_mistakes(view, kind, obj)
    if unsaved := diagnose_unsaved_files(view, kind, obj):
        others.insert(0, unsaved)
    if finding is None and others and not others[0].is_suspicion:
        finding = others.pop(0)
    if finding := finding or next(diagnose_upgrade_marks(kind, obj), None):
        finding = with_likely_cause(view, finding)
        diagnosis = Diagnosis.from_finding(finding)
    else:
        diagnosis = _describe_without_problem(view, kind, obj)
    hints = {
        (other.root.subject, other.root.reason, other.root.next_step): other for other in others
    }
    for link in finding.cause_chain() if finding else ():
        hints = {
            key: other for key, other in hints.items() if key[:2] != (link.subject, link.reason)
        }
    return replace(
        diagnosis,
        hints=[other.summarize_with_root_cause() for other in hints.values()][:_HINTS_MAX],
        checked=finding is not None or kind in CHECKS or has_rule(view, kind, obj),
        not_checked=list(view.not_checked)[:_HINTS_MAX],
    )


def _describe_without_problem(view: UserScopedLister, kind: ResourceKind, obj: Object) -> Diagnosis:
    """Report why an object does nothing, or what it waits for while it starts."""
    if (note := describe_inactivity(kind, obj)) or not view.has_allowed_startup:
        return Diagnosis(note=note)
    view.allows_startup = False  # Not at first: a starting pod would hide a failing one.
    try:
        return Diagnosis(pending=Diagnosis.from_finding(diagnose(view, kind, obj)).causes)
    except ReadForbidden:
        return Diagnosis()


def _is_covered_by_owner_diagnosis(
    entry: Entry[IndexedObjectFields], is_listed: Callable[[str, PartialOwnerReference], bool]
) -> bool:
    """Return whether to skip an object because its owner's diagnosis covers it.

    A terminating object is never skipped.
    """
    owner = entry.view.controller_reference
    if owner is None or not is_listed(entry.view.metadata.namespace, owner):
        return False
    return not _json_mentions_deletion_timestamp(entry)


def _json_mentions_deletion_timestamp(entry: Entry[IndexedObjectFields]) -> bool:
    return b'"deletionTimestamp"' in entry.row.value


def _diagnose_cache_entry(
    view: UserScopedLister, kind: ResourceKind, entry: Entry[IndexedObjectFields]
) -> list[Problem]:
    can_fail = kind in RULES or kind.custom is not None or _json_mentions_deletion_timestamp(entry)
    is_relevant = can_fail or _MARK_PREFIX in entry.row.value
    namespace = entry.view.metadata.namespace
    # The verification of a backup reports the failures of its scratch copy itself.
    if not is_relevant or is_scratch_namespace(namespace) or not view.may_read(kind, namespace, ""):
        return []
    findings: list[Finding | None] = []
    try:
        obj = decode_cache_entry(kind, entry)
        findings += diagnose_upgrade_marks(kind, obj)
        findings.append(diagnose_unsaved_files(view, kind, obj))
        findings.append(diagnose(view, kind, obj) or diagnose_crash_loop(view, kind, obj))
    except ReadForbidden:
        pass
    except KeyError, TypeError, ValueError:  # One malformed object must not hide all problems.
        _log.exception("an object cannot be diagnosed", key=entry.row.key)
    return [finding.summarize_with_root_cause() for finding in findings if finding]
