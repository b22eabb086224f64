"""Requests in the version of their kind that a webhook or policy wants."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.parts.orchestrator.registry.admission.requests import in_version

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.requests import AdmissionRequest
    from decube.parts.orchestrator.registry.custom.conversion import Converter


async def request_in(
    request: AdmissionRequest, kind: ResourceKind, converter: Converter
) -> AdmissionRequest:
    """Return a request whose objects are converted, if their kind has a webhook for that.

    Raises `Refused`.
    """
    if not _is_converted(kind, request.item or request.old):
        return request
    item, old = [
        None if one is None else (await converter.convert(kind, [one], kind.api_version))[0]
        for one in (request.item, request.old)
    ]
    return msgspec.structs.replace(request, item=item, old=old)


async def object_in(item: Object, kind: ResourceKind, converter: Converter) -> Object:
    """Return a changed object in the version of a request again. Raises `Refused`."""
    if _is_converted(kind, item):
        (item,) = await converter.convert(kind, [item], kind.api_version)
    return in_version(item, kind) or item


def _is_converted(kind: ResourceKind, item: Object | None) -> bool:
    if kind.custom is None or kind.custom.conversion is None or item is None:
        return False
    return bool(item["kind"] == kind.kind and item["apiVersion"] != kind.api_version)
