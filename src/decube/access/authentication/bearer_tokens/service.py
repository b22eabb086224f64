"""Creates, lists and revokes bearer tokens, and authenticates them.

Each server looks tokens up in a watch cache, so it sees a change within milliseconds. A token that
the cache lacks may be newer than the cache, and is read from the store.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import timedelta
from hmac import compare_digest
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog

from decube.access.authentication.bearer_tokens.revoked_users import revocation_row
from decube.access.authentication.bearer_tokens.types import (
    ID_LENGTH,
    PREFIX,
    TOKENS,
    Token,
    TokenSpec,
    TokenStatus,
    to_unix_time,
    token_sha256,
)
from decube.access.authentication.bearer_tokens.unstored import UnstoredTokens
from decube.access.retired_machines import MACHINE_USER_PREFIXES
from decube.access.users import ANONYMOUS, User
from decube.kit.errors import Corrupt, DecubeError, Exhausted, Invalid, NotFound, Unauthenticated
from decube.kit.tasks import wait_at_most
from decube.kit.text import escape_bytes
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.model.timestamps import rfc3339
from decube.objects.cache import Cache
from decube.objects.objects import Companions, Objects
from decube.objects.pagination import ListQuery
from decube.store.types import QUOTA, RangeRequest, Revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from datetime import datetime

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.codec import UnreadableRows
    from decube.objects.pagination import Page
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_PATTERN: Final = re.compile(rf"{PREFIX}([0-9a-f]{{{ID_LENGTH}}})_[A-Za-z0-9_-]+")
_ROOT: Final = TOKENS.root.encode()
_SETTLE_S_MAX: Final = 1.0
_DECODER: Final = msgspec.json.Decoder(Token)
_UNKNOWN: Final = "the token is rejected: it is wrong or was revoked"
PRECISION: Final = timedelta(hours=1)
_INTERVAL_S: Final = 60.0
_log = structlog.get_logger("decube.access")


class NewToken(NamedTuple):
    """A token and its secret text, which cannot be retrieved later."""

    token: Token
    text: str
    is_stored: bool = True

    def __repr__(self) -> str:
        return f"NewToken({self.token.metadata.name})"


class CachedToken(msgspec.Struct, frozen=True):
    """A bearer token in the watch cache: its user and the SHA-256 of its secret."""

    user: User
    digest: bytes
    has_anonymous_creator: bool


class BearerTokens:
    """Creates, lists, revokes and looks up the bearer tokens of a store.

    `record_revocation` keeps the id of a revoked token outside the store, in case of a restore.
    """

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        *,
        clock: Clock,
        ids: Ids,
        record_revocation: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        self._store = store
        self._record_revocation = record_revocation
        self._clock = clock
        self._ids = ids
        self.objects = Objects(store, TOKENS, unreadable, clock=clock, ids=ids)
        self.cache = Cache(store, TOKENS.scope(), view=_decode_cached_token, clock=clock)
        self.unstored = UnstoredTokens(self.objects, clock)

    async def create(
        self, spec: TokenSpec, duration: timedelta | None = None, *, on_full_store: bool = False
    ) -> NewToken:
        """Create a token, which expires after `duration`. Raises `Invalid`.

        The caller has checked that the creator may act as this user and these groups. With
        `on_full_store` the quota does not prevent it.
        """
        now = self._clock.now()
        if duration is not None and duration.total_seconds() < 1:
            raise Invalid("expiry has to be at least a second from now", field="expires_at")
        try:
            expires_at = "" if duration is None else rfc3339(now + duration)
        except OverflowError as error:
            raise Invalid("expiry is too far in the future", field="expires_at") from error
        token_id = Name(self._ids.request_id()[-ID_LENGTH:])
        text = f"{PREFIX}{token_id}_{self._ids.token()}"
        stored = msgspec.structs.replace(
            spec, expires_at=expires_at, digest=token_sha256(text).hex()
        )
        draft = Token(ObjectMeta(name=token_id, creation_timestamp=rfc3339(now)), stored)
        try:
            token = await self.objects.create(
                draft, companions=Companions(beyond_quota=on_full_store)
            )
        except Exhausted as error:
            if on_full_store and error.details.get("reason") == QUOTA and self.unstored.add(draft):
                return NewToken(draft, text, is_stored=False)
            raise
        await self._wait_for_cache(token.metadata.resource_version)
        return NewToken(token, text)

    async def list(self, limit: int = 0, continue_token: str = "") -> Page[Token]:
        """Read a page of tokens."""
        query = ListQuery(namespace=None, limit=limit, continue_token=continue_token)
        page = await self.objects.list(query)
        unstored = () if page.continue_token else self.unstored.by_id.values()
        return msgspec.structs.replace(page, items=(*page.items, *unstored))

    async def revoke(self, token_id: str) -> bool:
        """Delete a token; return whether it existed. Raises `Invalid`."""
        # Record it first: the deletion can take effect although this call is cancelled.
        if self._record_revocation is not None:
            await self._record_revocation(token_id)
        await self._record_revoked_user(token_id)
        was_unstored = await self.unstored.remove(token_id)
        existed = await self.objects.delete("", token_id) or was_unstored
        with suppress(DecubeError):  # the token is deleted, whatever happens now
            after = await self._store.range(RangeRequest(range=TOKENS.scope(), limit=1))
            await self._wait_for_cache(after.revision)
        return existed

    async def _record_revoked_user(self, token_id: str) -> None:
        """Let the schedules of a token's user notice. A full store must not keep the token."""
        with suppress(NotFound, Corrupt, Exhausted):
            user = (await self._fetch(token_id)).user
            if not user.name.startswith(MACHINE_USER_PREFIXES):
                await revocation_row(user.name).overwrite(self._store, rfc3339(self._clock.now()))

    def user_of(self, text: str) -> User | None:
        """Return the user of a cached token, expired or not; None on a cache miss.

        Raises `Unauthenticated` for a malformed token and for a wrong secret.
        """
        entry = self.cache.get(_token_store_key(text))
        return None if entry is None else _verify_token(entry.view, text)

    async def fetch_user(self, text: str) -> User:
        """Return the user of an uncached token by reading the store. Raises `Unauthenticated`."""
        token_id = _token_store_key(text).removeprefix(_ROOT).decode()
        try:
            cached = await self._fetch(token_id)
        except (NotFound, Corrupt) as error:
            raise Unauthenticated(_UNKNOWN) from error
        return _verify_token(cached, text)

    def is_cached(self, token_id: str) -> bool:
        """Return whether the cache has a token with this id, which was not revoked."""
        entry = self.cache.get(_ROOT + token_id.encode())
        return entry is not None and bool(entry.view.digest)

    def has_anonymous_creator(self, token_id: str) -> bool:
        """Return whether an anonymous client created the cached token with this id."""
        entry = self.cache.get(_ROOT + token_id.encode())
        return entry is not None and entry.view.has_anonymous_creator

    async def exists(self, token_id: str) -> bool:
        """Return whether the store has a token with this id, which was not revoked."""
        try:
            return bool((await self._fetch(token_id)).digest)
        except NotFound, Corrupt:
            return False

    async def _fetch(self, token_id: str) -> CachedToken:
        unstored = self.unstored.by_id.get(token_id)
        return _to_cached_token(unstored or await self.objects.get("", token_id))

    async def _wait_for_cache(self, revision: int) -> None:
        """Wait briefly until this server's cache has reached a revision."""
        if self.cache.revision:
            await wait_at_most(self.cache.wait_until(Revision(revision)), _SETTLE_S_MAX)


def _token_store_key(text: str) -> bytes:
    match = _PATTERN.fullmatch(text)
    if match is None:
        raise Unauthenticated("the token is rejected: it is incomplete or has other characters")
    return _ROOT + match[1].encode()


def _verify_token(cached: CachedToken, text: str) -> User:
    if not compare_digest(cached.digest, token_sha256(text)):
        raise Unauthenticated(_UNKNOWN)
    return cached.user


def _decode_cached_token(row: KeyValue) -> CachedToken:
    """Decode a stored bearer token for the watch cache. Raises `Corrupt`."""
    try:
        return _to_cached_token(_DECODER.decode(row.value))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"stored token {escape_bytes(row.key)} is unreadable: {error}") from error


def _to_cached_token(token: Token) -> CachedToken:
    """Reduce a bearer token to the fields that the watch cache keeps. Raises `Corrupt`."""
    is_deleted = token.metadata.deletion_timestamp is not None
    try:
        digest = b"" if is_deleted else bytes.fromhex(token.spec.digest)
        return CachedToken(token.user, digest, token.spec.created_by == ANONYMOUS.name)
    except ValueError as error:
        raise Corrupt(f"stored token {token.metadata.name} is unreadable: {error}") from error


class LastUseRecorder:
    """Records when each bearer token was last used, with at most one write an hour per token."""

    def __init__(self, objects: Objects[Token], clock: Clock) -> None:
        self._objects = objects
        self._clock = clock
        self._used: set[str] = set()

    def record(self, token_id: str) -> None:
        """Remember that a valid token was used, for the next write of its `lastUsedAt`."""
        self._used.add(token_id)

    async def run(self) -> None:
        """Write `lastUsedAt` of recently used tokens every minute, until cancelled."""
        recorded: dict[str, datetime] = {}
        while True:
            await self._clock.sleep(_INTERVAL_S)
            now = self._clock.now()
            recorded = {name: time for name, time in recorded.items() if now - time < PRECISION}
            used, self._used = self._used, set()
            for token_id in used - recorded.keys():
                try:
                    await self._write_last_used(token_id, now)
                except NotFound:  # it was revoked
                    continue
                except DecubeError as error:
                    _log.debug("the use of a token is not recorded", id=token_id, error=str(error))
                    continue
                recorded[token_id] = now

    async def _write_last_used(self, token_id: str, now: datetime) -> None:
        def used(token: Token) -> Token:
            last = token.status.last_used_at
            if last and now.timestamp() - to_unix_time(last) < PRECISION.total_seconds():
                return token
            return msgspec.structs.replace(token, status=TokenStatus(last_used_at=rfc3339(now)))

        await self._objects.update("", token_id, used)
