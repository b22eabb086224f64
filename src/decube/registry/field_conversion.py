"""Converts objects to the API versions of their field managers, like `versionConverter`.

A `managedFields` entry names fields by their paths in its own version, which a conversion webhook
can rename. The field manager is synchronous and may run in a thread, so it cannot call the webhook.
It raises `_ConversionRequired` instead, and `offload_with_conversions` runs it again once the
result is cached. That takes a few runs for each version of the CRD that has a manager.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.kit.offload import offload
from decube.kube.errors import StatusError
from decube.registry.custom.compiled_schema import get_compiled_schema
from decube.registry.field_manager import merge_schema_of_kind
from decube.registry.patches.managed.typed_values import ServerSideApplyKindSchema

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.patches.managed.shapes import MergeSchema
    from decube.registry.webhooks.conversion import CustomResourceConverter


class _ConversionRequired(Exception):
    def __init__(self, call_webhook: Callable[[], Awaitable[None]]) -> None:
        super().__init__("an object has not been converted yet")
        self.call_webhook = call_webhook


async def offload_with_conversions[**P, T](
    weight: int, function: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs
) -> T:
    """Like `offload`, for a repeatable function that uses a `ConvertingKindSchema`."""
    while True:
        try:
            return await offload(weight, function, *arguments, **keywords)
        except _ConversionRequired as required:
            await required.call_webhook()


class ConvertingKindSchema(ServerSideApplyKindSchema):
    """The schemas of a CRD with a conversion webhook, and the conversions of one write."""

    def __init__(self, kind: ResourceKind, name: str, converter: CustomResourceConverter) -> None:
        schema = merge_schema_of_kind(kind)
        super().__init__(schema.shape, schema.empty)
        self._kind = kind
        self._name = name
        self._versions = kind.custom.all_versions if kind.custom else {}
        self._converter = converter
        self._results: dict[tuple[bytes, str], Object | StatusError] = {}

    def other_versions(self, entries: Iterable[Object]) -> list[str]:
        """Return the API versions of `managedFields` entries, except that of the request.

        An entry of a version that the CRD has lost is not converted. Kubernetes fails each apply.
        """
        versions = {entry["apiVersion"] for entry in entries} & self._versions.keys()
        return sorted(versions - {self._kind.api_version})

    def shape_in(self, api_version: str) -> MergeSchema:
        """Return the schema of an API version, or the request's if the CRD lacks that version."""
        version = self._versions.get(api_version)
        if version is None or api_version == self._kind.api_version:
            return self.shape
        return get_compiled_schema(version).server_side_apply_schema.shape

    def convert(self, item: Object, api_version: str) -> Object:
        """Return an object in an API version, which need not be served. Raises `StatusError`."""
        if item["apiVersion"] == api_version:
            return item
        # Pruning can have removed all metadata.
        item = {**item, "metadata": {"name": self._name, **(item.get("metadata") or {})}}
        key = msgspec.json.encode(item, order="sorted"), api_version

        async def call_webhook() -> None:
            try:
                # A default would look like a field that pruning has kept.
                (self._results[key],) = await self._converter.convert(
                    self._kind, [item], api_version, is_raw=True
                )
            except StatusError as error:
                self._results[key] = error

        if (result := self._results.get(key)) is None:
            raise _ConversionRequired(call_webhook)
        if isinstance(result, StatusError):
            raise result
        return result
