"""Content negotiation: decodes JSON, YAML and protobuf bodies, and parses `Accept`."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from decube.kit.documents.json_reader import check_limits, decode_json
from decube.kit.documents.limits import TooLarge
from decube.kit.offload import LARGE, estimate_json_cost, offload
from decube.kit.text import decode
from decube.kube.errors import StatusError, bad_request
from decube.kube.schema import protobuf
from decube.kube.schema.json_values import whole_float_as_int

if TYPE_CHECKING:
    from decube.kit.documents.yaml_parser import DuplicateKey
    from decube.kube.metadata import Object

_PROTOBUF: Final = protobuf.MEDIA_TYPE
_JSON: Final = ("application/json", "", "*/*")
_YAML: Final = "application/yaml"
APPLY_PATCH: Final = "application/apply-patch+yaml"
STRATEGIC_PATCH: Final = "application/strategic-merge-patch+json"
# Unlike `float`, the decoder rejects a number that is out of range.
_WHOLE_FLOATS_AS_INTS: Final = msgspec.json.Decoder(
    float_hook=lambda text: whole_float_as_int(msgspec.json.decode(text))
)
# How many bytes cost as much to decode as one JSON value, the unit of `kit.offload`.
_PROTOBUF_BYTES: Final = 8
_YAML_BYTES: Final = 8
_ACCEPT_HEADERS_MAX: Final = 32
Representation = Literal["object", "Table", "PartialObjectMetadata"]
_ACCEPTED_JSON: Final = frozenset({"application/json", "application/*", "*/*", ""})


class DecodedRequestBody(msgspec.Struct):
    """A parsed request body (`value`), and its duplicate-field errors (`strict_errors`).

    `weight` is the estimated CPU cost of processing the body, which decides whether `kit.offload`
    moves that work to a thread.
    """

    value: Any
    strict_errors: list[str]
    weight: int = 0

    def as_json_object(self) -> Object:
        """Return the body, which must be a JSON object. Raises `StatusError`."""
        if not isinstance(self.value, dict):
            raise bad_request("the body is not an object")
        return self.value


async def decode_body(
    content: bytes, content_type: str, *, is_custom_resource: bool = False
) -> DecodedRequestBody:
    """Decode a body by its content type, in a thread if it is large. Raises `StatusError`."""
    media_type = content_type.partition(";")[0].strip().lower()
    if not content:
        raise bad_request("the request has no body")
    try:
        if media_type == _PROTOBUF:
            weight = len(content) // _PROTOBUF_BYTES
            return await offload(weight, _decode_protobuf, content)
        if media_type in (_YAML, APPLY_PATCH):
            return await _decode_json_or_yaml_body(content)
        if media_type in _JSON or media_type.endswith("+json"):
            is_untyped = is_custom_resource or media_type == STRATEGIC_PATCH
            return await _decode_json_body(content, is_untyped=is_untyped)
    except KeyError as error:
        raise bad_request(f"no kind {error.args[0]} is registered") from error
    except TooLarge as error:
        raise StatusError("RequestEntityTooLarge", f"the body is too large: {error}") from error
    except (ValueError, msgspec.MsgspecError) as error:
        raise bad_request(f"the body of the request cannot be read: {error}") from error
    raise StatusError(
        "UnsupportedMediaType",
        "the body of the request was in an unknown format - accepted media types include: "
        f"application/json, {_YAML}, {_PROTOBUF}",
    )


def estimate_patch_cpu_cost(body: DecodedRequestBody) -> int:
    """Estimate the CPU cost of applying a patch, to decide whether it runs in a thread."""
    operations = body.value if isinstance(body.value, list) and body.weight < LARGE else ()
    has_copy = any(
        isinstance(operation, dict) and operation.get("op") == "copy" for operation in operations
    )
    return body.weight + LARGE * has_copy


def _decode_protobuf(content: bytes) -> DecodedRequestBody:
    converted = protobuf.protobuf_to_json(content)
    check_limits(converted)
    try:
        value = msgspec.json.decode(converted)  # Protobuf has no duplicate fields to look for.
    except msgspec.DecodeError:
        value = decode_json(converted)[0]
    return DecodedRequestBody(value, [], estimate_json_cost(converted))


async def _decode_json_or_yaml_body(content: bytes) -> DecodedRequestBody:
    """Decode a request body as JSON, which is faster, and fall back to YAML."""
    # Fall back even if a JSON limit is exceeded: brackets in YAML strings may have counted.
    with suppress(ValueError):
        if (
            content.lstrip().startswith(b"{")
            and not (body := await _decode_json_body(content, is_untyped=True)).strict_errors
        ):
            return body
    # Always offload: YAML aliases can expand a tiny document to a large one.
    return await offload(LARGE + len(content) // _YAML_BYTES, _decode_yaml, content)


def _decode_yaml(content: bytes) -> DecodedRequestBody:
    from decube.kit.documents.manifests import KUBECTL  # noqa: PLC0415 - few need it
    from decube.kit.documents.yaml_reader import parse_documents  # noqa: PLC0415

    duplicates: list[DuplicateKey] = []
    documents = parse_documents(decode(content), KUBECTL, repeated=duplicates, is_request=True)
    if len(documents) > 1:
        raise ValueError("it has several documents")
    strict_errors = [f'line {key.line}: key "{key.name}" already set in map' for key in duplicates]
    body = DecodedRequestBody(documents[0] if documents else None, strict_errors)
    encoded = msgspec.json.encode(body.value)
    check_limits(encoded)
    body.weight = estimate_json_cost(encoded)
    return body


async def _decode_json_body(content: bytes, *, is_untyped: bool) -> DecodedRequestBody:
    weight = estimate_json_cost(content)
    decode_text = _decode_untyped_json if is_untyped else decode_json
    value, duplicates = await offload(weight, decode_text, content)
    return DecodedRequestBody(value, [f'duplicate field "{path}"' for path in duplicates], weight)


def _decode_untyped_json(content: bytes) -> tuple[Any, list[str]]:
    """Turn 80.0 into 80, as happens to a body that Kubernetes reads into untyped maps."""
    return decode_json(content, _WHOLE_FLOATS_AS_INTS)


def prefers_protobuf(accept: str) -> bool:
    """Return whether kube-apiserver would respond with protobuf to this `Accept` header."""
    return accept.startswith(_PROTOBUF)


def prefers_partial_object_metadata(accept: str) -> bool:
    """Return whether the first choice of `Accept` is `PartialObjectMetadata`, in any encoding."""
    return ";as=PartialObjectMetadata" in accept.partition(",")[0]


def prefers_table(accept: str) -> bool:
    """Return whether negotiation selects a `Table`. It never raises: a write has happened."""
    try:
        return "as=Table" in accept and negotiate_object_table_or_metadata(accept) == "Table"
    except StatusError:
        return False


def prefers_protobuf_partial_object_metadata(accept: str) -> bool:
    """Return whether `Accept` wants `PartialObjectMetadata` as protobuf, then JSON (client-go)."""
    preferred, _, fallbacks = accept.partition(",")
    return (
        prefers_protobuf(preferred)
        and prefers_partial_object_metadata(preferred)
        and "v=v1" in preferred.split(";")
        and prefers_partial_object_metadata(fallbacks)
    )


@lru_cache(_ACCEPT_HEADERS_MAX)
def negotiate_object_table_or_metadata(accept: str) -> Representation:
    """Return what `Accept` asks for: objects, a `Table`, or `PartialObjectMetadata`.

    Raises a 406 `StatusError` if no media type is supported.
    """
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
    if accept.strip().lower() == _PROTOBUF:
        return "object"  # For a kind without protobuf, client-go also decodes JSON.
    raise StatusError(
        "NotAcceptable",
        "only the following media types are accepted: application/json",
    )
