"""Decides for each object of a backup what a restore writes, and what it holds back. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.backups import annotations as names
from decube.backups.server.restoring.access import (
    LIMITS,
    NETWORK_POLICY,
    Verdict,
    is_default_account,
    is_guard,
    judge_by_last_guards,
    judge_guard,
    judge_namespace,
)
from decube.backups.server.restoring.copies import (
    find_operated_types,
    judge_copy,
    serves_original,
    shared_volumes,
)
from decube.kit.errors import Invalid, NotFound
from decube.object_transfer.cleaning import clean, is_blank
from decube.object_transfer.holds import held, would_run
from decube.object_transfer.items import CLAIM, JOB, Item, merged
from decube.object_transfer.order import stage_of
from decube.object_transfer.volumes import class_names_of, with_mapped_classes

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.backups.server.restoring.target import Target
    from decube.backups.types import Restore, Return

_NEVER_REPLACED: Final = ("Pod", JOB, CLAIM)
"""Their specs cannot change."""
_NOTES_MAX: Final = 50


class Write(NamedTuple):
    """An object to create. If it `is_optional`, a user who may not write it only gets a note."""

    item: Item
    replaces: bool = False
    is_optional: bool = False


@dataclass
class RestorePlan:
    """The writes in their order. `held_back` has the reason for each `reference_of` an object.

    `waiting` are the custom resources of a copy, which are created when it is started.
    """

    writes: list[Write] = field(default_factory=list)
    held_back: dict[str, str] = field(default_factory=dict)
    waiting: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    kept: int = 0
    held: int = 0

    def describe(self, restore: Restore) -> list[str]:
        """Return what the user must know, with the commands that get the rest."""
        notes = [f"{name} is held back: {reason}" for name, reason in self.held_back.items()]
        notes += self.notes
        if (rest := len(notes) - _NOTES_MAX) > 0:
            notes[_NOTES_MAX:] = [f"and {rest} more"]
        if self.held_back:
            copy = f" --to-namespace {restore.target}" if restore.is_copy else ""
            notes.append(
                f"to get one as it was saved: `decube backups restore {restore.request.backup} "
                f"-n {restore.namespace}{copy} --overwrite --object KIND/NAME`"
            )
        if self.held or self.waiting:
            notes.append(
                f"{self.held} workloads and {len(self.waiting)} custom resources wait for `decube "
                f"backups start -n {restore.target}`; they have the Secrets of {restore.namespace}"
            )
        return notes


def reference_of(item: Item) -> str:
    """Return an object's name for `--object`: `rolebinding/web`, `widget.example.com/one`."""
    return f"{(item.type if item.is_custom else item.kind.name).lower()}/{item.name}"


def select_objects(items: Sequence[Item], restore: Restore) -> list[Item]:
    """Return the objects that a request asks for, with the Namespace. Raises `DecubeError`."""
    request = restore.request
    if request.volume:
        requested = (CLAIM, request.volume)
        return [
            item
            for item in items
            if item.type == "Namespace" or (item.type, item.name) == requested
        ]
    if not request.objects:
        return list(items)
    found = {reference_of(item): item for item in items}
    for name in request.objects:
        if name not in found:
            raise NotFound(f"the backup has no {name}: name it like deployment/web")
        if found[name].type == CLAIM:
            raise Invalid(f"{name} has files: restore it with --volume")
        if restore.is_copy and serves_original(found[name]):
            raise Invalid(f"{name} belongs to {restore.namespace}: leave out --to-namespace")
    return [
        item for name, item in found.items() if name in request.objects or item.type == "Namespace"
    ]


def plan_restore(
    items: Sequence[Item], target: Target, restore: Restore, returning: Return, saved_at: datetime
) -> RestorePlan:
    """Plan the restore of objects that already have the target's namespace."""
    return _Planner(items, target, restore, returning, saved_at).plan


class _Planner:
    def __init__(
        self,
        items: Sequence[Item],
        target: Target,
        restore: Restore,
        returning: Return,
        saved_at: datetime,
    ) -> None:
        self._target, self._restore, self._request = target, restore, restore.request
        self._returning, self._saved_at = returning, saved_at
        self._holds = restore.is_copy and not restore.request.start
        self._operated = find_operated_types(items) if self._holds else set()
        self._policies = {item.name for item in items if item.type == NETWORK_POLICY}
        self._classes = target.storage_classes | {
            item.name for item in items if item.kind.name == "StorageClass"
        }
        self.plan = RestorePlan()
        self._verdicts = {}
        if target.last:
            items = self._with_last_guards(items)
            self._verdicts = judge_by_last_guards(items, target, restore.target)
        for item in items:
            self._add(item)

    def _with_last_guards(self, items: Sequence[Item]) -> Sequence[Item]:
        """Add the guards that a deleted namespace has got after the backup."""
        if self._request.volume or self._request.objects:
            return items
        self.plan.notes.append("the namespace has the members and limits that it had last")
        saved = {item.key for item in items}
        later = [
            clean(item)
            for item in self._target.last.values()
            if is_guard(item) and item.key not in saved and not item.owners
        ]
        return sorted((*items, *later), key=stage_of)

    def _add(self, saved: Item) -> None:
        plan, name = self.plan, reference_of(saved)
        current = self._target.existing.get(saved.key)
        is_named = name in (self._request.objects or ())
        if self._restore.is_copy and serves_original(saved):
            plan.notes.append(f"{name} is left out: it belongs to the original namespace")
            return
        item, reason = Verdict(saved) if is_named else self._judge(saved, current)
        replaces = self._replaces(saved, current, is_named=is_named)
        if reason and (current is None or replaces):
            plan.held_back[name] = reason
        if item is None or (current is not None and not replaces and not is_named):
            plan.kept += current is not None
            return
        if item.type in self._operated and not is_named:
            plan.waiting.append(name)
            return
        if self._holds and would_run(item):
            item = held(item)
            plan.held += 1
        if self._restore.is_copy and (shared := shared_volumes(item)):
            plan.notes.append(f"{name} uses the files of the original in {', '.join(shared)}")
        if self._holds and item.type == "Namespace" and current is None:
            item = _as_idle_copy(item)
        is_limit = item.type in LIMITS and not self._returning.is_whole
        is_optional = is_limit or (current is not None and (is_guard(item) or not item.namespace))
        plan.writes.append(
            Write(self._fitted(item, current), replaces, is_optional and not is_named)
        )

    def _judge(self, item: Item, current: Item | None) -> Verdict:
        target, request, returning = self._target, self._request, self._returning
        if item.key in self._verdicts:
            return self._verdicts[item.key]
        if item.type == "Namespace" and current is not None:
            if self._restore.is_copy or request.volume or request.objects:
                return Verdict(None)
            return judge_namespace(item, current, target, returning, overwrite=request.overwrite)
        if is_guard(item):
            return judge_guard(item, target, returning, self._restore.target, self._policies)
        if item.type == "ServiceAccount" and current is not None and request.overwrite:
            field = "automountServiceAccountToken"
            if current.get(field) is False and item.get(field) is not False:
                reason = "its pods would get a token again"
                return Verdict(item.with_object({**item.obj, field: False}), reason)
        return judge_copy(item, target.selected_labels) if self._restore.is_copy else Verdict(item)

    def _replaces(self, item: Item, current: Item | None, *, is_named: bool) -> bool:
        if item.type in _NEVER_REPLACED:
            return False
        if is_named:
            return self._request.overwrite
        if item.type == "Namespace":
            return current is not None and (self._request.overwrite or self._returning.is_whole)
        if current is None and is_guard(item):
            return False  # Somebody may create it in the meantime.
        if is_default_account(item) and (current is None or is_blank(current)):
            # A controller creates an empty one, also after this plan.
            created = current and current.get("metadata", "creationTimestamp")
            is_later = not created or datetime.fromisoformat(created) > self._saved_at
            return is_later or self._returning.is_whole or self._request.overwrite
        return self._request.overwrite and bool(item.namespace)

    def _fitted(self, item: Item, current: Item | None) -> Item:
        """Return an object without the classes and the address that it cannot have here."""
        missing = class_names_of(item) - self._classes
        item = with_mapped_classes(item, dict.fromkeys(missing)) if item.namespace else item
        address = item.get("spec", "clusterIP") if item.type == "Service" else None
        available = current.get("spec", "clusterIP") if current else address
        if address in (None, "None") or (address == available and not self._restore.is_copy):
            return item
        self.plan.notes.append(describe_lost_address(item))
        return without_cluster_ip(item)


def describe_lost_address(service: Item) -> str:
    """Return the note for a Service that cannot have its fixed cluster IP, or its IP families."""
    if (address := service.get("spec", "clusterIP")) in (None, "None"):
        return f"{reference_of(service)} has the cluster's IP families, and not those that it had"
    return f"{reference_of(service)} has another cluster IP than its fixed {address}"


def without_cluster_ip(service: Item) -> Item:
    """Return a Service whose cluster IP the server chooses."""
    return service.with_object(merged(service.obj, {"spec": {"clusterIP": None}}))


def _as_idle_copy(namespace: Item) -> Item:
    """Keep the cluster's schedule from saving the same files again, until the copy has run."""
    if namespace.annotations.get(names.EXCLUDE) == "true":
        return namespace
    marks = dict.fromkeys((names.EXCLUDE, names.IDLE_COPY), "true")
    return namespace.with_object(merged(namespace.obj, {"metadata": {"annotations": marks}}))
