"""Reads bodies in JSON, YAML and protobuf."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.document_limits import TooLarge
from decube.kit.json_documents import check_limits, decode_json
from decube.kit.offload import LARGE, offload, weigh
from decube.kit.text_files import decode
from decube.parts.orchestrator.model.errors import StatusError, bad_request
from decube.parts.orchestrator.model.schema import protobuf

if TYPE_CHECKING:
    from decube.kit.yaml_values import RepeatedKey
    from decube.parts.orchestrator.model.metadata import Object

PROTOBUF: Final = "application/vnd.kubernetes.protobuf"
_JSON: Final = ("application/json", "", "*/*")
_YAML: Final = "application/yaml"
APPLY: Final = "application/apply-patch+yaml"
# The bytes that weigh as much as a value of JSON.
_PROTOBUF_BYTES: Final = 8
_YAML_BYTES: Final = 8


class Body:
    """A body that was read. `faults` names the fields that it has twice.

    `weight` estimates the work of applying it as a patch; see `kit.offload`.
    """

    def __init__(self, value: Any, faults: list[str]) -> None:  # noqa: ANN401 - any JSON
        self.value = value
        self.faults = faults
        self.weight = 0

    def object(self) -> Object:
        """Return the object in the body. Raises `StatusError`."""
        if not isinstance(self.value, dict):
            raise bad_request("the body is not an object")
        return self.value


async def read_body(content: bytes, content_type: str) -> Body:
    """Read a body, in a thread if it is large. Raises `StatusError`."""
    media = content_type.partition(";")[0].strip().lower()
    if not content:
        return Body({}, [])
    try:
        if media == PROTOBUF:
            weight = len(content) // _PROTOBUF_BYTES
            return Body(await offload(weight, protobuf.decode, content), [])
        if media in (_YAML, APPLY):
            return await _read_yaml(content)
        if media in _JSON or media.endswith("+json"):
            return await _read_json(content)
    except KeyError as error:
        raise bad_request(f"no kind {error.args[0]} is registered") from error
    except TooLarge as error:
        raise StatusError("RequestEntityTooLarge", f"the body is too large: {error}") from error
    except (ValueError, msgspec.MsgspecError) as error:
        raise bad_request(f"the body of the request cannot be read: {error}") from error
    raise StatusError(
        "UnsupportedMediaType",
        "the body of the request was in an unknown format - accepted media types include: "
        f"application/json, {_YAML}, {PROTOBUF}",
    )


def patch_weight(body: Body) -> int:
    """Return the weight of a body as a change of an object. Copies can multiply its size."""
    operations = body.value if isinstance(body.value, list) and body.weight < LARGE else ()
    has_copy = any(isinstance(step, dict) and step.get("op") == "copy" for step in operations)
    return body.weight + LARGE * has_copy


async def _read_yaml(content: bytes) -> Body:
    """Decode YAML. Most clients send it in the form of JSON, which is read faster."""
    # Also if a limit of JSON is exceeded: that can be punctuation in the texts of YAML.
    with suppress(ValueError):
        if content.lstrip().startswith(b"{") and not (body := await _read_json(content)).faults:
            return body
    # Aliases can make the smallest text a large one.
    return await offload(LARGE + len(content) // _YAML_BYTES, _decode_yaml, content)


def _decode_yaml(content: bytes) -> Body:
    from decube.kit.manifest_yaml import KUBECTL  # noqa: PLC0415 - few need it
    from decube.kit.yaml_documents import parse_documents  # noqa: PLC0415

    repeated: list[RepeatedKey] = []
    documents = parse_documents(decode(content), KUBECTL, repeated=repeated, is_request=True)
    if len(documents) > 1:
        raise ValueError("it has several documents")
    faults = [f'line {key.line}: key "{key.name}" already set in map' for key in repeated]
    body = Body(documents[0] if documents else None, faults)
    encoded = msgspec.json.encode(body.value)
    check_limits(encoded)
    body.weight = weigh(encoded)
    return body


async def _read_json(content: bytes) -> Body:
    weight = weigh(content)
    value, repeated = await offload(weight, decode_json, content)
    body = Body(value, [f'duplicate field "{path}"' for path in repeated])
    body.weight = weight
    return body
