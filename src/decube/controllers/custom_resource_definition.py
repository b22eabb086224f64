"""Establishes CustomResourceDefinitions, and deletes their custom resources when they are deleted.

It combines the naming, establishing, approval and finalizer controllers of apiextensions-apiserver.
"""

from __future__ import annotations

from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING, Final, NotRequired, TypedDict, cast, override

from decube.controllers.garbage_collector.dependents import deletion_poll_interval_s
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import (
    DeleteStep,
    ReconcilePlan,
    Step,
    plan_status_update,
    plan_update,
)
from decube.controllers.runtime.snapshot import new_partial_object_decoder
from decube.controllers.runtime.watches import Watch
from decube.kube.api import (
    CustomResourceDefinition,
    CustomResourceDefinitionCondition,
    CustomResourceDefinitionNames,
    CustomResourceDefinitionStatus,
)
from decube.kube.api_approval import crd_api_approval_state
from decube.kube.conditions import find_condition, is_condition_true, with_condition
from decube.kube.custom_types import CustomResourceVersion
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS, ResourceKind
from decube.kube.metadata import (
    ObjectKey,
    has_finalizer,
    is_terminating,
    name_of,
    without_finalizer,
)
from decube.registry.strategies.custom_resource_definitions import (
    CLEANUP_FINALIZER,
    has_invalid_ca_bundle,
)
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.registry.cache.owner_graph import OwnerGraph
    from decube.registry.service import Registry

_APPROVAL_CONDITION: Final = "KubernetesAPIApprovalPolicyConformant"
_DELETIONS_PER_PLAN_MAX: Final = 1000
_DELETION_POLL_S: Final = 0.2
_NAME_FIELD_GROUPS: Final = (("plural", "singular", "shortNames"), ("kind", "listKind"))
"""The fields of `spec.names`, grouped so that names conflict only within a group."""
_NAME_FIELDS: Final = tuple(chain(*_NAME_FIELD_GROUPS))


class _PartialCrdStatus(TypedDict):
    acceptedNames: CustomResourceDefinitionNames
    conditions: NotRequired[list[CustomResourceDefinitionCondition] | None]


class _PartialCrd(TypedDict):
    status: _PartialCrdStatus


_decode_status: Final = new_partial_object_decoder(_PartialCrd)


def _map_to_self_and_conflicting_crds(
    changed: CachedObject[CustomResourceDefinition], snapshot: CacheSnapshot
) -> Iterator[ObjectKey]:
    """Yield the keys of a changed CRD and of the CRDs in its API group with name conflicts.

    Two CRDs can both have accepted the same name if they were reconciled concurrently.
    """
    yield changed.key
    accepted = changed.decode_selected_fields(_decode_status)["status"]["acceptedNames"]
    names = _names_claimed_by_crds([accepted], _NAME_FIELDS)
    for key, status in _other_crd_statuses_in_group(changed.name, snapshot).items():
        condition = find_condition(status.get("conditions"), "NamesAccepted")
        is_waiting = condition.get("status") == "False"
        if is_waiting or names & _names_claimed_by_crds([status["acceptedNames"]], _NAME_FIELDS):
            yield key


def _other_crd_statuses_in_group(
    name: str, snapshot: CacheSnapshot
) -> dict[ObjectKey, _PartialCrdStatus]:
    """Return the statuses of the other CRDs in a CRD's API group."""
    group = name.partition(".")[2]
    return {
        cached.key: cached.decode_selected_fields(_decode_status)["status"]
        for cached in snapshot.list_by_index(CUSTOM_RESOURCE_DEFINITIONS, "group", group)
        if cached.name != name
    }


class CustomResourceDefinitionController(Controller[CustomResourceDefinition]):
    """Sets a CRD's `acceptedNames` and its conditions, such as `Established` and `Terminating`."""

    name = "customresourcedefinition-controller"
    kind = CUSTOM_RESOURCE_DEFINITIONS
    watches = (Watch(CUSTOM_RESOURCE_DEFINITIONS, _map_to_self_and_conflicting_crds),)
    runs_on_full_store = True
    field_manager = "kube-apiserver"

    def __init__(self, graph: OwnerGraph, built_in: Collection[str] = ()) -> None:
        """Keep the objects of the CRDs with the `built_in` names, since they are still served."""
        self._graph, self._built_in = graph, built_in

    @override
    def plan(self, definition: CustomResourceDefinition, snapshot: CacheSnapshot) -> ReconcilePlan:
        if not is_terminating(definition):
            status = _status_with_accepted_names(definition, snapshot)
            if approval := crd_api_approval_state(definition):
                state = (_APPROVAL_CONDITION, str(approval.state == "Approved"))
                reason = f"{approval.state}Annotation"
                _set_crd_condition(status, state, reason, approval.message, snapshot)
            return ReconcilePlan(_plan_crd_status_update(definition, status))
        if not has_finalizer(definition, CLEANUP_FINALIZER):
            return ReconcilePlan()
        spec = definition["spec"]
        list_instances = partial(
            self._graph.objects_of_resource, spec["group"], spec["names"]["plural"]
        )

        async def has_no_custom_resources(registry: Registry) -> bool:
            await self._graph.wait_for_revision(Revision(await registry.current_store_revision()))
            return not any(list_instances())

        def complete_cleanup(current: CustomResourceDefinition) -> CustomResourceDefinition:
            status = current["status"].copy()
            state, reason = ("Terminating", "False"), "InstanceDeletionCompleted"
            _set_crd_condition(status, state, reason, "removed all instances", snapshot)
            return {**without_finalizer(current, CLEANUP_FINALIZER), "status": status}

        if name_of(definition) in self._built_in:
            return ReconcilePlan([plan_update(definition, complete_cleanup, "status")])
        instances = list(list_instances())
        if not instances:
            release = plan_update(definition, complete_cleanup, "status", has_no_custom_resources)
            return ReconcilePlan([release], _DELETION_POLL_S)
        status = definition["status"].copy()
        message = "CustomResource deletion is in progress"
        _set_crd_condition(
            status, ("Terminating", "True"), "InstanceDeletionInProgress", message, snapshot
        )
        live = (entry for entry in instances if not entry.view.is_terminating)
        # As in Kubernetes, webhooks have admitted the deletion of the CRD, and are not asked again.
        kind = self._kind_of_instances(definition, instances[0].row.key)
        deletions = [
            DeleteStep(
                kind,
                *kind.parse_key(entry.row.key),
                entry.view.uid,
                is_cleanup=True,
                is_admitted=True,
            )
            for entry in islice(live, _DELETIONS_PER_PLAN_MAX)
        ]
        poll_s = _DELETION_POLL_S if deletions else deletion_poll_interval_s(len(instances))
        return ReconcilePlan([*_plan_crd_status_update(definition, status), *deletions], poll_s)

    def _kind_of_instances(self, definition: CustomResourceDefinition, key: bytes) -> ResourceKind:
        """Return the kind of a CRD's custom resources, even if it serves none of its versions."""
        if self._graph.is_key_of_served_kind(key):
            return self._graph.kind_of_storage_key(key)
        spec = definition["spec"]
        return ResourceKind(
            group=spec["group"],
            version=spec["versions"][0]["name"],
            resource=spec["names"]["plural"],
            kind=spec["names"]["kind"],
            is_namespaced=spec["scope"] == "Namespaced",
            verbs=(),
            custom=CustomResourceVersion(name_of(definition)),
        )


def _plan_crd_status_update(
    definition: CustomResourceDefinition, status: CustomResourceDefinitionStatus
) -> list[Step]:
    return [] if status == definition["status"] else [plan_status_update(definition, status)]


def _status_with_accepted_names(
    definition: CustomResourceDefinition, snapshot: CacheSnapshot
) -> CustomResourceDefinitionStatus:
    """Return a CRD's status with `acceptedNames` set to the names still free in its API group."""
    requested: Mapping[str, object] = definition["spec"]["names"]
    accepted = dict(definition["status"]["acceptedNames"])
    siblings = _other_crd_statuses_in_group(name_of(definition), snapshot).values()
    reason = message = ""
    for fields in _NAME_FIELD_GROUPS:
        taken = _names_claimed_by_crds((sibling["acceptedNames"] for sibling in siblings), fields)
        for field in fields:
            if conflicts := [
                name for name in _crd_names_in_field(requested, field) if name in taken
            ]:
                reason = f"{field[0].upper()}{field[1:]}Conflict"
                message = ", ".join(f'"{name}" is already in use' for name in conflicts)
                message = f"[{message}]" if len(conflicts) > 1 else message
            elif field in requested:
                accepted[field] = requested[field]
            else:
                accepted.pop(field, None)
    accepted.pop("categories", None)
    if requested.get("categories"):
        accepted["categories"] = requested["categories"]

    status = definition["status"].copy()
    status["acceptedNames"] = cast(CustomResourceDefinitionNames, accepted)
    if reason:
        _set_crd_condition(status, ("NamesAccepted", "False"), reason, message, snapshot)
        if not find_condition(status["conditions"], "Established"):
            message = "not all names are accepted"
            _set_crd_condition(status, ("Established", "False"), "NotAccepted", message, snapshot)
    else:
        message = "no conflicts found"
        _set_crd_condition(status, ("NamesAccepted", "True"), "NoConflicts", message, snapshot)
        is_established = is_condition_true(status["conditions"], "Established")
        if is_established or not has_invalid_ca_bundle(definition):
            state, reason = "True", "InitialNamesAccepted"
            message = "the initial names have been accepted"
        else:
            state, reason = "False", "InvalidCABundle"
            message = "The conversion webhook CABundle is invalid"
        _set_crd_condition(status, ("Established", state), reason, message, snapshot)
    return status


def _names_claimed_by_crds(
    names_of_crds: Iterable[Mapping[str, object]], fields: Sequence[str]
) -> set[object]:
    """Return all names that CRDs use in the given fields, such as `plural` and `shortNames`."""
    return {
        name
        for names in names_of_crds
        for field in fields
        for name in _crd_names_in_field(names, field)
    }


def _crd_names_in_field(names: Mapping[str, object], field: str) -> list[object]:
    value = names.get(field) or []
    return value if isinstance(value, list) else [value]


def _set_crd_condition(
    status: CustomResourceDefinitionStatus,
    type_and_status: tuple[str, str],
    reason: str,
    message: str,
    snapshot: CacheSnapshot,
) -> None:
    condition: CustomResourceDefinitionCondition = {
        "type": type_and_status[0],
        "status": type_and_status[1],
        "lastTransitionTime": snapshot.timestamp,
        "reason": reason,
        "message": message,
    }
    status["conditions"] = with_condition(status.get("conditions"), condition)
