"""Serves server-side apply: updates the object, or creates it if it does not exist."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.offload import offload
from decube.kube.errors import (
    StatusError,
    apply_conflict_error,
    bad_request,
    conflict,
    ignore_status,
)
from decube.kube.kinds import NODES
from decube.kube.schema.json_values import deep_copy
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.field_conversion import ConvertingKindSchema
from decube.registry.field_manager import field_manager_of_request, merge_schema_of_kind
from decube.registry.patches.managed.apply import (
    ApplyConflict,
    InvalidApplyConfiguration,
    apply_with_client_side_migration,
)
from decube.registry.patches.managed.entries import UPDATE, ManagedEntry
from decube.registry.patches.managed.field_sets import format_paths
from decube.registry.scale import to_scale_subresource, with_replicas
from decube.registry.storage.rows import without_update_timestamp
from decube.registry.strategies.core.nodes import with_not_ready_taint

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object, ObjectKey
    from decube.registry.options import WriteOptions
    from decube.registry.patches.managed.typed_values import ServerSideApplyKindSchema
    from decube.registry.service import Registry

_ATTEMPTS_MAX: Final = 4
_MANAGERS_MAX: Final = 20
_CONFLICTS_MAX: Final = 1000
"""A conflict error names at most this many fields of each manager."""
_SCALE: Final = "scale"


async def server_side_apply(  # noqa: PLR0913 - the parts of a request
    registry: Registry,
    kind: ResourceKind,
    key: ObjectKey,
    config: Object,
    options: WriteOptions,
    *,
    precondition: Callable[[Object], None] = lambda _: None,
) -> tuple[Object, bool]:
    """Server-side apply a configuration. Return the object and whether it was created.

    `precondition` is called with the live object (empty if none exists), and raises to reject the
    write. Raises `StatusError`.
    """
    _validate_apply_configuration(kind, config)
    config = without_update_timestamp(kind, config)
    options = msgspec.structs.replace(options, is_applied=True)
    now, schema = registry.current_timestamp, None
    if kind.has_conversion_webhook and registry.converter is not None:
        await estimate_validation_cpu_cost(kind, config, 0)  # It builds the schema in a thread.
        schema = ConvertingKindSchema(kind, key[1], registry.converter)

    def merge_into_live_object(live: Object) -> Object:
        precondition(live)
        return _merge_into_live_object(kind, live, config, options, now, schema=schema)

    for _ in range(_ATTEMPTS_MAX):
        try:
            return await registry.update(kind, key, merge_into_live_object, options), False
        except StatusError as error:
            if error.reason != "NotFound" or options.subresource:
                raise
        options.authorize_create()
        if config["metadata"].get("uid"):
            raise conflict(
                kind,
                key[1],
                f"uid mismatch: the provided object specified uid {config['metadata']['uid']}, "
                "and no existing object was found",
            )
        empty = deep_copy(merge_schema_of_kind(kind).empty)
        empty |= {"apiVersion": kind.api_version, "kind": kind.kind}
        new = await offload(options.patch_weight or 0, merge_into_live_object, empty)
        new["metadata"] |= {"namespace": key[0], "name": key[1]}
        new["metadata"].pop("resourceVersion", None)
        if kind is NODES and "TaintNodesByCondition" not in registry.disabled_plugins:
            new = with_not_ready_taint(new)
        with ignore_status("AlreadyExists"):
            return await registry.create(kind, new, options), True
    raise conflict(kind, key[1])


def _validate_apply_configuration(kind: ResourceKind, config: Object) -> None:
    given = str(config.get("apiVersion", "")), str(config.get("kind", ""))
    if given != (kind.api_version, kind.kind):
        group = given[0] if "/" in given[0] else f"/{given[0]}"
        raise bad_request(f"invalid object type: {group}, Kind={given[1]}")
    if config["metadata"].get("managedFields") is not None:
        raise bad_request("metadata.managedFields must be nil")


def _merge_into_live_object(  # noqa: PLR0913 - the parts of a request
    kind: ResourceKind,
    live: Object,
    config: Object,
    options: WriteOptions,
    now: str,
    *,
    schema: ServerSideApplyKindSchema | None,
) -> Object:
    """Return the live object with an applied configuration merged in. Raises `StatusError`."""
    writer = field_manager_of_request(kind, options, now)
    try:
        result = apply_with_client_side_migration(
            live, config, schema or merge_schema_of_kind(kind), writer, is_forced=options.is_forced
        )
    except ApplyConflict as conflicts:
        raise _conflict_error(conflicts, options.subresource) from conflicts
    except InvalidApplyConfiguration as error:
        metadata = config["metadata"]
        name = f"{metadata.get('namespace', '')}/{metadata.get('name', '')}"
        version = f"{kind.group}/{kind.version}, Kind={kind.kind}"
        raise StatusError(
            "InternalError", f"failed to create typed patch object ({name}; {version}): {error}"
        ) from error
    item = {**result.item, "metadata": {**result.item["metadata"], "managedFields": result.entries}}
    if options.subresource == _SCALE:
        # A Scale without `replicas` means 0, whereas a Deployment would default to 1.
        return with_replicas(
            item, to_scale_subresource(item, kind.custom)["spec"]["replicas"], kind.custom
        )
    return item


def _conflict_error(conflicts: ApplyConflict, subresource: str) -> StatusError:
    """Return the 409 error of a server-side apply, listing the conflicts by field manager."""
    version = {"apiVersion": "autoscaling/v1"} if subresource == _SCALE else {}
    by_manager = sorted(
        (
            _format_field_manager({**entry, **version}),
            list(islice(format_paths(fields), _CONFLICTS_MAX)),
        )
        for entry, fields in conflicts.conflicts[:_MANAGERS_MAX]
    )
    causes: list[dict[str, Any]] = [
        {"reason": "FieldManagerConflict", "message": f"conflict with {manager}", "field": path}
        for manager, field_paths in by_manager
        for path in field_paths
    ]
    if len(causes) == 1:
        message = f"1 conflict: {causes[0]['message']}: {causes[0]['field']}"
    else:
        lines = [
            line
            for manager, field_paths in by_manager
            for line in (f"conflicts with {manager}:", *(f"- {path}" for path in field_paths))
        ]
        message = f"{len(causes)} conflicts: " + "\n".join(lines)
    return apply_conflict_error(f"Apply failed with {message}", causes)


def _format_field_manager(entry: ManagedEntry) -> str:
    """Return a field manager as apply conflict messages print it, like `printManager`."""
    label = f'"{entry.get("manager", "")}"'
    if entry.get("subresource"):
        label += f' with subresource "{entry["subresource"]}"'
    return f"{label} using {entry['apiVersion']}" if entry["operation"] == UPDATE else label
