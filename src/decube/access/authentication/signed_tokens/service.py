"""Issues and verifies short-lived tokens.

They are JWT (ES256) of the issuer `decube`, which any server of the store can verify. A token names
its audience, so that a service that receives one cannot use it elsewhere.

A token is tied to the credential that was exchanged for it: it never lives longer, and one that
came from a bearer token names it in `parent` and is rejected once that is revoked. Signed tokens
cannot be exchanged again, so no chain of them survives a revocation. One that came from a client
certificate, or from the owner's socket, lasts until it expires or `revoke_all_tokens` runs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from joserfc import jwt

from decube.access.authentication.bearer_tokens.types import TOKENS
from decube.access.authentication.jwt import token_error
from decube.access.authentication.signed_tokens.keys import SIGNING_KEYS, SigningKeys
from decube.access.authentication.signed_tokens.types import (
    AUDIENCE,
    TTL_S_MAX,
    NewSignedToken,
    validate_request,
)
from decube.access.authentication.token_cache import VerifiedToken
from decube.access.users import AUTHENTICATED, NODE_PREFIX, User, groups_of_user
from decube.kit.errors import Denied, Unauthenticated
from decube.store.types import Delete, DeleteResult, Txn

if TYPE_CHECKING:
    from decube.access.authentication.bearer_tokens.service import BearerTokens
    from decube.access.authentication.jwt import Jwt
    from decube.access.authentication.signed_tokens.keys import LoadedKey
    from decube.access.authentication.signed_tokens.types import SignedTokenRequest
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

ISSUER: Final = "decube"
LEEWAY_S: Final = 10.0
"""The allowed clock skew between servers."""
_ALGORITHM: Final = "ES256"
_EXCHANGEABLE: Final = frozenset({"token", "certificate", "socket"})
"""The kinds of credentials that can be exchanged. Others are short-lived themselves."""


class _TokenOrigin(NamedTuple):
    """The key that signed a token, and the id of its parent bearer token, or ""."""

    key: LoadedKey
    parent: str


class SignedTokens:
    """Issues short-lived JWTs with this server's key, and verifies the JWTs of all servers."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        bearer_tokens: BearerTokens,
        *,
        clock: Clock,
        ids: Ids,
    ) -> None:
        self.keys = SigningKeys(store, unreadable, clock=clock, ids=ids)
        self._bearer_tokens = bearer_tokens
        self._clock = clock
        self._ids = ids

    async def issue(self, request: SignedTokenRequest) -> NewSignedToken:
        """Sign a new token. The caller has checked that `origin` may impersonate its user.

        Raises `Invalid`, and `Denied` or `Unauthenticated` for an origin that cannot be exchanged.
        """
        now_s = int(self._clock.unix_s())
        ttl_s, parent = request.ttl_s, ""
        if request.origin is not None:
            ttl_s = min(ttl_s, _max_ttl_s(request.origin, now_s))
            parent = request.origin.credential if request.origin.method == "token" else ""
        # After the origin, whose rejection is the real cause: an OIDC user's groups can be invalid.
        validate_request(request)
        key = await self.keys.current()
        token_id, ends_at_s = self._ids.request_id(), now_s + ttl_s
        claims = {
            "iss": ISSUER,
            "sub": request.user,
            "groups": [group for group in request.groups if group != AUTHENTICATED],
            "aud": request.audience,
            "parent": parent,
            "jti": token_id,
            "iat": now_s,
            "nbf": now_s,
            "exp": ends_at_s,
        }
        if (origin := request.origin) and origin.executor_labels and origin.name == request.user:
            claims["labels"] = [f"{label}={value}" for label, value in origin.executor_labels]
        text = jwt.encode({"alg": _ALGORITHM, "kid": key.name}, claims, key.key)
        return NewSignedToken(text, token_id, ttl_s, ends_at_s)

    def verify(self, token: Jwt, audience: str = AUDIENCE) -> VerifiedToken | None:
        """Return the user of a token. Raises `Unauthenticated`.

        Returns None if the caches lack its key or its bearer token, which can be newer.
        """
        key = self.keys.find(token.key_id)
        if key is None:
            return None
        verified = self._verify_with_key(token, key, audience)
        return verified if self.trusts(verified.key) else None

    async def verify_uncached(self, token: Jwt, audience: str = AUDIENCE) -> VerifiedToken:
        """Verify a token by reading the store, after a cache miss. Raises `Unauthenticated`."""
        key = await self.keys.fetch(token.key_id)
        if key is None:
            raise token_error("its signature is wrong, or its key was deleted")
        verified = self._verify_with_key(token, key, audience)
        parent = token.string_claim("parent")
        if parent and not await self._bearer_tokens.exists(parent):
            raise token_error("the token from which it came was revoked")
        return verified

    def trusts(self, key: object) -> bool:
        """Return whether a verified JWT's signing key and parent bearer token are still cached."""
        return (
            isinstance(key, _TokenOrigin)
            and self.keys.trusts(key.key)
            and (not key.parent or self._bearer_tokens.is_cached(key.parent))
        )

    def _verify_with_key(self, token: Jwt, key: LoadedKey, audience: str) -> VerifiedToken:
        if not token.is_signed_by(key.key):
            raise token_error("its signature is wrong, or its key was deleted")
        if token.string_list_claim("aud") != [audience]:
            raise token_error(f"it is for another audience than {audience}")
        labels = (label.partition("=") for label in token.string_list_claim("labels"))
        name, issued_s = token.string_claim("sub"), token.claims.get("iat", 0)
        user = User(
            name=name,
            groups=groups_of_user(token.string_list_claim("groups")),
            method="signed-token",
            credential=token.string_claim("jti"),
            parent=token.string_claim("parent"),
            expires_at_s=token.end_s(self._clock.unix_s(), LEEWAY_S),
            executor_labels=tuple((label, value) for label, _, value in labels),
            # A node could get a certificate with its token's generation.
            generation=0 if name.startswith(NODE_PREFIX) else int(issued_s),
        )
        return VerifiedToken(user, self, _TokenOrigin(key, token.string_claim("parent")))


def _max_ttl_s(origin: User, now_s: int) -> int:
    """Return the longest TTL of a token exchanged for this credential.

    Servers accept a token for the leeway after its expiry, so it must expire that much earlier.
    """
    if origin.method not in _EXCHANGEABLE:
        raise Denied(
            "only a bearer token or a client certificate can be exchanged for a signed token",
            hint="use the credential from which it came",
        )
    if not origin.expires_at_s:
        return TTL_S_MAX
    remaining_s = int(origin.expires_at_s - LEEWAY_S) - now_s
    if remaining_s <= 0:
        raise Unauthenticated("the credential expires in a few seconds: get a new one")
    return remaining_s


async def revoke_all_tokens(store: Store) -> int:
    """Delete all bearer tokens and the keys of all signed tokens.

    Returns the number of bearer tokens, with unreadable ones. Servers create new keys.
    """
    both = (Delete(TOKENS.scope()), Delete(SIGNING_KEYS.scope()))
    deleted = (await store.txn(Txn(success=both))).results[0]
    return deleted.deleted if isinstance(deleted, DeleteResult) else 0
