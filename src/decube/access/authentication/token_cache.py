"""Caches verified tokens, because verification costs as much as a whole request.

Only digests are kept, so no token is in memory longer than its request.
"""

from __future__ import annotations

from hashlib import blake2b, sha256
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from decube.kit.working_set import WorkingSetCache

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.objects.cache import Cache


class TrustedKeys(Protocol):
    """A changing set of keys that verify tokens."""

    def trusts(self, key: object) -> bool:
        """Return whether a key is still trusted."""
        ...


class VerifiedToken(NamedTuple):
    """A token's user, and the key that made the signature."""

    user: User
    keys: TrustedKeys
    key: object


class VerifiedTokenCache:
    """A bounded cache of verified JWTs."""

    def __init__(self) -> None:
        self._tokens: WorkingSetCache[bytes, VerifiedToken] = WorkingSetCache()

    def user_of(self, token: str) -> User | None:
        """Return the user of a token whose signature is known to be valid. It may have expired."""
        entry = self._tokens.get(_token_digest(token))
        return entry.user if entry is not None and entry.keys.trusts(entry.key) else None

    def add(self, token: str, verified: VerifiedToken) -> None:
        """Cache a verified token."""
        self._tokens[_token_digest(token)] = verified


class HeaderCache:
    """Caches the users of `Authorization` headers until a token or signing key changes."""

    def __init__(self, tokens: Cache[Any], keys: Cache[Any]) -> None:
        self._tokens = tokens
        self._keys = keys
        self._changes = -1
        self._users: WorkingSetCache[bytes, User] = WorkingSetCache()

    def user_of(self, header: str) -> User | None:
        """Return the user of a token that still exists. It may have expired."""
        # Both counters only increase.
        changes = self._tokens.changes + self._keys.changes
        if self._changes != changes:
            self._changes = changes
            self._users.clear()
        return self._users.get(_header_digest(header))

    def add(self, header: str, user: User) -> None:
        """Cache a header whose token was just verified against the caches."""
        self._users[_header_digest(header)] = user


def _header_digest(header: str) -> bytes:
    return blake2b(header.encode(errors="surrogateescape"), digest_size=32).digest()


def _token_digest(token: str) -> bytes:
    return sha256(token.encode()).digest()
