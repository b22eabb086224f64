"""The plan of a migration: what happens to each object, given both clusters."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.discovery import resources_of_crd
from decube.kit.errors import Invalid
from decube.object_transfer.addresses import load_balancer_ports
from decube.object_transfer.changes import Action, Copy, decide, is_held_after_update
from decube.object_transfer.compatibility import (
    DEVICE_CLASS,
    Surroundings,
    find_warnings,
    why_not_served,
)
from decube.object_transfer.holds import hold_group, release_patch
from decube.object_transfer.items import CLAIM, CRD, DATA, SOURCE_HASH, Inventory, Item, Key, Note

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from decube.client.kubernetes.resource import Resource
    from decube.object_transfer.copies import Copies, Options
    from decube.object_transfer.volumes import DataMove

SAME_CLUSTER: Final = "the source and the target are the same cluster"
SAME_CLUSTER_HINT: Final = (
    "select DeCube with --address or --kubeconfig; is KUBECONFIG set to the source?"
)


@dataclass
class Target:
    """What is known about the target. `rejections` and `warnings` come from requests to it."""

    served: set[Resource]
    items: dict[Key, Item] = field(default_factory=dict)
    unread_types: set[str] = field(default_factory=set)
    rejections: dict[Key, str] = field(default_factory=dict)
    warnings: list[Note] = field(default_factory=list)
    read_only: set[Key] = field(default_factory=set)
    """The namespaces in which the user may work, but which the user may not change."""


@dataclass(frozen=True)
class Plan:
    """All that a user is told before the first write. `blocked` objects cannot be copied."""

    copies: Copies
    actions: dict[Key, Action]
    blocked: dict[Key, str]
    conflicts: list[Note]
    warnings: list[Note]
    held: list[Copy]
    moves: list[DataMove]
    unread: list[Note]
    gaps: list[Note]
    """Those of `unread` that may have objects that the user asked for."""

    @property
    def writes(self) -> list[Key]:
        """The objects that a run changes, in their order."""
        idle = (Action.NONE, Action.CONFLICT)
        return [key for key, action in self.actions.items() if action not in idle]

    @property
    def is_complete(self) -> bool:
        """Whether a run can bring everything over."""
        return not (self.gaps or self.blocked or self.conflicts)


def make_plan(source: Inventory, copies: Copies, target: Target, options: Options) -> Plan:
    """Compare the copies with the target. Raises `Invalid` if that is the source."""
    uids = {item.uid for item in source.items}
    if any(item.uid in uids for item in target.items.values()):
        raise Invalid(SAME_CLUSTER, hint=SAME_CLUSTER_HINT)
    served = set(target.served)
    actions: dict[Key, Action] = {}
    blocked: dict[Key, str] = {}
    conflicts, held = [], []
    warnings = [*copies.warnings, *target.warnings, *_abandoned_jobs(copies, target)]
    warnings += _taken_ports(copies, target)
    for copy in copies.all:
        current = target.items.get(copy.key)
        if reason := _why_blocked(copy, target, served, blocked):
            blocked[copy.key] = reason
            continue
        action = decide(copy, current, overwrite=options.overwrite)
        if copy.key in target.read_only and action is not Action.NONE:
            action = Action.NONE
            warnings.append(
                Note(str(copy.key), "this user may not change its labels in the target")
            )
        actions[copy.key] = action
        if current is not None and action is Action.CONFLICT:
            conflicts.append(Note(str(copy.key), why_in_conflict(current)))
        elif copy.key.type == CRD:
            served |= {kind.resource for kind in resources_of_crd(copy.manifest.obj)}
        if _will_be_held(copy, current, action):
            held.append(copy)
    nodes = [item for item in target.items.values() if item.type == "Node"]
    arriving = (copy.manifest for copy in copies.all if copy.key in actions)
    classes = [item for item in (*target.items.values(), *arriving) if item.type == DEVICE_CLASS]
    surroundings = Surroundings({*target.items, *actions}, nodes, target.unread_types, classes)
    for copy in copies.all:
        if copy.key in actions:
            warnings += find_warnings(copy, surroundings)
    moves = list(_remaining_moves(copies, target, actions, {copy.key for copy in held}))
    unread, gaps = source.unread, source.gaps(served)
    return Plan(copies, actions, blocked, conflicts, warnings, held, moves, unread, gaps)


def why_in_conflict(current: Item) -> str:
    """Return why the target's object is not overwritten."""
    if SOURCE_HASH in current.annotations:
        return "changed in both clusters since it was copied"
    return "the target has a different one of its own"


def missing_prerequisite(copy: Copy, missing: Collection[Key]) -> str:
    """Return the reason if an object's namespace, owner or claim is not copied, or else ""."""
    for key in (Key("Namespace", "", copy.key.namespace), *copy.owners, *copy.claims):
        if key in missing:
            return f"it needs {key}"
    for port, holder in copy.yields.items():
        if holder in missing:
            return f"it would take the port {port} from {holder}"
    return ""


def _will_be_held(copy: Copy, current: Item | None, action: Action) -> bool:
    if current is None:
        return bool(copy.hold)
    if action is Action.UPDATE:
        return is_held_after_update(copy, current)
    return bool(release_patch(current))


def _abandoned_jobs(copies: Copies, target: Target) -> Iterator[Note]:
    """Name the held Jobs and pods that no longer have an original to tell them that it is done."""
    copied = {copy.key for copy in copies.all}
    reason = "its original has finished or is gone: delete it, or `start jobs` runs it again"
    for key, item in sorted(target.items.items()):
        if key not in copied and release_patch(item) and hold_group(item) == "jobs":
            yield Note(str(key), reason)


def _taken_ports(copies: Copies, target: Target) -> Iterator[Note]:
    """Name the new load balancers whose ports older Services of the target have."""
    holders = {
        port: key for key, item in target.items.items() for port in load_balancer_ports(item)
    }
    for copy in copies.all:
        for port in load_balancer_ports(copy.manifest) if copy.key not in target.items else ():
            if port in holders and port not in copy.yields:
                reason = f"without a pool of addresses, the target's {holders[port]} keeps {port}"
                yield Note(str(copy.key), reason)


def _why_blocked(
    copy: Copy, target: Target, served: Collection[Resource], blocked: Collection[Key]
) -> str:
    current = target.items.get(copy.key)
    if copy.manifest.kind.resource not in served:
        return why_not_served(copy.manifest)
    if current is not None and current.get("metadata", "deletionTimestamp"):
        return "it is being deleted in the target"
    return target.rejections.get(copy.key) or missing_prerequisite(copy, blocked)


def _remaining_moves(
    copies: Copies, target: Target, actions: Mapping[Key, Action], held: Collection[Key]
) -> Iterator[DataMove]:
    for move in copies.moves:
        current = target.items.get(move.key)
        is_pending = current is None or current.annotations.get(DATA) != "copied"
        if move.key in actions and (is_pending if move.key.type == CLAIM else move.key in held):
            yield move
