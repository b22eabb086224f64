"""Reads bodies in JSON, YAML and protobuf."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.document_limits import TooLarge
from decube.kit.json_documents import decode_json
from decube.kit.text_files import decode
from decube.parts.orchestrator.resources.errors import Refused, bad_request
from decube.parts.orchestrator.schema import protobuf

if TYPE_CHECKING:
    from decube.kit.yaml_values import RepeatedKey
    from decube.parts.orchestrator.resources.kinds import Object

PROTOBUF: Final = "application/vnd.kubernetes.protobuf"
_JSON: Final = ("application/json", "", "*/*")
_YAML: Final = "application/yaml"
APPLY: Final = "application/apply-patch+yaml"


class Body:
    """A body that was read. `faults` names the fields that it has twice."""

    def __init__(self, value: Any, faults: list[str]) -> None:  # noqa: ANN401 - any JSON
        self.value = value
        self.faults = faults

    def object(self) -> Object:
        """Return the object in the body. Raises `Refused`."""
        if not isinstance(self.value, dict):
            raise bad_request("the body is not an object")
        return self.value


def read_body(content: bytes, content_type: str) -> Body:
    """Read a body. Raises `Refused`."""
    media = content_type.partition(";")[0].strip().lower()
    if not content:
        return Body({}, [])
    try:
        if media == PROTOBUF:
            return Body(protobuf.decode(content), [])
        if media in (_YAML, APPLY):
            return _read_yaml(content)
        if media in _JSON or media.endswith("+json"):
            return _read_json(content)
    except KeyError as error:
        raise bad_request(f"no kind {error.args[0]} is registered") from error
    except TooLarge as error:
        raise Refused("RequestEntityTooLarge", f"the body is too large: {error}") from error
    except (ValueError, msgspec.MsgspecError) as error:
        raise bad_request(f"the body of the request cannot be read: {error}") from error
    raise Refused(
        "UnsupportedMediaType",
        "the body of the request was in an unknown format - accepted media types include: "
        f"application/json, {_YAML}, {PROTOBUF}",
    )


def _read_yaml(content: bytes) -> Body:
    """Decode YAML. Most clients send it in the form of JSON, which is read faster."""
    try:
        body = _read_json(content)
        if not body.faults:
            return body
    except ValueError:
        pass  # the limits of JSON do not apply to the punctuation in YAML's texts
    from decube.kit.manifest_yaml import KUBECTL  # noqa: PLC0415 - few need it
    from decube.kit.yaml_documents import parse_documents  # noqa: PLC0415

    repeated: list[RepeatedKey] = []
    documents = parse_documents(decode(content), KUBECTL, repeated=repeated, is_request=True)
    if len(documents) > 1:
        raise ValueError("it has several documents")
    faults = [f'line {key.line}: key "{key.name}" already set in map' for key in repeated]
    return Body(documents[0] if documents else None, faults)


def _read_json(content: bytes) -> Body:
    value, repeated = decode_json(content)
    return Body(value, [f'duplicate field "{path}"' for path in repeated])
