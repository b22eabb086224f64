"""Handles `create`, `update` and `patch`, including server-side apply."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, cast

from decube.apiserver.http.content import (
    APPLY_PATCH,
    STRATEGIC_PATCH,
    decode_body,
    estimate_patch_cpu_cost,
)
from decube.apiserver.http.options import validate_patch_options
from decube.apiserver.http.responses import (
    Response,
    json_response,
    success_status,
    written_object_response,
)
from decube.kube.errors import StatusError, bad_request, conflict, invalid
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import LEASES, ResourceKind
from decube.kube.metadata import Object, name_of
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.kube.schema.types import go_struct_name_of_kind
from decube.kube.validation.metadata import ensure_name_and_namespace_match_url
from decube.registry.apply import server_side_apply
from decube.registry.patches.json_patch import apply_json_patch
from decube.registry.patches.merge_patch import apply_merge_patch
from decube.registry.patches.strategic_merge import apply_strategic_merge_patch
from decube.registry.storage.node_leases import LeaseRenewalFastPath, hash_lease_renew_request
from decube.registry.storage.rows import stored_object_to_response_json
from decube.registry.strategies.core.nodes import with_not_ready_taint
from decube.registry.strategies.lookup import strategy_for_kind

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.kube.api import Binding
    from decube.registry.options import WriteOptions
    from decube.registry.service import Registry

_OK, _CREATED = 200, 201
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
"""The resources for which a PUT creates a missing object, like `AllowCreateOnUpdate`."""


class WriteHandler:
    """Creates, updates and patches stored objects."""

    def __init__(self, registry: Registry, renewals: LeaseRenewalFastPath) -> None:
        self._registry = registry
        self._renewals = renewals

    def handle(
        self, target: ResourceRequest, request: ApiRequest, options: WriteOptions
    ) -> Awaitable[Response]:
        """Serve a `create`, `update` or `patch` whose body has been read. Raises `StatusError`."""
        if target.verb == "patch":
            return self._patch(target, request, options)
        if target.verb == "create":
            is_binding = target.subresource == "binding" or target.kind.resource == "bindings"
            return (self._bind_pod if is_binding else self._create)(target, request, options)
        if target.kind is LEASES and target.namespace == NODE_LEASE_NAMESPACE:
            return self._update_node_lease(target, request, options)
        return self._update(target, request, options)

    async def _update_node_lease(
        self, target: ResourceRequest, request: ApiRequest, options: WriteOptions
    ) -> Response:
        """Update a node's Lease, on a fast path if only `renewTime` changes."""
        key = LEASES.key(*target.key)
        renewal = hash_lease_renew_request(
            request.content, request.header(b"content-type"), options
        )
        if renewal is not None and (
            lease := await self._renewals.try_renew_without_decoding(key, renewal)
        ):
            return Response(
                _OK, stored_object_to_response_json(LEASES, lease.value, lease.mod_revision)
            )
        response = await self._update(target, request, options)
        if renewal is not None and not options.warnings:
            self._renewals.remember_request_hash(key, renewal)
        return response

    async def _patch(
        self, target: ResourceRequest, request: ApiRequest, options: WriteOptions
    ) -> Response:
        content_type = request.header(b"content-type")
        is_apply = content_type.partition(";")[0].strip() == APPLY_PATCH
        validate_patch_options(request.query, is_apply=is_apply)
        body = await decode_body(
            request.content, content_type, is_custom_resource=target.kind.custom is not None
        )
        options.patch_weight = estimate_patch_cpu_cost(body)
        options.strict_errors += body.strict_errors
        if is_apply:
            return await self._server_side_apply(target, body.as_json_object(), options)
        options.is_patch = True
        patcher = patcher_for_content_type(target.kind, body.value, content_type)

        def patch_object(obj: Object) -> Object:
            patched = patcher(obj)
            if isinstance(patched, dict):  # The registry rejects other results.
                metadata = patched.get("metadata")
                # A patch that replaces all metadata by mistake would drop finalizers and owners.
                if not isinstance(metadata, dict) or not metadata.get("name"):
                    raise bad_request(
                        f"the name of the object ({target.name} based on URL) was undeterminable: "
                        "name must be provided"
                    )
                ensure_name_and_namespace_match_url(target.kind, patched, *target.key)
            return patched

        patched = await self._registry.update(target.kind, target.key, patch_object, options)
        return written_object_response(target.kind, patched, options.stored_json)

    async def _bind_pod(
        self, target: ResourceRequest, request: ApiRequest, options: WriteOptions
    ) -> Response:
        obj = await _decode_object(target, request, options)
        ensure_name_and_namespace_match_url(target.kind, obj, *target.key)
        # The legacy `bindings` resource names the pod only in the body.
        pod = options.created_name = str(obj["metadata"].get("name") or "")
        obj = await self._registry.admit_subresource_create(target.kind, obj, options)
        await self._registry.bind_pod_to_node(
            (target.namespace, pod), cast("Binding", obj), options
        )
        return json_response({**success_status(), "code": _CREATED}, _CREATED)

    async def _create(
        self, target: ResourceRequest, request: ApiRequest, options: WriteOptions
    ) -> Response:
        created = await self.create_object(
            target, await _decode_object(target, request, options), options
        )
        return written_object_response(target.kind, created, options.stored_json, _CREATED)

    async def create_object(
        self, target: ResourceRequest, obj: Object, options: WriteOptions
    ) -> Object:
        """Create an object for an authorized request, and return it. Raises `StatusError`."""
        kind = target.kind
        ensure_name_and_namespace_match_url(kind, obj, target.namespace or "default")
        if (
            kind.group_resource == "nodes"
            and "TaintNodesByCondition" not in self._registry.disabled_plugins
        ):
            obj = with_not_ready_taint(obj)
        options.created_name = str(obj["metadata"].get("name") or "")
        created: Object = await self._registry.create(kind, obj, options)
        options.created_name = name_of(created)
        return created

    async def _update(
        self, target: ResourceRequest, request: ApiRequest, options: WriteOptions
    ) -> Response:
        kind, obj = target.kind, await _decode_object(target, request, options)
        ensure_name_and_namespace_match_url(kind, obj, *target.key)
        metadata = obj["metadata"]
        options.replaced_version = str(metadata.get("resourceVersion") or "")

        def new_object(stored: Object) -> Object:
            _check_update_preconditions(target, metadata, stored["metadata"])
            return {**obj, "metadata": dict(metadata)}

        try:
            updated = await self._registry.update(kind, target.key, new_object, options)
            return written_object_response(kind, updated, options.stored_json)
        except StatusError as error:
            is_missing = error.reason == "NotFound" and error.details.get("name") == target.name
            # A uid refers to a deleted object. The Lease of a deleted node must not come back.
            is_new = not (metadata.get("uid") or target.namespace == NODE_LEASE_NAMESPACE)
            if (
                not (is_missing and is_new and kind.group_resource in _CREATED_BY_UPDATE)
                or target.subresource
            ):
                raise
        options.authorize_create()
        metadata.pop("resourceVersion", None)
        return json_response(await self.create_object(target, obj, options), _CREATED)

    async def _server_side_apply(
        self, target: ResourceRequest, config: Object, options: WriteOptions
    ) -> Response:
        metadata = config.setdefault("metadata", {})
        if not isinstance(metadata, dict):
            raise bad_request("the metadata of a configuration is an object")
        # The configuration itself stays as the client wrote it.
        ensure_name_and_namespace_match_url(target.kind, {"metadata": {**metadata}}, *target.key)
        if not (target.kind.is_namespaced and metadata.get("namespace")):
            metadata.pop("namespace", None)
        obj, is_new = await server_side_apply(
            self._registry, target.kind, target.key, config, options
        )
        return json_response(obj, _CREATED if is_new else _OK)


async def _decode_object(
    target: ResourceRequest, request: ApiRequest, options: WriteOptions
) -> Object:
    """Decode the body of a POST or PUT. Raises `StatusError`."""
    content_type, is_custom = request.header(b"content-type"), target.kind.custom is not None
    body = await decode_body(request.content, content_type, is_custom_resource=is_custom)
    options.body_weight = body.weight
    options.strict_errors += body.strict_errors
    return body.as_json_object()


def check_uid_precondition(target: ResourceRequest, sent: Object, stored: Object) -> None:
    """Raise a 409 `StatusError` if the request's `metadata.uid` differs from the stored one."""
    if sent.get("uid") not in (None, "", stored["uid"]):
        reason = f"UID in precondition: {sent['uid']}, UID in object meta: {stored['uid']}"
        raise conflict(target.kind, target.name, f"Precondition failed: {reason}")


def _check_update_preconditions(target: ResourceRequest, sent: Object, stored: Object) -> None:
    """Check the `uid` and `resourceVersion` in the metadata of a PUT. Raises `StatusError`."""
    kind = target.kind
    check_uid_precondition(target, sent, stored)
    # Agents renew their Leases without a version.
    is_exempt = kind is LEASES and target.namespace == NODE_LEASE_NAMESPACE
    if not (sent.get("resourceVersion") or is_exempt) and (
        strategy_for_kind(kind).requires_resource_version
    ):
        errors = FieldErrorList()
        errors.invalid("metadata.resourceVersion", 0, "must be specified for an update")
        # Here Kubernetes names the resource instead of the kind.
        raise invalid(replace(kind, kind=kind.resource), target.name, errors)


def patcher_for_content_type(
    kind: ResourceKind,
    patch: Any,  # noqa: ANN401 - any JSON
    content_type: str,
    body_kind: ResourceKind | None = None,
) -> Callable[[Object], Object]:
    """Return a function that applies a patch of the given content type. Raises `StatusError`.

    `body_kind` is the kind of the subresource to patch, if it differs from `kind`.
    """
    media_type = content_type.partition(";")[0].strip()
    if media_type == "application/json-patch+json":
        # Go encodes an empty list of operations as `null`.
        return lambda obj: apply_json_patch(obj, [] if patch is None else patch)
    if not isinstance(patch, dict):
        raise bad_request("a patch is an object")
    if media_type == "application/merge-patch+json":
        return lambda obj: apply_merge_patch(obj, patch)
    if media_type == STRATEGIC_PATCH and kind.custom is None:
        body_kind = body_kind or kind
        struct = go_struct_name_of_kind(body_kind.api_version, body_kind.kind)
        return lambda obj: apply_strategic_merge_patch(obj, patch, struct)
    strategic = "" if kind.custom else f"{STRATEGIC_PATCH}, "
    raise StatusError(
        "UnsupportedMediaType",
        "the body of the request was in an unknown format - accepted media types include: "
        f"application/json-patch+json, application/merge-patch+json, {strategic}{APPLY_PATCH}",
    )
