"""The subresource `scale`: how many copies an object wants, in one form for all kinds."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.accept import wanted_form
from decube.parts.orchestrator.apiserver.answers import Answer, json_answer
from decube.parts.orchestrator.apiserver.bodies import APPLY, patch_weight, read_body
from decube.parts.orchestrator.apiserver.tables.answers import partial, table_of
from decube.parts.orchestrator.apiserver.tables.columns import AGE, NAME, Column, at
from decube.parts.orchestrator.model.errors import bad_request, invalid
from decube.parts.orchestrator.model.field_errors import NOT_NEGATIVE, FieldErrors
from decube.parts.orchestrator.registry.apply import apply
from decube.parts.orchestrator.registry.patches.json_patch import apply_json_patch
from decube.parts.orchestrator.registry.patches.merge_patch import apply_merge_patch
from decube.parts.orchestrator.registry.scale import scale_of, with_replicas

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.options import WriteOptions
    from decube.parts.orchestrator.registry.service import Registry

_COLUMNS: Final = (
    NAME,
    Column("Desired", at("spec.replicas", 0), "integer"),
    Column("Available", at("status.replicas", 0), "integer"),
    AGE,
)
_OPERATIONS: Final = "application/json-patch+json"


class Scaling:
    """Reads and changes scales."""

    def __init__(self, resources: Registry, clock: Clock) -> None:
        self._resources = resources
        self._clock = clock

    async def get(self, target: Target, accept: str) -> Answer:
        """Answer with the scale of an object. Raises `Refused`."""
        item = await self._resources.get(target.kind, *target.place)
        scale = scale_of(item, target.kind.custom)
        if wanted_form(accept).form != "Table":
            return json_answer(scale)
        cells = [column.cell(scale, self._clock.now()) for column in _COLUMNS]
        return json_answer(table_of(_COLUMNS, [{"cells": cells, "object": partial(scale)}]))

    async def change(
        self, target: Target, content: bytes, content_type: str, options: WriteOptions
    ) -> Answer:
        """Replace or patch the scale of an object. Raises `Refused`."""
        body = await read_body(content, content_type)
        sent, options.patch_weight = body.value, patch_weight(body)
        if content_type.startswith(APPLY):
            return await self._apply(target, sent, options)

        custom = target.kind.custom

        def change(item: Object) -> Object:
            before = scale_of(item, custom)
            if target.verb == "update":
                after = sent
            elif content_type.startswith(_OPERATIONS):
                after = apply_json_patch(before, sent)
            else:
                after = apply_merge_patch(before, sent)
            version = after.get("metadata", {}).get("resourceVersion", "")
            metadata = {**item["metadata"], "resourceVersion": version}
            return with_replicas({**item, "metadata": metadata}, _replicas(target, after), custom)

        item = await self._resources.update(target.kind, target.place, change, options)
        return json_answer(scale_of(item, custom))

    async def _apply(self, target: Target, sent: Any, options: WriteOptions) -> Answer:  # noqa: ANN401
        """Apply a scale: the same as to apply the number of replicas to the object."""
        number, kind = _replicas(target, sent), target.kind
        if (sent.get("apiVersion"), sent.get("kind")) != ("autoscaling/v1", "Scale"):
            text = f"invalid object type: {sent.get('apiVersion')}, Kind={sent.get('kind')}"
            raise bad_request(text)
        place = {"namespace": target.namespace, "name": target.name}
        metadata = {**(sent.get("metadata") or {}), **place}
        config = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata}
        if "replicas" in sent.get("spec", {}):
            config = with_replicas({**config, "spec": {}}, number, kind.custom)
        item, _ = await apply(self._resources, kind, target.place, config, options)
        return json_answer(scale_of(item, kind.custom))


def _replicas(target: Target, scale: Any) -> int:  # noqa: ANN401 - what a client sent
    spec = scale.get("spec", {}) if isinstance(scale, dict) else None
    number = spec.get("replicas", 0) if isinstance(spec, dict) else None
    if type(number) is not int:
        raise bad_request("spec.replicas of a scale is a number")
    if number < 0:
        causes = FieldErrors()
        causes.invalid("spec.replicas", number, NOT_NEGATIVE)
        raise invalid(target.kind, target.name, causes)
    return number
