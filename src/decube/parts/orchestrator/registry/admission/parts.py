"""Reviews of subresources whose body is another object than the whole: the scale."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.model.errors import bad_request
from decube.parts.orchestrator.model.schema.reading import Unknown, read
from decube.parts.orchestrator.model.schema.types import type_of
from decube.parts.orchestrator.model.schema.values import WrongType
from decube.parts.orchestrator.registry.scales import scale_of, scaled

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.requests import AdmissionRequest

_SCALE: Final = "scale"


def request_about_part(request: AdmissionRequest) -> AdmissionRequest:
    """Return a request with the objects that its URL has."""
    if request.client.subresource != _SCALE or request.item is None or request.old is None:
        return request
    custom = request.kind.custom
    item, old = scale_of(request.item, custom), scale_of(request.old, custom)
    return msgspec.structs.replace(request, item=item, old=old)


def use_part(request: AdmissionRequest, part: AdmissionRequest) -> None:
    """Change the object of a request as the review changed its part."""
    if part is request or request.item is None or part.item is None:
        return
    custom, number = request.kind.custom, part.item["spec"].get("replicas", 0)
    if number != scale_of(request.item, custom)["spec"]["replicas"]:
        request.item = scaled(request.item, number, custom)


def complete_part(patched: Object) -> Object:
    """Return a changed part in its canonical form. Raises `Refused`."""
    try:
        return read(patched, type_of(patched["apiVersion"], patched["kind"]), Unknown())
    except (WrongType, KeyError) as error:
        raise bad_request(f"the changed object cannot be read: {error}") from error
