"""Decodes the object of a write request, and applies the request's `fieldValidation`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.errors import StatusError, bad_request, invalid
from decube.kube.field_errors import OMITTED, FieldErrorList
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.types import go_struct_name_of_kind
from decube.kube.schema.values import JsonUnmarshalError
from decube.kube.validation.decoding import decode_and_list_unknown_fields, strict_decoding_error
from decube.registry.custom.compiled_schema import get_compiled_schema
from decube.registry.storage.rows import without_update_timestamp
from decube.registry.upgrade_marks import drop_forged_marks

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind, Subresource
    from decube.kube.metadata import Object
    from decube.registry.options import WriteOptions


def decode_request_object(
    kind: ResourceKind, sent: Object, options: WriteOptions, stored: Object | None = None
) -> Object:
    """Decode a request's object against the schema of its kind. Raises `StatusError`."""
    sent, custom = without_update_timestamp(kind, sent), kind.custom
    decode_custom = None if custom is None else get_compiled_schema(custom).prune_and_default
    try:
        decoded, problems = decode_and_list_unknown_fields(kind, sent, stored, decode_custom)
        if problems and custom is not None and stored is not None:
            # The client is not to blame for stored fields that the CRD has dropped since.
            outdated = set(decode_and_list_unknown_fields(kind, stored, None, decode_custom)[1])
            problems = [problem for problem in problems if problem not in outdated]
        reject_or_warn_on_unknown_fields(kind, [*problems, *options.strict_errors], options)
    except StatusError as error:
        if not options.is_patch or error.reason != "BadRequest":
            raise
        # The request itself is well-formed.
        errors = FieldErrorList()
        errors.invalid("patch", OMITTED, error.message)
        raise invalid(kind, sent["metadata"]["name"], errors) from error
    if stored and not options.is_applied and sent["metadata"].get("managedFields") == []:
        # Decoding drops empty lists, but this one clears the managers.
        decoded["metadata"] = {**decoded["metadata"], "managedFields": []}
    if options.user is not None:
        options.add_warnings(drop_forged_marks(decoded, stored or {}))
    return decoded


def decode_subresource_body(body_type: ResourceKind | Subresource, sent: Object) -> Object:
    """Decode an object that is never stored, such as an Eviction. Raises `StatusError`."""
    api_version, kind = body_type.api_version, body_type.kind
    try:
        return normalize_json_as_go_struct(
            {**sent, "apiVersion": api_version, "kind": kind},
            go_struct_name_of_kind(api_version, kind),
            UnknownFieldCollector(),
        )
    except JsonUnmarshalError as error:
        version = api_version.rpartition("/")[2]
        message = f'{kind} in version "{version}" cannot be handled as a {kind}: {error}'
        raise bad_request(message) from error


def reject_or_warn_on_unknown_fields(
    kind: ResourceKind, problems: list[str], options: WriteOptions
) -> None:
    """Reject, warn about or ignore unknown and duplicate fields, as `fieldValidation` says."""
    if not problems or options.validation == "Ignore":
        return
    if options.validation == "Strict":
        raise strict_decoding_error(kind, problems)
    options.warnings += problems
