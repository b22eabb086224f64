"""Applies configurations: objects of which a manager states only its own fields."""

from __future__ import annotations

import copy
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.offload import offload
from decube.parts.orchestrator.model.errors import (
    StatusError,
    apply_conflict,
    bad_request,
    conflict,
)
from decube.parts.orchestrator.registry.field_manager import type_of_kind, writer_of
from decube.parts.orchestrator.registry.patches.managed.apply import Conflicts, Malformed, apply_as
from decube.parts.orchestrator.registry.patches.managed.entries import UPDATE, Entry
from decube.parts.orchestrator.registry.patches.managed.field_sets import paths

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.options import WriteOptions
    from decube.parts.orchestrator.registry.service import Registry

_ATTEMPTS_MAX: Final = 4
_MANAGERS_MAX: Final = 20
_CONFLICTS_MAX: Final = 1000
"""The managers that a refusal names, and the fields of each."""
_SCALE: Final = "scale"


async def apply(
    resources: Registry,
    kind: ResourceKind,
    place: tuple[str, str],
    config: Object,
    options: WriteOptions,
) -> tuple[Object, bool]:
    """Apply a configuration, and return the object and whether it is new. Raises `StatusError`."""
    _check(kind, config)
    options = msgspec.structs.replace(options, is_applied=True)

    def change(live: Object) -> Object:
        return _applied(kind, live, config, options, resources.timestamp)

    for _ in range(_ATTEMPTS_MAX):
        try:
            return await resources.update(kind, place, change, options), False
        except StatusError as error:
            if error.reason != "NotFound" or options.subresource:
                raise
        options.authorize_create()
        if config["metadata"].get("uid"):
            raise conflict(
                kind,
                place[1],
                f"uid mismatch: the provided object specified uid {config['metadata']['uid']}, "
                "and no existing object was found",
            )
        empty = copy.deepcopy(type_of_kind(kind).empty)
        empty |= {"apiVersion": kind.api_version, "kind": kind.kind}
        new = await offload(options.patch_weight or 0, change, empty)
        new["metadata"] |= {"namespace": place[0], "name": place[1]}
        try:
            return await resources.create(kind, new, options), True
        except StatusError as refused:
            if refused.reason != "AlreadyExists":
                raise
    raise conflict(kind, place[1])


def _check(kind: ResourceKind, config: Object) -> None:
    given = str(config.get("apiVersion", "")), str(config.get("kind", ""))
    if given != (kind.api_version, kind.kind):
        group = given[0] if "/" in given[0] else f"/{given[0]}"
        raise bad_request(f"invalid object type: {group}, Kind={given[1]}")
    if config["metadata"].get("managedFields") is not None:
        raise bad_request("metadata.managedFields must be nil")


def _applied(
    kind: ResourceKind, live: Object, config: Object, options: WriteOptions, now: str
) -> Object:
    """Return what an apply makes of an object. Raises `StatusError`."""
    writer = writer_of(kind, options, now)
    try:
        found = apply_as(live, config, type_of_kind(kind), writer, is_forced=options.is_forced)
    except Conflicts as conflicts:
        raise _refusal(conflicts, options.subresource) from conflicts
    except Malformed as fault:
        metadata = config["metadata"]
        title = f"{metadata.get('namespace', '')}/{metadata.get('name', '')}"
        version = f"{kind.group}/{kind.version}, Kind={kind.kind}"
        raise StatusError(
            "InternalError",
            f"failed to create typed patch object ({title}; {version}): {fault}",
        ) from fault
    item = {**found.item, "metadata": {**found.item["metadata"], "managedFields": found.entries}}
    if options.subresource == _SCALE:
        # A scale without a number is 0, while that of a Deployment has a default.
        item["spec"] = {"replicas": 0, **item["spec"]}
    return item


def _refusal(conflicts: Conflicts, subresource: str) -> StatusError:
    """Return the refusal with all fields that have other managers."""
    version = {"apiVersion": "autoscaling/v1"} if subresource == _SCALE else {}
    found = sorted(
        (_shown({**entry, **version}), list(islice(paths(fields), _CONFLICTS_MAX)))
        for entry, fields in conflicts.found[:_MANAGERS_MAX]
    )
    causes: list[dict[str, Any]] = [
        {"reason": "FieldManagerConflict", "message": f"conflict with {manager}", "field": path}
        for manager, listed in found
        for path in listed
    ]
    if len(causes) == 1:
        text = f"1 conflict: {causes[0]['message']}: {causes[0]['field']}"
    else:
        lines = [
            line
            for manager, listed in found
            for line in (f"conflicts with {manager}:", *(f"- {path}" for path in listed))
        ]
        text = f"{len(causes)} conflicts: " + "\n".join(lines)
    return apply_conflict(f"Apply failed with {text}", causes)


def _shown(entry: Entry) -> str:
    """Return a manager as messages name it."""
    text = f'"{entry.get("manager", "")}"'
    if entry.get("subresource"):
        text += f' with subresource "{entry["subresource"]}"'
    return f"{text} using {entry['apiVersion']}" if entry["operation"] == UPDATE else text
