"""Creates, lists and revokes bearer tokens, and finds the user of one.

All servers find tokens in a cache that one watch feeds, so each honours a change within
milliseconds. A token that the cache lacks may be newer than the cache: it is read from the store.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from hmac import compare_digest
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.access.authentication.bearer_tokens.types import (
    PREFIX,
    TOKENS,
    Token,
    TokenSpec,
    digest_of,
)
from decube.access.users import ANONYMOUS, User
from decube.kit.errors import Corrupt, DecubeError, Invalid, NotFound, Unauthenticated
from decube.kit.text import escaped
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.model.timestamps import rfc3339
from decube.objects.cache import Cache
from decube.objects.listing import ListQuery
from decube.objects.objects import Objects
from decube.store.types import RangeRequest, Revision

if TYPE_CHECKING:
    from datetime import timedelta

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.listing import Page
    from decube.objects.unreadable import UnreadableRows
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

ID_LENGTH: Final = 12
_FORM: Final = re.compile(rf"{PREFIX}([0-9a-f]{{{ID_LENGTH}}})_[A-Za-z0-9_-]+")
_ROOT: Final = TOKENS.root.encode()
_SETTLE_S_MAX: Final = 1.0
_DECODER: Final = msgspec.json.Decoder(Token)
_UNKNOWN: Final = "the token is refused: it is wrong or was revoked"


class NewToken(NamedTuple):
    """A token, and the text that its user presents. Nothing can show that text again."""

    token: Token
    text: str

    def __repr__(self) -> str:
        return f"NewToken({self.token.metadata.name})"


class KnownToken(msgspec.Struct, frozen=True):
    """What the cache has of a token."""

    user: User
    digest: bytes
    is_by_stranger: bool


class BearerTokens:
    """All bearer tokens of the store."""

    def __init__(self, store: Store, unreadable: UnreadableRows, *, clock: Clock, ids: Ids) -> None:
        self._store = store
        self._clock = clock
        self._ids = ids
        self.objects = Objects(store, TOKENS, unreadable, clock=clock, ids=ids)
        self.cache = Cache(store, TOKENS.scope(), view=_view_of, clock=clock)

    async def create(self, spec: TokenSpec, duration: timedelta | None = None) -> NewToken:
        """Create a token, which expires after `duration`. Raises `Invalid`.

        The caller has checked that the creator may act as this user and these groups.
        """
        now = self._clock.now()
        if duration is not None and duration.total_seconds() < 1:
            raise Invalid("expiry has to be at least a second from now", field="expires_at")
        try:
            expires_at = "" if duration is None else rfc3339(now + duration)
        except OverflowError as error:
            raise Invalid("expiry is too far in the future", field="expires_at") from error
        identity = Name(self._ids.request_id()[-ID_LENGTH:])
        text = f"{PREFIX}{identity}_{self._ids.token()}"
        stored = msgspec.structs.replace(spec, expires_at=expires_at, digest=digest_of(text).hex())
        token = await self.objects.create(Token(ObjectMeta(name=identity), stored))
        await self._settle(token.metadata.resource_version)
        return NewToken(token, text)

    async def list(self, limit: int = 0, continue_token: str = "") -> Page[Token]:
        """Read a page of tokens."""
        query = ListQuery(namespace=None, limit=limit, continue_token=continue_token)
        return await self.objects.list(query)

    async def revoke(self, identity: str) -> bool:
        """Delete a token; return whether there was one. Raises `Invalid`."""
        existed = await self.objects.delete("", identity)
        with suppress(DecubeError):  # the token is deleted, whatever happens now
            after = await self._store.range(RangeRequest(range=TOKENS.scope(), limit=1))
            await self._settle(after.revision)
        return existed

    def user_of(self, text: str) -> User | None:
        """Return the user of a token, which may have expired; None if the cache does not know it.

        Raises `Unauthenticated` for a malformed token and for a wrong secret.
        """
        entry = self.cache.get(_key_of(text))
        return None if entry is None else _checked(entry.view, text)

    async def newer_user_of(self, text: str) -> User:
        """Return the user of a token that the cache does not know yet. Raises `Unauthenticated`."""
        identity = _key_of(text).removeprefix(_ROOT).decode()
        try:
            known = _known(await self.objects.get("", identity))
        except (NotFound, Corrupt) as error:
            raise Unauthenticated(_UNKNOWN) from error
        return _checked(known, text)

    def knows(self, identity: str) -> bool:
        """Return whether the cache has a token with this id, which was not revoked."""
        entry = self.cache.get(_ROOT + identity.encode())
        return entry is not None and bool(entry.view.digest)

    def is_by_stranger(self, identity: str) -> bool:
        """Return whether an anonymous client created the cached token with this id."""
        entry = self.cache.get(_ROOT + identity.encode())
        return entry is not None and entry.view.is_by_stranger

    async def exists(self, identity: str) -> bool:
        """Return whether the store has a token with this id, which was not revoked."""
        try:
            return bool(_known(await self.objects.get("", identity)).digest)
        except (NotFound, Corrupt):
            return False

    async def _settle(self, revision: int) -> None:
        """Wait a moment until the cache of this server has a change."""
        if self.cache.revision:
            with suppress(TimeoutError):
                async with asyncio.timeout(_SETTLE_S_MAX):
                    await self.cache.wait_until(Revision(revision))


def _key_of(text: str) -> bytes:
    found = _FORM.fullmatch(text)
    if found is None:
        raise Unauthenticated("the token is refused: it is incomplete or has other characters")
    return _ROOT + found[1].encode()


def _checked(known: KnownToken, text: str) -> User:
    if not compare_digest(known.digest, digest_of(text)):
        raise Unauthenticated(_UNKNOWN)
    return known.user


def _view_of(row: KeyValue) -> KnownToken:
    """Read a row. Raises `Corrupt`."""
    try:
        return _known(_DECODER.decode(row.value))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"stored token {escaped(row.key)} is unreadable: {error}") from error


def _known(token: Token) -> KnownToken:
    """Return what a request needs of a token. Raises `Corrupt`."""
    is_deleted = token.metadata.deletion_timestamp is not None
    try:
        digest = b"" if is_deleted else bytes.fromhex(token.spec.digest)
        return KnownToken(token.user, digest, token.spec.created_by == ANONYMOUS.name)
    except ValueError as error:
        raise Corrupt(f"stored token {token.metadata.name} is unreadable: {error}") from error
