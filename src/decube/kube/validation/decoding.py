"""Decodes a client's object into the form that Kubernetes stores, and finds unknown fields."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.documents.limits import TooLarge
from decube.kube.errors import StatusError, bad_request
from decube.kube.schema.decoder import (
    UnknownFieldCollector,
    normalize_json_as_go_struct,
    unchanged_top_level_fields,
)
from decube.kube.schema.types import go_struct_name_of_kind
from decube.kube.schema.values import JsonUnmarshalError

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object


def decode_and_list_unknown_fields(
    kind: ResourceKind,
    sent: Object,
    stored: Object | None = None,
    decode_custom: Callable[[Object, UnknownFieldCollector], Object] | None = None,
) -> tuple[Object, list[str]]:
    """Decode a client's object; also return a message per unknown field. Raises `StatusError`.

    In an update of a built-in kind, a top-level field such as `spec` that equals the `stored`
    object's is copied instead of decoded again. For a custom resource, `decode_custom` is the
    function that prunes and defaults the whole object by its CRD's schema.
    """
    given = (sent.get("apiVersion") or kind.api_version, sent.get("kind") or kind.kind)
    if given not in ((kind.api_version, kind.kind), (f"{kind.group}/{kind.version}", kind.kind)):
        raise bad_request(
            f"the API version in the data ({given[0]}) and kind ({given[1]}) do not match the "
            f"expected API version ({kind.api_version}) and kind ({kind.kind})"
        )
    unknown = UnknownFieldCollector()
    same = (
        {}
        if stored is None or kind.custom is not None
        else unchanged_top_level_fields(sent, stored)
    )
    changed = {name: value for name, value in sent.items() if name not in same} if same else sent
    try:
        if decode_custom is None:
            decoded = normalize_json_as_go_struct(
                changed, go_struct_name_of_kind(kind.api_version, kind.kind), unknown
            )
        else:
            decoded = decode_custom(sent, unknown)
    except TooLarge as error:
        raise StatusError("RequestEntityTooLarge", f"the object is too large: {error}") from error
    except JsonUnmarshalError as error:
        raise _undecodable_object_error(kind, str(error)) from error
    item = {**decoded, **same, "kind": kind.kind, "apiVersion": kind.api_version}
    if not unknown:
        return item, []
    paths = unknown.dotted_paths
    if decode_custom is not None:
        paths.sort(key=lambda path: "" if path.startswith("metadata.") else path)
    return item, [f'unknown field "{path}"' for path in paths]


def strict_decoding_error(kind: ResourceKind, problems: list[str]) -> StatusError:
    """Return the error for unknown or duplicate fields with `fieldValidation=Strict`."""
    return _undecodable_object_error(kind, f"strict decoding error: {', '.join(problems)}")


def _undecodable_object_error(kind: ResourceKind, detail: str) -> StatusError:
    return bad_request(
        f'{kind.kind} in version "{kind.version}" cannot be handled as a {kind.kind}: {detail}'
    )
