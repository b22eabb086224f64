"""Decides what the target is to have: the copies in their order, with owners and holds."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import groupby
from typing import TYPE_CHECKING, Final

from decube.object_transfer.addresses import find_port_holders
from decube.object_transfer.changes import Copy, portable_status
from decube.object_transfer.cleaning import clean
from decube.object_transfer.exclusions import Exclusion, find_exclusions
from decube.object_transfer.holds import FOR_OPERATORS, hold_group, is_idle, released
from decube.object_transfer.items import (
    CLAIM,
    STORAGE_CLASS,
    VOLUME,
    Inventory,
    Item,
    Key,
    Note,
    is_finished_job,
    merged,
)
from decube.object_transfer.order import break_cycles, positions
from decube.object_transfer.selection import managed_groups, role_of, select_namespaces
from decube.object_transfer.volumes import (
    DataMove,
    claims_of,
    data_move_of,
    host_path_moves,
    is_provisioned,
    with_local_provisioner,
    with_mapped_classes,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

_RUNS_TWICE: Final = "they would run in both clusters"


@dataclass(frozen=True)
class Options:
    """The user's choices. `storage_classes` has the target's class for one of the source."""

    namespaces: Sequence[str] = ()
    storage_classes: Mapping[str, str] = field(default_factory=dict)
    hold_all: bool = True
    overwrite: bool = False


@dataclass(frozen=True)
class Copies:
    """The copies in waves: those of one wave need only earlier waves."""

    waves: list[list[Copy]]
    excluded: dict[Key, Exclusion]
    moves: list[DataMove]
    warnings: list[Note]

    @property
    def all(self) -> list[Copy]:
        """The copies in their order."""
        return [copy for wave in self.waves for copy in wave]


def portable_items(
    source: Inventory, namespaces: Sequence[str], *, replace_components: bool
) -> tuple[list[Item], dict[Key, Exclusion]]:
    """Return the objects that can move to another cluster, and why the others stay."""
    exclusions = find_exclusions(source.items, replace_components=replace_components)
    selected = select_namespaces(source.items, namespaces)
    for item in selected:
        if item.type == VOLUME and is_provisioned(item):
            exclusions[item.key] = Exclusion(is_replaced=False, reason="claims get new volumes")
    excluded = {item.key: exclusions[item.key] for item in selected if item.key in exclusions}
    return [item for item in selected if item.key not in excluded], excluded


def manifest_of(item: Item, portable: Collection[Key]) -> Item:
    """Return the manifest of an object. A claim keeps a volume that moves with it."""
    manifest = clean(released(item))
    volume = item.get("spec", "volumeName") if item.type == CLAIM else ""
    if Key(VOLUME, "", volume) in portable:
        return manifest.with_object(merged(manifest.obj, {"spec": {"volumeName": volume}}))
    if item.type == VOLUME:
        retain = {"spec": {"persistentVolumeReclaimPolicy": "Retain"}}
        return manifest.with_object(merged(manifest.obj, retain))
    return manifest


def plan_copies(source: Inventory, options: Options, default_classes: Collection[str]) -> Copies:
    """Return the copies of a cluster's objects, for a target with these default StorageClasses."""
    items, excluded = portable_items(source, options.namespaces, replace_components=True)
    for name, new_name in options.storage_classes.items():
        reason = f"--storage-class: claims use {new_name}"
        excluded[Key(STORAGE_CLASS, "", name)] = Exclusion(is_replaced=True, reason=reason)
    by_key = {item.key: item for item in items if item.key not in excluded}
    items = list(by_key.values())
    owners, warnings = _find_owners(items)
    volumes = {item.name: item for item in source.items if item.type == VOLUME}
    moves = [
        move
        for item in items
        if item.type == CLAIM
        and (move := data_move_of(item, volumes.get(item.get("spec", "volumeName"))))
    ]
    awaiting_data = {move.key for move in moves}
    moves += [move for item in items for move in host_path_moves(item)]
    claims: dict[str, list[str]] = {}
    for item in items:
        if item.type == CLAIM and item.get("spec", "volumeName"):
            claims.setdefault(item.namespace, []).append(item.name)
    holds = _find_holds(by_key, owners, claims, hold_all=options.hold_all)

    port_holders = find_port_holders(items)

    def copy_of(item: Item) -> Copy:
        manifest = with_mapped_classes(manifest_of(item, by_key), options.storage_classes)
        if item.type == STORAGE_CLASS:
            may_be_default = set(default_classes) <= {item.name}
            manifest = with_local_provisioner(manifest, may_be_default=may_be_default)
        references = {owner["uid"]: owner for owner in item.owners}
        kept = {key: references[by_key[key].uid] for key in owners[item.key]}
        hold, status = holds.get(item.key, ""), portable_status(item)
        used = claims_of(item, claims.get(item.namespace, ())) if item.pod_spec else []
        needed = tuple(Key(CLAIM, item.namespace, name) for name in used)
        awaits_data, yields = item.key in awaiting_data, port_holders.get(item.key, {})
        return Copy(item, manifest, kept, status, hold, awaits_data, needed, yields)

    earlier = {key: [*owners[key], *port_holders.get(key, {}).values()] for key in owners}
    break_cycles(earlier)
    position = positions(items, earlier)
    items.sort(key=lambda item: (position[item.key], item.key))
    waves = groupby(items, key=lambda item: position[item.key])
    return Copies([list(map(copy_of, wave)) for _, wave in waves], excluded, moves, warnings)


def _find_owners(items: Sequence[Item]) -> tuple[dict[Key, list[Key]], list[Note]]:
    """Return the owners that are copied too. A reference to any other would delete the copy."""
    keys = {item.uid: item.key for item in items}
    owners: dict[Key, list[Key]] = {}
    warnings = []
    for item in items:
        # A StatefulSet adopts its claims. They must exist first, or it creates empty ones.
        references = [
            owner
            for owner in item.owners
            if item.type != CLAIM or owner["apiVersion"] + owner["kind"] != "apps/v1StatefulSet"
        ]
        owners[item.key] = [keys[owner["uid"]] for owner in references if owner["uid"] in keys]
        warnings += [
            Note(str(item.key), f"its owner, a {owner['kind']}, is not copied: it arrives without")
            for owner in references
            if owner["uid"] not in keys
        ]
    reason = "it owns its own owner: it arrives without that reference"
    return owners, warnings + [Note(str(key), reason) for key in break_cycles(owners)]


def _find_holds(
    items: Mapping[Key, Item],
    owners: Mapping[Key, list[Key]],
    claims: Mapping[str, list[str]],
    *,
    hold_all: bool,
) -> dict[Key, str]:
    """Return the workloads that must not start yet, each with the reason. `claims` are bound."""
    waiting = [Key(CLAIM, namespace, name) for namespace in claims for name in claims[namespace]]
    workloads = [
        item
        for item in items.values()
        if item.pod_spec and not is_idle(item) and not is_finished_job(item)
    ]
    holds = {}
    for item in workloads:
        if hold_group(item) != "workloads":
            holds[item.key] = _RUNS_TWICE
            waiting.append(item.key)
        elif claims_of(item, claims.get(item.namespace, ())) or host_path_moves(item):
            holds[item.key] = "their volumes must move, or the source must stop using them"
            waiting.append(item.key)
    operators = _operator_accounts(items, owners, waiting)
    for item in workloads:
        if (item.namespace, item.pod_spec.get("serviceAccountName", "default")) in operators:
            holds.setdefault(item.key, FOR_OPERATORS)
        elif hold_all:
            holds.setdefault(item.key, _RUNS_TWICE)
    return holds


def _operator_accounts(
    items: Mapping[Key, Item], owners: Mapping[Key, list[Key]], dependents: Sequence[Key]
) -> set[tuple[str, str]]:
    """Return the ServiceAccounts that may change the custom resources that own some objects."""
    groups = {
        items[owner].kind.group
        for key in dependents
        for owner in owners[key]
        if items[owner].is_custom
    }
    return {
        (subject.get("namespace") or binding.namespace, subject["name"])
        for binding in items.values()
        if (role := role_of(binding)) and role in items and groups & managed_groups(items[role])
        for subject in binding.get("subjects") or ()
        if subject["kind"] == "ServiceAccount"
    }
