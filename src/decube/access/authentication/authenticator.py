"""Decides who sends a request.

A token in `authorization` counts before a client certificate, because it is the more specific one:
many clients of one machine can share its certificate. Without either, the user is anonymous. A
credential that is wrong is refused, never ignored.

The user of a known credential is returned at once. Only a token that is newer than this server's
copy of tokens and keys has to wait for a read.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

from decube.access.authentication.bearer_tokens.last_use import LastUse
from decube.access.authentication.bearer_tokens.service import BearerTokens
from decube.access.authentication.bearer_tokens.types import PREFIX
from decube.access.authentication.certificates import CertificateUsers
from decube.access.authentication.failures import Failures
from decube.access.authentication.issuers.service import Issuers
from decube.access.authentication.jwt import TOKEN_LENGTH_MAX, read_jwt, refused
from decube.access.authentication.signed_tokens.service import ISSUER, SignedTokens
from decube.access.authentication.verified import KnownHeaders, VerifiedTokens
from decube.access.freshness import Freshness
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import Exhausted, Unauthenticated
from decube.kit.ids import RandomIds

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.authentication.issuers.configuration import AuthenticationConfiguration
    from decube.access.guard import Presented
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.objects.unreadable import UnreadableRows
    from decube.store.protocol import Store

_IDS: Final = RandomIds()
_SYSTEM_CLOCK: Final = SystemClock()
_SCHEME: Final = "bearer"


class Authenticator:
    """Finds the user of each request. Used on one event loop, while `run` follows the store.

    `tokens` and `signed` issue and revoke tokens. Those that anonymous clients created on an open
    server count only while `trusts_all_tokens`.
    """

    def __init__(  # noqa: PLR0913 - the sources of users
        self,
        store: Store,
        unreadable: UnreadableRows,
        configuration: AuthenticationConfiguration | None = None,
        *,
        staleness_s_max: float,
        clock: Clock = _SYSTEM_CLOCK,
        trusts_all_tokens: Callable[[], bool] = lambda: True,
    ) -> None:
        self._trusts_all_tokens = trusts_all_tokens
        self.tokens = BearerTokens(store, unreadable, clock=clock, ids=_IDS)
        self.signed = SignedTokens(store, unreadable, self.tokens, clock=clock, ids=_IDS)
        self._issuers = Issuers(configuration, clock)
        self._clock = clock
        self._certificates = CertificateUsers()
        self._verified = VerifiedTokens()
        self._headers = KnownHeaders(self.tokens.cache, self.signed.keys.cache)
        self._failures = Failures(clock)
        self._last_use = LastUse(self.tokens.objects, clock)
        self.caches = (self.tokens.cache, self.signed.keys.cache)
        self._freshness = Freshness(store, self.caches, staleness_s_max, clock)

    def authenticate(self, presented: Presented) -> User | Awaitable[User]:
        """Return the user, or an awaitable for it.

        Both raise `Unauthenticated` with the reason, `Exhausted` instead if the address had too
        many refusals, and `Unavailable` if the credential cannot be checked now.
        """
        try:
            if presented.authorization:
                user = self._headers.user_of(presented.authorization)
                if user is not None:
                    self._freshness.check()
                    return self._unexpired(user)
                token = _token_in(presented.authorization)
                user = self._user_of(token)
                if user is None:
                    return self._newer_user_of(token, presented.address)
                if user.method != "jwt":  # the keys of issuers change elsewhere
                    self._headers.add(presented.authorization, user)
            elif presented.certificate is not None:
                user = self._certificates.user_of(presented.certificate)
            else:
                return ANONYMOUS
            return self._unexpired(user)
        except Unauthenticated as error:
            self._count(error, presented.address)
            raise

    async def user_of_signed(self, token: str, audience: str) -> User:
        """Return the user of a signed token that another service received.

        Raises `Unauthenticated` with the reason, and `Unavailable` if it cannot be checked now.
        """
        self._freshness.check()
        if len(token) > TOKEN_LENGTH_MAX:
            raise refused(f"it has more than {TOKEN_LENGTH_MAX} bytes")
        jwt = read_jwt(token)
        if jwt.text_of("iss") != ISSUER:
            raise refused("it was not signed by DeCube")
        known = self.signed.verify(jwt, audience)
        return (known or await self.signed.verify_newer(jwt, audience)).user

    async def run(self) -> None:
        """Follow tokens and keys in the store, and the keys of issuers, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.tokens.cache.run())
            tasks.create_task(self.signed.keys.cache.run())
            tasks.create_task(self.signed.keys.run())
            tasks.create_task(self._freshness.run())
            tasks.create_task(self._last_use.run())
            tasks.create_task(self._issuers.run())

    async def compare(self) -> None:
        """Learn all changes of the tokens and keys in the store; see `Freshness.compare`."""
        await self._freshness.compare()

    async def wait_until_ready(self) -> None:
        """Return when the tokens in the store are known for the first time."""
        await self._freshness.wait_until_confirmed()

    def _user_of(self, token: str) -> User | None:
        """Return the user of a token, which may have expired; None if a read is necessary."""
        if token.startswith(PREFIX):
            self._freshness.check()
            return self.tokens.user_of(token)
        user = self._verified.user_of(token)
        if user is not None:
            if user.method == "signed-token":
                self._freshness.check()
            return user
        jwt = read_jwt(token)
        if jwt.text_of("iss") == ISSUER:
            self._freshness.check()
            verified = self.signed.verify(jwt)
        else:
            verified = self._issuers.verify(jwt)
        if verified is None:
            return None
        self._verified.add(token, verified)
        return verified.user

    async def _newer_user_of(self, token: str, address: str) -> User:
        """Return the user of a token that is newer than this server's copies, or wrong."""
        try:
            if token.startswith(PREFIX):
                self._check_may_read(address)
                return self._unexpired(await self.tokens.newer_user_of(token))
            jwt = read_jwt(token)
            if jwt.text_of("iss") == ISSUER:
                self._check_may_read(address)
                verified = await self.signed.verify_newer(jwt)
            else:
                verified = await self._issuers.verify_newer(jwt)
        except Unauthenticated as error:
            self._count(error, address)
            raise
        self._verified.add(token, verified)
        return verified.user

    def _unexpired(self, user: User) -> User:
        if user.expires_at_s and user.expires_at_s <= self._clock.now().timestamp():
            what = "client certificate" if user.method == "certificate" else "token"
            raise Unauthenticated(f"the {what} has expired: get a new one")
        if user.method == "token":
            if not self._trusts_all_tokens() and self.tokens.is_by_stranger(user.credential):
                raise Unauthenticated(
                    "the token is refused: an anonymous client created it, so it counts only with "
                    "access control"
                )
            self._last_use.note(user.credential)
        return user

    def _check_may_read(self, address: str) -> None:
        """Keep an address with many failures from causing reads. Other servers' news take ms."""
        if self._failures.wait_s(address):
            raise Unauthenticated("the token is refused: it is wrong or was revoked")

    def _count(self, error: Unauthenticated, address: str) -> None:
        """Count a refusal. Raises `Exhausted` if there were too many."""
        error.details = {"reason": "credentials", **error.details}
        self._failures.count(address)
        if wait_s := math.ceil(self._failures.wait_s(address)):
            raise Exhausted(
                f"{error.message}; this address had too many refusals: wait {wait_s} s",
                retry_after_s=wait_s,
                reason="credentials",
            ) from error


def _token_in(authorization: str) -> str:
    scheme, _, token = authorization.partition(" ")
    token = token.strip(" ")
    if scheme.lower() != _SCHEME or not token:
        raise Unauthenticated("authorization has another form than `Bearer TOKEN`")
    if len(token) > TOKEN_LENGTH_MAX:
        raise Unauthenticated(f"the token is refused: it has more than {TOKEN_LENGTH_MAX} bytes")
    if not token.isascii():
        raise Unauthenticated("the token is refused: it has characters that no token has")
    return token
