"""The routes of keys: `/api/v1/keys`, and `/api/v1/key` for one of them.

The key is a query parameter, because keys contain slashes and can be anything.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from litestar import delete, get, put
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.access.users import ADMINISTRATORS
from decube.kit.errors import Invalid
from decube.kit.go_base64 import decode_base64
from decube.parts.keys.api.shapes import KeyFound, KeyList, KeyWrite
from decube.parts.keys.types import info_of, view_of
from decube.serving.rest.access import user_of
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_count, read_query
from decube.serving.rest.responses import Deleted, json_response

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler

    from decube.access.guard import Guard
    from decube.parts.keys.service import Keys

KEYS: Final = "/api/v1/keys"
KEY: Final = "/api/v1/key"
_OK: Final = 200
_writes = BodyReader(KeyWrite)


class KeyRoutes:
    """Request handlers."""

    def __init__(self, keys: Keys, guard: Guard) -> None:
        self._keys = keys
        self._guard = guard

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [
            get(KEYS, opt=needs("list", "keys"))(self.list_keys),
            get(KEY, opt=needs("get", "keys"))(self.get_key),
            put(KEY, opt=needs("update", "keys"))(self.put_key),
            delete(KEY, status_code=_OK, opt=needs("delete", "keys"))(self.delete_key),
        ]

    async def list_keys(self, scope: Scope) -> ASGIApp:
        """Read a page of keys."""
        parameters = read_query(scope, ("prefix", "limit", "continue", "revision"))
        page = await self._keys.list(
            parameters.get("prefix", ""),
            parameters.get("continue", ""),
            read_count(parameters, "limit"),
            read_count(parameters, "revision", digits_max=18),
            sees_all=self._sees_all(scope),
        )
        keys = [info_of(kv) for kv in page.keys]
        return json_response(_OK, KeyList(keys=keys, revision=page.revision, after=page.last))

    async def get_key(self, scope: Scope) -> ASGIApp:
        """Read a key."""
        parameters = read_query(scope, ("key", "revision"))
        found = await self._keys.get(
            parameters.get("key", ""),
            read_count(parameters, "revision", digits_max=18),
            sees_all=self._sees_all(scope),
        )
        return json_response(_OK, KeyFound(view_of(found)))

    async def put_key(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Write a key."""
        key = read_query(scope, ("key",)).get("key", "")
        written = await self._keys.put(key, _value_in(_writes.read(scope, body)))
        return json_response(_OK, KeyFound(view_of(written)))

    async def delete_key(self, scope: Scope) -> ASGIApp:
        """Delete a key."""
        key = read_query(scope, ("key",)).get("key", "")
        return json_response(_OK, Deleted(await self._keys.delete(key)))

    def _sees_all(self, scope: Scope) -> bool:
        """Return whether the user may see the keys of the server's own objects."""
        return self._guard.is_on or ADMINISTRATORS in user_of(scope).groups


def _value_in(body: KeyWrite) -> bytes:
    if body.encoding != "base64":
        return body.value.encode()
    try:
        return decode_base64(body.value)
    except ValueError as error:
        raise Invalid(f"value is not base64: {error}", field="value") from error
