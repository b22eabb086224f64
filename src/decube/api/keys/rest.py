"""The REST routes of raw keys: `/api/v1/keys`, and `/api/v1/key` for a single key.

The key is a query parameter, because keys can contain slashes and any other byte.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import UNSET, UnsetType

from decube.access.users import ADMINISTRATORS
from decube.api.keys.service import LIMIT_DEFAULT, LIMIT_MAX, Keys
from decube.api.keys.types import Encoding, KeyInfo, KeyView, info_of, view_of
from decube.kit.documents.go_base64 import decode_base64
from decube.kit.errors import Invalid
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.openapi.schemas import NON_EMPTY_STRING
from decube.serving.rest.parameters import ContinueToken, Query, parse_count
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, put

if TYPE_CHECKING:
    from decube.access.guard import Guard

Key = Annotated[
    str,
    Query(
        r"The key. Bytes that cannot be printed are `\xNN`, and a backslash `\x5c`.",
        required=True,
        schema=NON_EMPTY_STRING,
        example="greeting",
    ),
]
RangeEnd = Annotated[
    str,
    Query(r"The end of the range, which is not included. Empty: only `key`. `\x00`: no end."),
]
Prefix = Annotated[str, Query("Only keys with this prefix, escaped like `key`.")]
KeyLimit = Annotated[
    int, Query(f"Maximum number of keys; 0 means {LIMIT_DEFAULT}.", maximum=LIMIT_MAX)
]
Revision = Annotated[
    int,
    Query(
        "Read the store as it was at this revision; 0 means now.",
        maximum=10**18 - 1,
        parse=partial(parse_count, digits_max=18),
    ),
]


class KeyList(msgspec.Struct, frozen=True, kw_only=True):
    """A page of keys at one revision."""

    keys: list[KeyInfo]
    revision: int
    continue_token: str = msgspec.field(name="continue")


class KeyFound(msgspec.Struct, frozen=True):
    """The response with one key."""

    key: KeyView


class KeysDeleted(msgspec.Struct, frozen=True):
    """The number of deleted keys, and the revision of the store afterwards."""

    deleted: int
    revision: int


class KeyWrite(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The new value of a key, as text or in base64."""

    value: str
    encoding: Encoding | UnsetType = UNSET


class KeyRoutes:
    """The handlers of the key routes."""

    def __init__(self, keys: Keys, guard: Guard) -> None:
        self._keys = keys
        self._guard = guard

    @get("/api/v1/keys", needs("list", "keys"), errors=(410, *STORE_ERRORS))
    async def list_keys(
        self,
        scope: Scope,
        *,
        prefix: Prefix = "",
        limit: KeyLimit = 0,
        continue_token: ContinueToken = "",
        revision: Revision = 0,
    ) -> KeyList:
        """List the keys of the store, without their values.

        All pages show the same revision if you pass it. Without access control, only the owner of
        the server sees keys below `/decube/`.
        """
        page = await self._keys.list(
            prefix,
            continue_token,
            limit,
            revision,
            include_internal=self._may_read_internal_keys(scope),
        )
        keys = [info_of(kv) for kv in page.keys]
        token = page.last.replace(" ", r"\x20")  # Spaces around a token are ignored.
        return KeyList(keys=keys, revision=page.revision, continue_token=token)

    @get("/api/v1/key", needs("get", "keys"), errors=(404, 410, *STORE_ERRORS))
    async def get_key(self, scope: Scope, key: Key = "", revision: Revision = 0) -> KeyFound:
        """Read a key.

        With `revision`, read an earlier version that is not compacted.
        """
        kv = await self._keys.get(
            key, revision, include_internal=self._may_read_internal_keys(scope)
        )
        return KeyFound(view_of(kv))

    @put("/api/v1/key", needs("update", "keys"), example={"value": "hello"}, errors=STORE_ERRORS)
    async def put_key(self, body: KeyWrite, key: Key = "") -> KeyFound:
        """Write a key.

        Keys below `/decube/` belong to the server's own objects and cannot be changed here.
        """
        return KeyFound(view_of(await self._keys.put(key, _decode_value(body))))

    @delete("/api/v1/key", needs("delete", "keys"), errors=STORE_ERRORS)
    async def delete_key(self, key: Key = "") -> Deleted:
        """Delete a key.

        Keys below `/decube/` belong to the server's own objects and cannot be changed here.
        """
        return Deleted(await self._keys.delete(key))

    @delete("/api/v1/store/keys", needs("deletecollection", "keys"), errors=STORE_ERRORS)
    async def delete_keys(self, scope: Scope, key: Key = "", end: RangeEnd = "") -> KeysDeleted:
        """Delete a range of keys in one revision.

        It must not reach below `/decube/`, except to `/decube/tables/` for those who see such keys.
        """
        result = await self._keys.delete_range(
            key, end, include_tables=self._may_read_internal_keys(scope)
        )
        return KeysDeleted(result.deleted, result.revision)

    def _may_read_internal_keys(self, scope: Scope) -> bool:
        """Return whether the user may read the keys below `/decube/`."""
        return self._guard.is_on or ADMINISTRATORS in user_of(scope).groups


def _decode_value(body: KeyWrite) -> bytes:
    if body.encoding != "base64":
        return body.value.encode()
    try:
        return decode_base64(body.value)
    except ValueError as error:
        raise Invalid(f"value is not base64: {error}", field="value") from error
