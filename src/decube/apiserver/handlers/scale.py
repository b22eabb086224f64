"""Handles the `scale` subresource, which has the same form for all scalable kinds."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.apiserver.handlers.writes import check_uid_precondition, patcher_for_content_type
from decube.apiserver.http.content import (
    APPLY_PATCH,
    decode_body,
    estimate_patch_cpu_cost,
    negotiate_object_table_or_metadata,
)
from decube.apiserver.http.responses import Response, json_response
from decube.apiserver.tables.columns import AGE, NAME, Column, field_cell_renderer
from decube.apiserver.tables.convertor import build_table_object, partial_object_metadata
from decube.kube.errors import bad_request, invalid
from decube.kube.field_errors import NOT_NEGATIVE, FieldErrorList
from decube.kube.kinds import ResourceKind
from decube.kube.validation.metadata import ensure_name_and_namespace_match_url
from decube.registry.apply import server_side_apply
from decube.registry.decoding import decode_request_object
from decube.registry.scale import to_scale_subresource, with_replicas

if TYPE_CHECKING:
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.kit.clock import Clock
    from decube.kube.metadata import Object
    from decube.registry.options import WriteOptions
    from decube.registry.service import Registry

_COLUMNS: Final = (
    NAME,
    Column("Desired", field_cell_renderer("spec.replicas", 0), "integer"),
    Column("Available", field_cell_renderer("status.replicas", 0), "integer"),
    AGE,
)


class ScaleHandler:
    """Reads and updates the replica count of an object as a `Scale`."""

    def __init__(self, registry: Registry, clock: Clock) -> None:
        self._registry = registry
        self._clock = clock

    async def get(self, target: ResourceRequest, accept: str) -> Response:
        """Return the `Scale` of an object, its metadata or a table. Raises `StatusError`."""
        obj = await self._registry.get(target.kind, *target.key)
        scale = to_scale_subresource(obj, target.kind.custom)
        match negotiate_object_table_or_metadata(accept):
            case "Table":
                return json_response(self.scale_to_table(scale))
            case "PartialObjectMetadata":
                return json_response(partial_object_metadata(scale))
        return _scale_response(scale)

    def scale_to_table(self, scale: Object) -> Object:
        """Return a `Scale` as a `Table`."""
        cells = [column.cell(scale, self._clock.now()) for column in _COLUMNS]
        rows = [{"cells": cells, "object": partial_object_metadata(scale)}]
        metadata = {"resourceVersion": scale["metadata"]["resourceVersion"]}
        return {**build_table_object(_COLUMNS, rows), "metadata": metadata}

    async def update(
        self, target: ResourceRequest, content: bytes, content_type: str, options: WriteOptions
    ) -> Response:
        """Update or patch the `Scale` of an object. Raises `StatusError`."""
        body = await decode_body(content, content_type)
        sent, options.patch_weight = body.value, estimate_patch_cpu_cost(body)
        if content_type.startswith(APPLY_PATCH):
            return await self._server_side_apply_scale(target, body.as_json_object(), options)

        custom, scale_kind = target.kind.custom, _scale_subresource_kind(target.kind)
        options.strict_errors += body.strict_errors
        patch = (
            patcher_for_content_type(target.kind, sent, content_type, scale_kind)
            if target.verb == "patch"
            else lambda _: sent
        )

        def set_replicas_from_scale(obj: Object) -> Object:
            scale, replicas = _decode_scale(
                target, patch(to_scale_subresource(obj, custom)), options
            )
            check_uid_precondition(target, scale["metadata"], obj["metadata"])
            version = scale["metadata"].get("resourceVersion", "")
            metadata = {**obj["metadata"], "resourceVersion": version}
            return with_replicas({**obj, "metadata": metadata}, replicas, custom)

        obj = await self._registry.update(target.kind, target.key, set_replicas_from_scale, options)
        return _scale_response(to_scale_subresource(obj, custom))

    async def _server_side_apply_scale(
        self, target: ResourceRequest, sent: Object, options: WriteOptions
    ) -> Response:
        """Server-side apply a `Scale`, by applying its replica count to the parent object."""
        kind = target.kind
        if (sent.get("apiVersion"), sent.get("kind")) != ("autoscaling/v1", "Scale"):
            message = f"invalid object type: {sent.get('apiVersion')}, Kind={sent.get('kind')}"
            raise bad_request(message)
        scale, replicas = _decode_scale(target, sent, options)
        metadata = {"namespace": target.namespace, "name": target.name}
        # Permission to scale does not cover the parent's labels, finalizers or owners.
        for precondition in scale["metadata"].keys() & {"uid", "resourceVersion"}:
            metadata[precondition] = scale["metadata"][precondition]
        config = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata}
        if "replicas" in (sent.get("spec") or {}):
            config = with_replicas({**config, "spec": {}}, replicas, kind.custom)
        obj, _ = await server_side_apply(self._registry, kind, target.key, config, options)
        return _scale_response(to_scale_subresource(obj, kind.custom))


def _scale_response(scale: Object) -> Response:
    """Return a `Scale` as a JSON response, omitting `spec.replicas` if 0, as upstream does."""
    return json_response(scale if scale["spec"]["replicas"] else {**scale, "spec": {}})


def _scale_subresource_kind(parent: ResourceKind) -> ResourceKind:
    """Return the `ResourceKind` of `parent`'s `scale` subresource: an `autoscaling/v1` Scale."""
    return ResourceKind("autoscaling", "v1", parent.resource, "Scale", parent.is_namespaced, ())


def _decode_scale(
    target: ResourceRequest, sent: object, options: WriteOptions
) -> tuple[Object, int]:
    """Decode and validate a `Scale`, and also return its replica count. Raises `StatusError`."""
    if not isinstance(sent, dict):
        raise bad_request("a scale is an object")
    scale_kind = _scale_subresource_kind(target.kind)
    scale = decode_request_object(scale_kind, sent, options)
    ensure_name_and_namespace_match_url(scale_kind, scale, *target.key)
    if (replicas := scale["spec"].get("replicas", 0)) < 0:
        errors = FieldErrorList()
        errors.invalid("spec.replicas", replicas, NOT_NEGATIVE)
        raise invalid(scale_kind, target.name, errors)
    return scale, replicas
