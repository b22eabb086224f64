"""Descriptions of the routes of keys."""

from __future__ import annotations

from typing import Final

from decube.parts.keys.api import shapes
from decube.parts.keys.api.rest import KEY, KEYS
from decube.parts.keys.service import LIMIT_DEFAULT, LIMIT_MAX
from decube.parts.keys.types import KeyInfo, KeyView
from decube.serving.rest.operations import BODY_ERRORS, STORE_ERRORS, Operation, Schema, json_of
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routes import Description

_TYPES: Final = (shapes.KeyList, shapes.KeyFound, shapes.KeyWrite, KeyInfo, KeyView)
_PARAMETERS: Final[dict[str, Schema]] = {
    "key": {
        "name": "key",
        "in": "query",
        "required": True,
        "description": r"The key. Bytes that cannot be printed are `\xNN`, and a backslash `\x5c`.",
        "schema": {"type": "string", "minLength": 1},
        "example": "greeting",
    },
    "prefix": {
        "name": "prefix",
        "in": "query",
        "description": "Only keys that start with this text, written like `key`.",
        "schema": {"type": "string"},
    },
    "revision": {
        "name": "revision",
        "in": "query",
        "description": "Read the store as it was at this revision; 0 means now.",
        "schema": {"type": "integer", "minimum": 0, "maximum": 10**18 - 1},
    },
    "keys_limit": {
        "name": "limit",
        "in": "query",
        "description": f"Maximum number of keys; 0 means {LIMIT_DEFAULT}.",
        "schema": {"type": "integer", "minimum": 0, "maximum": LIMIT_MAX},
    },
}
_OWN: Final = "Keys below `/decube/` belong to the server's own objects and cannot be changed here."

_OPERATIONS: Final = (
    Operation(
        method="get",
        path=KEYS,
        name="listKeys",
        summary="List the keys of the store, without their values",
        description=(
            "All pages show the same revision if you pass it. Without access control, only the "
            "owner of the server sees keys below `/decube/`."
        ),
        parameters=("prefix", "keys_limit", "continue", "revision"),
        answers=json_of(shapes.KeyList),
        errors=(410, *STORE_ERRORS),
    ),
    Operation(
        method="get",
        path=KEY,
        name="getKey",
        summary="Read a key",
        description="With `revision`, its earlier versions that are not compacted.",
        parameters=("key", "revision"),
        answers=json_of(shapes.KeyFound),
        errors=(404, 410, *STORE_ERRORS),
    ),
    Operation(
        method="put",
        path=KEY,
        name="putKey",
        summary="Write a key",
        description=_OWN,
        parameters=("key",),
        body=shapes.KeyWrite,
        example={"value": "hello"},
        answers=json_of(shapes.KeyFound),
        errors=(*BODY_ERRORS, *STORE_ERRORS),
    ),
    Operation(
        method="delete",
        path=KEY,
        name="deleteKey",
        summary="Delete a key",
        description=_OWN,
        parameters=("key",),
        answers=json_of(Deleted),
        errors=STORE_ERRORS,
    ),
)

KEY_ROUTES: Final = Description(operations=_OPERATIONS, parameters=_PARAMETERS, types=_TYPES)
