"""The form in which a client wants objects: complete, as tables for people, or only metadata."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

from decube.parts.orchestrator.model.errors import StatusError

Form = Literal["object", "Table", "PartialObjectMetadata"]
_JSON: Final = frozenset({"application/json", "application/*", "*/*", ""})


class Wanted(NamedTuple):
    """A form, and whether the answer may be an object without it."""

    form: Form = "object"


def wanted_form(accept: str) -> Wanted:
    """Return the first form of an `Accept` header that the API has. Raises `StatusError`."""
    for choice in accept.split(","):
        media, *parameters = (part.strip() for part in choice.split(";"))
        if media.lower() not in _JSON:
            continue
        options = dict(part.partition("=")[::2] for part in parameters)
        form = options.get("as", "")
        if form == "Table" and options.get("g") == "meta.k8s.io":
            return Wanted("Table")
        if form in ("PartialObjectMetadata", "PartialObjectMetadataList"):
            return Wanted("PartialObjectMetadata")
        if not form:
            return Wanted()
    raise StatusError(
        "NotAcceptable",
        "only the following media types are accepted: application/json",
    )
