"""The form in which a client wants objects: complete, as tables for people, or only metadata."""

from __future__ import annotations

from typing import Final, Literal

from decube.parts.orchestrator.model.errors import StatusError

Representation = Literal["object", "Table", "PartialObjectMetadata"]
_ACCEPTED_JSON: Final = frozenset({"application/json", "application/*", "*/*", ""})


def negotiate_representation(accept: str) -> Representation:
    """Return the first supported representation in an `Accept` header. Raises `StatusError`."""
    for media_range in accept.split(","):
        media_type, *parameters = (field.strip() for field in media_range.split(";"))
        if media_type.lower() not in _ACCEPTED_JSON:
            continue
        options = dict(field.partition("=")[::2] for field in parameters)
        requested = options.get("as", "")
        if requested == "Table" and options.get("g") == "meta.k8s.io":
            return "Table"
        if requested in ("PartialObjectMetadata", "PartialObjectMetadataList"):
            return "PartialObjectMetadata"
        if not requested:
            return "object"
    raise StatusError(
        "NotAcceptable",
        "only the following media types are accepted: application/json",
    )
