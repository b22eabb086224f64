"""Authenticates each request, by its bearer token or its client certificate.

A token in `authorization` takes precedence over a client certificate, because it is more specific:
many clients of one machine can share its certificate. Without either, the user is anonymous. A
credential that is wrong is rejected, never ignored.

The user of a cached credential is returned synchronously. Only a token that is newer than this
server's caches has to wait for a read.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

from decube.access.authentication.bearer_tokens.service import BearerTokens, LastUseRecorder
from decube.access.authentication.bearer_tokens.types import PREFIX
from decube.access.authentication.certificates import CertificateUsers
from decube.access.authentication.issuers.service import Issuers
from decube.access.authentication.jwt import TOKEN_LENGTH_MAX, parse_jwt, token_error
from decube.access.authentication.signed_tokens.service import ISSUER, SignedTokens
from decube.access.authentication.token_cache import HeaderCache, VerifiedTokenCache
from decube.access.freshness import FreshnessChecker
from decube.access.retired_machines import Retired, RetiredMachines
from decube.access.run_tokens import RunTokenHooks
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import Exhausted, Unauthenticated
from decube.kit.http.messages import bearer_token
from decube.kit.ids import RandomIds
from decube.kit.net.rate_limit import FailureLimiter
from decube.model.run_tokens import RUN_TOKEN_PREFIX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.authentication.issuers.configuration import AuthenticationConfiguration
    from decube.access.guard import RequestCredentials
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

_IDS: Final = RandomIds()
_SYSTEM_CLOCK: Final = SystemClock()


class Authenticator:
    """Finds the user of each request. Used on one event loop, while `run` watches the store.

    `tokens` and `signed` issue and revoke tokens. Those that anonymous clients created on an open
    server are valid only while `trusts_all_tokens`.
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
        record_revocation: Callable[[str], Awaitable[None]] | None = None,
        run_tokens: RunTokenHooks | None = None,
    ) -> None:
        self._run_tokens = run_tokens or RunTokenHooks()
        self._trusts_all_tokens = trusts_all_tokens
        self.tokens = BearerTokens(
            store, unreadable, clock=clock, ids=_IDS, record_revocation=record_revocation
        )
        self.signed = SignedTokens(store, unreadable, self.tokens, clock=clock, ids=_IDS)
        self.issuers = Issuers(configuration, clock)
        self._clock = clock
        self._certificates = CertificateUsers()
        self._verified = VerifiedTokenCache()
        self._headers = HeaderCache(self.tokens.cache, self.signed.keys.cache)
        self._limiter = FailureLimiter(clock)
        self._last_use = LastUseRecorder(self.tokens.objects, clock)
        self.retired = RetiredMachines(store, clock)
        self.caches = (self.tokens.cache, self.signed.keys.cache, self.retired.cache)
        self._freshness = FreshnessChecker(store, self.caches, staleness_s_max, clock)

    def authenticate(self, credentials: RequestCredentials) -> User | Awaitable[User]:
        """Return the user of a request, or an awaitable if that needs a read.

        Both raise `Unauthenticated` with the reason, `Exhausted` instead if the address had too
        many failures, and `Unavailable` if the credential cannot be verified now.
        """
        try:
            if credentials.authorization:
                user = self._headers.user_of(credentials.authorization)
                if user is not None:
                    self._freshness.check()
                    return self._accept_user(user)
                token = _parse_bearer_token(credentials.authorization)
                if token.startswith(RUN_TOKEN_PREFIX):
                    return self._user_of_run(token)
                user = self._cached_user(token)
                if user is None:
                    return self._fetch_user(token, credentials.address)
                if user.method != "jwt":  # the keys of issuers change elsewhere
                    self._headers.add(credentials.authorization, user)
            elif credentials.certificate is not None:
                user = self._certificates.user_of(credentials.certificate)
            else:
                return ANONYMOUS
            return self._accept_user(user)
        except Unauthenticated as error:
            self._record_failure(error, credentials.address)
            raise

    async def user_of_signed(self, token: str, audience: str) -> User:
        """Return the user of a signed token that another service received.

        Raises `Unauthenticated` with the reason, and `Unavailable` if it cannot be checked now.
        """
        self._freshness.check()
        if len(token) > TOKEN_LENGTH_MAX:
            raise token_error(f"it has more than {TOKEN_LENGTH_MAX} bytes")
        jwt = parse_jwt(token)
        if jwt.string_claim("iss") != ISSUER:
            raise token_error("it was not signed by DeCube")
        verified = self.signed.verify(jwt, audience)
        verified = verified or await self.signed.verify_uncached(jwt, audience)
        return self.retired.check(verified.user)

    async def run(self) -> None:
        """Watch tokens and keys in the store, and refresh issuers' keys, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.tokens.cache.run())
            tasks.create_task(self.tokens.unstored.run())
            tasks.create_task(self.signed.keys.cache.run())
            tasks.create_task(self.signed.keys.run())
            tasks.create_task(self.retired.cache.run())
            tasks.create_task(self._freshness.run())
            tasks.create_task(self._last_use.run())
            tasks.create_task(self.issuers.run())

    @property
    def is_behind(self) -> bool:
        """Whether the cached tokens and signing keys lack changes of the store."""
        return self._freshness.is_behind

    async def compare(self) -> None:
        """Wait until the cached tokens and signing keys have caught up with the store."""
        await self._freshness.compare()

    async def wait_until_ready(self) -> None:
        """Wait until the token caches have synced for the first time."""
        await self._freshness.wait_until_confirmed()

    def _cached_user(self, token: str) -> User | None:
        """Return a token's user from the caches, even if expired; None on a cache miss."""
        if token.startswith(PREFIX):
            self._freshness.check()
            return self.tokens.user_of(token)
        user = self._verified.user_of(token)
        if user is not None:
            if user.method == "signed-token":
                self._freshness.check()
            return user
        jwt = parse_jwt(token)
        if jwt.string_claim("iss") == ISSUER:
            self._freshness.check()
            verified = self.signed.verify(jwt)
        else:
            verified = self.issuers.verify(jwt)
        if verified is None:
            return None
        self._verified.add(token, verified)
        return verified.user

    async def _fetch_user(self, token: str, address: str) -> User:
        """Return the user of a token that is not cached, by reading the store or its issuer."""
        try:
            if token.startswith(PREFIX):
                self._throttle_reads(address)
                return self._accept_user(await self.tokens.fetch_user(token))
            jwt = parse_jwt(token)
            if jwt.string_claim("iss") == ISSUER:
                self._throttle_reads(address)
                verified = await self.signed.verify_uncached(jwt)
            else:
                verified = await self.issuers.verify_uncached(jwt)
        except Unauthenticated as error:
            self._record_failure(error, address)
            raise
        self._verified.add(token, verified)
        return self.retired.check(verified.user)

    async def _user_of_run(self, token: str) -> User:
        """Return the user of a run's token, which is never cached: it ends with its run.

        Its failures are not counted, so one late process cannot throttle a shared executor.
        """
        try:
            return await self._run_tokens.authenticate(token)
        except Unauthenticated as error:
            error.details = {"reason": "credentials", **error.details}
            raise

    def _accept_user(self, user: User) -> User:
        if user.expires_at_s and user.expires_at_s <= self._clock.unix_s():
            kind = "client certificate" if user.method == "certificate" else "token"
            raise Unauthenticated(f"the {kind} has expired: get a new one")
        if user.method == "token":
            if not self._trusts_all_tokens() and self.tokens.has_anonymous_creator(user.credential):
                raise Unauthenticated(
                    "the token is rejected: an anonymous client created it, so it counts only with "
                    "access control"
                )
            self._last_use.record(user.credential)
            return user
        return self.retired.check(user)

    def _throttle_reads(self, address: str) -> None:
        """Reject an address with many failed authentications before it causes a store read."""
        if self._limiter.wait_s(address):
            raise Unauthenticated("the token is rejected: it is wrong or was revoked")

    def _record_failure(self, error: Unauthenticated, address: str) -> None:
        """Count a failed authentication. Raises `Exhausted` if the address had too many."""
        error.details = {"reason": "credentials", **error.details}
        if isinstance(error, Retired):  # It guesses nothing, and must learn why it is rejected.
            return
        self._limiter.count(address)
        if wait_s := math.ceil(self._limiter.wait_s(address)):
            raise Exhausted(
                f"{error.message}; this address had too many failures: wait {wait_s} s",
                retry_after_s=wait_s,
                reason="credentials",
            ) from error


def _parse_bearer_token(authorization: str) -> str:
    if not (token := bearer_token(authorization)):
        raise Unauthenticated("authorization has another form than `Bearer TOKEN`")
    if len(token) > TOKEN_LENGTH_MAX:
        raise Unauthenticated(f"the token is rejected: it has more than {TOKEN_LENGTH_MAX} bytes")
    if not token.isascii():
        raise Unauthenticated("the token is rejected: it has characters that no token has")
    return token
