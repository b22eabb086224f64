"""Creates and changes objects as requests want it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.answers import Answer, json_answer, with_warnings
from decube.parts.orchestrator.apiserver.bodies import APPLY, patch_weight, read_body
from decube.parts.orchestrator.apiserver.parameters import check_patch_options, manager_of
from decube.parts.orchestrator.model.errors import StatusError, bad_request, invalid
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.kinds import LEASES
from decube.parts.orchestrator.model.schema.types import type_of
from decube.parts.orchestrator.registry.apply import apply
from decube.parts.orchestrator.registry.options import FieldValidation, WriteOptions
from decube.parts.orchestrator.registry.patches.json_patch import apply_json_patch
from decube.parts.orchestrator.registry.patches.merge_patch import apply_merge_patch
from decube.parts.orchestrator.registry.patches.strategic_merge import apply_strategic_merge_patch
from decube.parts.orchestrator.registry.storage.node_leases import (
    NODE_LEASE_NAMESPACE as NODE_LEASES,
)
from decube.parts.orchestrator.registry.storage.node_leases import parse_renewal
from decube.parts.orchestrator.registry.strategies.core.nodes import with_not_ready_taint
from decube.parts.orchestrator.validation.metadata import ensure_name_and_namespace

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.apiserver.request import Query, Target
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.registry.storage.node_leases import RenewalCache

_OK, _CREATED = 200, 201
_SUCCESS: Final = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}
_CREATED_BY_UPDATE: Final = frozenset(
    {
        "clusterrolebindings.rbac.authorization.k8s.io",
        "clusterroles.rbac.authorization.k8s.io",
        "endpoints",
        "events",
        "events.events.k8s.io",
        "leases.coordination.k8s.io",
        "limitranges",
        "rolebindings.rbac.authorization.k8s.io",
        "roles.rbac.authorization.k8s.io",
        "runtimeclasses.node.k8s.io",
        "services",
    }
)
"""The kinds whose objects a PUT creates if they are missing."""
_VALIDATIONS: Final[dict[str, FieldValidation]] = {
    "": "Warn", "Strict": "Strict", "Warn": "Warn", "Ignore": "Ignore"
}  # fmt: skip


class Writes:
    """Serves requests that change objects."""

    def __init__(self, resources: Registry, renewals: RenewalCache) -> None:
        self._resources = resources
        self._renewals = renewals

    async def answer(
        self,
        target: Target,
        query: Query,
        content: bytes,
        content_type: str,
        options: WriteOptions,
    ) -> Answer:
        """Serve a request. Raises `StatusError`."""
        if target.kind is LEASES and target.verb == "update" and target.namespace == NODE_LEASES:
            return await self._renew(target, query, content, content_type, options)
        return await self._answer(target, query, content, content_type, options)

    async def _renew(
        self,
        target: Target,
        query: Query,
        content: bytes,
        content_type: str,
        options: WriteOptions,
    ) -> Answer:
        """Serve an update of a node lease, which is nearly always its next renewal."""
        key, renewal = LEASES.key(*target.place), parse_renewal(content, content_type, options)
        if renewal is not None and (lease := await self._renewals.renew(key, renewal)):
            return json_answer(lease)
        answer = await self._answer(target, query, content, content_type, options)
        if renewal is not None and not options.warnings:
            self._renewals.remember(key, renewal)
        return answer

    async def _answer(
        self,
        target: Target,
        query: Query,
        content: bytes,
        content_type: str,
        options: WriteOptions,
    ) -> Answer:
        is_apply = target.verb == "patch" and content_type.partition(";")[0].strip() == APPLY
        if target.verb == "patch":
            check_patch_options(query, is_apply=is_apply)
        body = await read_body(content, content_type)
        options.patch_weight = patch_weight(body)
        options.strict_errors += body.faults
        if is_apply:
            answer = await self._apply(target, body.object(), options)
        elif target.verb == "create":
            answer = await self._create(target, body.object(), options)
        elif target.verb == "update":
            answer = await self._update(target, body.object(), options)
        else:
            change = _patch(target, body.value, content_type)
            item = await self._resources.update(target.kind, target.place, change, options)
            answer = json_answer(item)
        return with_warnings(answer, options.warnings)

    async def _create(self, target: Target, item: Object, options: WriteOptions) -> Answer:
        kind = target.kind
        if target.subresource == "binding" or kind.resource == "bindings":
            # The old form names the pod only in the body.
            pod = target.name or item.get("metadata", {}).get("name", "")
            ensure_name_and_namespace(kind, item, target.namespace, pod)
            options.created_name = pod
            await self._resources.admit_subresource(kind, item, options)
            await self._resources.bind((target.namespace, pod), item, options)
            return json_answer(_SUCCESS, _CREATED)
        ensure_name_and_namespace(kind, item, target.namespace or "default")
        if kind.group_resource == "nodes":
            item = with_not_ready_taint(item)
        options.created_name = str(item["metadata"].get("name") or "")
        created = await self._resources.create(kind, item, options)
        options.created_name = created["metadata"]["name"]
        return json_answer(created, _CREATED)

    async def _update(self, target: Target, item: Object, options: WriteOptions) -> Answer:
        kind = target.kind
        ensure_name_and_namespace(kind, item, *target.place)
        metadata = item["metadata"]

        def replace(_: Object) -> Object:
            if kind.custom is not None and not metadata.get("resourceVersion"):
                causes = FieldErrors()
                causes.invalid("metadata.resourceVersion", 0, "must be specified for an update")
                raise invalid(kind, target.name, causes)
            return {**item, "metadata": dict(metadata)}

        try:
            return json_answer(await self._resources.update(kind, target.place, replace, options))
        except StatusError as error:
            is_missing = error.reason == "NotFound" and error.details.get("name") == target.name
            # With a uid the client means an object that was deleted. A node is gone with its lease.
            is_new = not (metadata.get("uid") or target.namespace == NODE_LEASES)
            if (
                not (is_missing and is_new and kind.group_resource in _CREATED_BY_UPDATE)
                or target.subresource
            ):
                raise
        options.authorize_create()
        metadata.pop("resourceVersion", None)
        return await self._create(target, item, options)

    async def _apply(self, target: Target, config: Object, options: WriteOptions) -> Answer:
        metadata = config.setdefault("metadata", {})
        if not isinstance(metadata, dict):
            raise bad_request("the metadata of a configuration is an object")
        # The configuration itself stays as the client wrote it.
        ensure_name_and_namespace(target.kind, {"metadata": {**metadata}}, *target.place)
        item, is_new = await apply(self._resources, target.kind, target.place, config, options)
        return json_answer(item, _CREATED if is_new else _OK)


def write_options(target: Target, query: Query, user_agent: str) -> WriteOptions:
    """Read the options of a write from its URL and headers. Raises `StatusError`."""
    validation = _VALIDATIONS.get(query.get("fieldValidation", ""))
    if validation is None:
        raise bad_request(
            f"fieldValidation is Ignore, Warn or Strict, not {query['fieldValidation']}"
        )
    return WriteOptions(
        manager=query.get("fieldManager") or manager_of(user_agent),
        validation=validation,
        is_dry_run=is_dry_run([query["dryRun"]] if query.get("dryRun") else []),
        subresource=target.subresource,
        is_forced=query.flag("force"),
    )


def is_dry_run(values: list[str]) -> bool:
    """Read the values of `dryRun`. Raises `StatusError`."""
    if any(value != "All" for value in values):
        raise bad_request(f"dryRun can only be All, not {', '.join(values)}")
    return bool(values)


def _patch(target: Target, patch: Any, content_type: str) -> Callable[[Object], Object]:  # noqa: ANN401 - any JSON
    """Return the function that applies a patch. Raises `StatusError`."""
    media = content_type.partition(";")[0].strip()
    if media == "application/json-patch+json":
        return lambda item: apply_json_patch(item, patch)
    if not isinstance(patch, dict):
        raise bad_request("a patch is an object")
    if media == "application/merge-patch+json":
        return lambda item: apply_merge_patch(item, patch)
    if media == "application/strategic-merge-patch+json" and target.kind.custom is None:
        struct = type_of(target.kind.api_version, target.kind.kind)
        return lambda item: apply_strategic_merge_patch(item, patch, struct)
    strategic = "" if target.kind.custom else "application/strategic-merge-patch+json, "
    raise StatusError(
        "UnsupportedMediaType",
        "the body of the request was in an unknown format - accepted media types include: "
        f"application/json-patch+json, application/merge-patch+json, {strategic}"
        "application/apply-patch+yaml",
    )
