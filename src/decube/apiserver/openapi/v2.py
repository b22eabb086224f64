"""Serves `/openapi/v2`: one Swagger document for built-in, custom and aggregated kinds.

Terraform looks up types in it, and kubectl validates manifests with a `List` against it.

The document has megabytes, so it is never kept. It is assembled in a thread from *fragments*: one
for all built-in kinds, one for each custom kind, and one for all aggregated APIs. A fragment is
encoded when it is first needed, and cached compressed.
"""

from __future__ import annotations

import gzip
import struct
import zlib
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from weakref import WeakKeyDictionary

import msgspec
import structlog

from decube.apiserver.http.responses import (
    REVALIDATE,
    Response,
    compute_etag,
    etag_conditional_response,
    gzip_response,
)
from decube.apiserver.openapi import v2_protobuf
from decube.apiserver.openapi.custom_resources import custom_resource_schemas
from decube.apiserver.openapi.v2_paths import SCALE_DEFINITION, openapi_v2_paths_for_kind
from decube.apiserver.openapi.v2_schemas import kind_schema_to_v2
from decube.kit.http.negotiation import accepts_gzip
from decube.kit.offload import HUGE, offload
from decube.kube import schema
from decube.kube.kinds import built_in_kinds

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from decube.apiserver.http.request import ApiRequest
    from decube.kube.custom_types import CustomResourceVersion
    from decube.kube.kinds import ResourceKind

_DEFINITIONS_FILE: Final = "v2_definitions.gz"
_HEAD: Final = {"swagger": "2.0", "info": {"title": "Kubernetes", "version": "v1.37"}}
_SECTIONS: Final = ("paths", "definitions", "parameters")
_log = structlog.get_logger("decube.kubernetes")

_Fragment = tuple[bytes, ...]
"""The encoded and compressed members of each of `_SECTIONS`."""


class _OpenApiV2Serializer(NamedTuple):
    """The content type and encoder functions of one `/openapi/v2` format: JSON or protobuf."""

    content_type: bytes
    encode_swagger_map_entries: Callable[[str, Mapping[str, Any]], bytes]
    encode_document: Callable[[Mapping[str, Any], Mapping[str, Sequence[bytes]]], bytes]


def _encode_json_object_members(_section: str, members: Mapping[str, Any]) -> bytes:
    return msgspec.json.encode(members)[1:-1]


def _encode_json_document(
    head: Mapping[str, Any], sections: Mapping[str, Sequence[bytes]]
) -> bytes:
    joined = {
        name: msgspec.Raw(b"{%s}" % b",".join(filter(None, members)))
        for name, members in sections.items()
    }
    return msgspec.json.encode({**head, **joined})


_JSON: Final = _OpenApiV2Serializer(
    b"application/json", _encode_json_object_members, _encode_json_document
)
_PROTOBUF: Final = _OpenApiV2Serializer(
    b"application/com.github.proto-openapi.spec.v2.v1.0+protobuf",
    v2_protobuf.encode_swagger_map_entries,
    v2_protobuf.encode_document,
)
_custom_fragments: Final[
    WeakKeyDictionary[CustomResourceVersion, dict[_OpenApiV2Serializer, _Fragment]]
] = WeakKeyDictionary()


async def openapi_v2_response(
    request: ApiRequest, kinds: Iterable[ResourceKind], aggregated: tuple[bytes, ...] = ()
) -> Response:
    """Serve `/openapi/v2` as JSON or protobuf, or 304 if `If-None-Match` has its ETag.

    `aggregated` has the documents of extension API servers, in JSON.
    """
    wire_format = _PROTOBUF if "proto-openapi" in request.header(b"accept") else _JSON
    may_compress = accepts_gzip(request.header(b"accept-encoding"))
    cached_tags = request.header(b"if-none-match")
    served = tuple(kinds)

    def build(fragments: list[_Fragment]) -> Response:
        body = _merge_partial_openapi_specs(wire_format, fragments)
        if not may_compress:
            return Response(200, body, wire_format.content_type)
        return gzip_response(body, wire_format.content_type)

    def respond() -> Response:
        fragments = _collect_partial_openapi_specs(wire_format, served, aggregated)
        tag = compute_etag(b"".join(part for fragment in fragments for part in fragment))
        return etag_conditional_response(cached_tags, tag, REVALIDATE, lambda: build(fragments))

    return await offload(HUGE, respond)


def _collect_partial_openapi_specs(
    wire_format: _OpenApiV2Serializer, kinds: Iterable[ResourceKind], aggregated: tuple[bytes, ...]
) -> list[_Fragment]:
    fragments = [_encode_built_in_kinds_openapi(wire_format)]
    for kind in kinds:
        if kind.custom is not None:
            cached = _custom_fragments.setdefault(kind.custom, {})
            if wire_format not in cached:
                cached[wire_format] = _encode_custom_resource_openapi(wire_format, kind)
            fragments.append(cached[wire_format])
    if aggregated:
        fragments += _encode_extension_servers_openapi(wire_format, aggregated)
    return fragments


def _merge_partial_openapi_specs(
    wire_format: _OpenApiV2Serializer, fragments: Sequence[_Fragment]
) -> bytes:
    sections = {
        name: [zlib.decompress(fragment[index]) for fragment in fragments]
        for index, name in enumerate(_SECTIONS)
    }
    return wire_format.encode_document(_HEAD, sections)


def _encode_and_compress_partial_spec(
    wire_format: _OpenApiV2Serializer, document: Mapping[str, Mapping[str, Any]]
) -> _Fragment:
    return tuple(
        zlib.compress(wire_format.encode_swagger_map_entries(name, document.get(name, {})))
        for name in _SECTIONS
    )


class _GroupVersionKindExtension(msgspec.Struct):
    kinds: tuple[dict[str, str], ...] = msgspec.field(
        name="x-kubernetes-group-version-kind", default=()
    )


def _read_built_in_definitions() -> dict[str, msgspec.Raw]:
    """Return the built-in OpenAPI definitions as raw JSON, to keep memory usage low."""
    content = gzip.decompress(schema.DIRECTORY.joinpath("openapi", _DEFINITIONS_FILE).read_bytes())
    return msgspec.json.decode(content, type=dict[str, msgspec.Raw])


@cache
def _encode_built_in_kinds_openapi(wire_format: _OpenApiV2Serializer) -> _Fragment:
    definitions = _read_built_in_definitions()
    names = {
        (f"{kind['group']}/{kind['version']}".removeprefix("/"), kind["kind"]): name
        for name, definition in definitions.items()
        for kind in msgspec.json.decode(definition, type=_GroupVersionKindExtension).kinds
    }
    paths = {
        path: msgspec.Raw(msgspec.json.encode(item))
        for kind in built_in_kinds()
        for path, item in openapi_v2_paths_for_kind(kind, names)
    }
    return _encode_and_compress_partial_spec(
        wire_format, {"paths": paths, "definitions": definitions}
    )


def _encode_custom_resource_openapi(
    wire_format: _OpenApiV2Serializer, kind: ResourceKind
) -> _Fragment:
    schemas = custom_resource_schemas(kind)
    name, list_name = schemas
    names = {
        (kind.api_version, kind.kind): name,
        (kind.api_version, kind.list_kind): list_name,
        ("autoscaling/v1", "Scale"): SCALE_DEFINITION,
    }
    definitions = {name: kind_schema_to_v2(definition) for name, definition in schemas.items()}
    paths = dict(openapi_v2_paths_for_kind(kind, names))
    return _encode_and_compress_partial_spec(
        wire_format, {"paths": paths, "definitions": definitions}
    )


class _ExtensionServerOpenApiDocument(msgspec.Struct):
    paths: dict[str, msgspec.Raw] = {}
    definitions: dict[str, msgspec.Raw] = {}
    parameters: dict[str, msgspec.Raw] = {}


@lru_cache(maxsize=2)
def _encode_extension_servers_openapi(
    wire_format: _OpenApiV2Serializer, documents: tuple[bytes, ...]
) -> list[_Fragment]:
    """Encode the OpenAPI paths and definitions of extension API servers, like `MergeSpecs`.

    Each server repeats definitions such as `ObjectMeta`. Of entries with one name, the first wins.
    """
    names = {("definitions", name) for name in _read_built_in_definitions()}
    groups = {kind.group for kind in built_in_kinds()}
    fragments = []
    for content in documents:
        try:
            document = msgspec.json.decode(content, type=_ExtensionServerOpenApiDocument)
            document.paths = {
                path: item
                for path, item in document.paths.items()
                if path.startswith("/apis/") and path.split("/")[2] not in groups
            }
            added = {
                section: {
                    name: raw for name, raw in members.items() if (section, name) not in names
                }
                for section, members in msgspec.structs.asdict(document).items()
            }
            fragments.append(_encode_and_compress_partial_spec(wire_format, added))
        except (ValueError, TypeError, AttributeError, RecursionError, struct.error) as error:
            _log.warning("the OpenAPI document of an APIService is invalid", error=str(error))
            continue
        names.update((section, name) for section, members in added.items() for name in members)
    return fragments
