"""The order in which objects are created: by stage, and each after its owners.

Workloads without an owner come late, because operators are among them: when one starts, its custom
resources exist with everything that they own. Admission comes last, as its servers do not run yet.
"""

from __future__ import annotations

from enum import IntEnum
from graphlib import CycleError, TopologicalSorter
from typing import TYPE_CHECKING, Final

from decube.object_transfer.items import (
    ADMISSION,
    API_SERVICE,
    CLAIM,
    CRD,
    POD_SPEC_PATHS,
    RBAC,
    VOLUME,
    Item,
    Key,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


class Stage(IntEnum):
    """A group of objects that need only those of earlier groups."""

    CRDS = 1
    NAMESPACES = 2
    CLASSES = 3
    ROLES = 4
    BINDINGS = 5
    CONFIGURATION = 6
    VOLUMES = 7
    SERVICES = 8
    CUSTOM = 9
    OWNED = 10
    """Workloads that have an owner."""
    WORKLOADS = 11
    QUOTAS = 12
    ADMISSION = 13


_STAGES: Final = {
    CRD: Stage.CRDS,
    "Namespace": Stage.NAMESPACES,
    VOLUME: Stage.CLASSES,
    "ServiceAccount": Stage.ROLES,
    f"Role.{RBAC}": Stage.ROLES,
    f"ClusterRole.{RBAC}": Stage.ROLES,
    f"RoleBinding.{RBAC}": Stage.BINDINGS,
    f"ClusterRoleBinding.{RBAC}": Stage.BINDINGS,
    "Secret": Stage.CONFIGURATION,
    "ConfigMap": Stage.CONFIGURATION,
    CLAIM: Stage.VOLUMES,
    "HorizontalPodAutoscaler.autoscaling": Stage.QUOTAS,
    "ResourceQuota": Stage.QUOTAS,
    API_SERVICE: Stage.ADMISSION,
}


def stage_of(item: Item) -> Stage:
    """Return the earliest stage of an object."""
    if item.type in POD_SPEC_PATHS:
        return Stage.OWNED if item.owners else Stage.WORKLOADS
    if item.kind.group == ADMISSION:
        return Stage.ADMISSION
    if item.is_custom:
        return Stage.CUSTOM
    return _STAGES.get(item.type, Stage.SERVICES if item.namespace else Stage.CLASSES)


def break_cycles(owners: dict[Key, list[Key]]) -> list[Key]:
    """Remove one owner from each cycle of owners, and return the objects that lost one."""
    changed = []
    while True:
        try:
            TopologicalSorter(owners).prepare()
        except CycleError as error:
            owner, dependent = error.args[1][:2]
            owners[dependent].remove(owner)
            changed.append(dependent)
        else:
            return changed


def positions(
    items: Sequence[Item], owners: Mapping[Key, list[Key]]
) -> dict[Key, tuple[Stage, int]]:
    """Return the stage of each object, and how many levels of owners it follows in that stage."""
    found = {item.key: (stage_of(item), 0) for item in items}
    for key in TopologicalSorter(owners).static_order():
        for owner in owners.get(key, ()):
            stage, depth = found[owner]
            found[key] = max(found[key], (stage, depth + 1))
    return found
