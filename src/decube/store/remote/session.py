"""The auth token that is sent with each call to an etcd with authentication.

etcd forgets a token that was not used for some minutes, and all tokens when its users change. It
rejects a call with such a token before it executes anything, so that call is repeated with a new
token. Streams cannot be repeated that way: they start with a recent token.

Authentication can be enabled and disabled while etcd runs. Like etcd's own clients, a store with a
user continues without a token while authentication is disabled.
"""

from __future__ import annotations

import asyncio
import logging
import math
from typing import TYPE_CHECKING, Final

from decube.kit.errors import NOT_SENT, Unavailable
from decube.kit.grpc.status import RpcError
from decube.store.remote import messages as rpc
from decube.store.remote.errors import AuthDisabled, is_stale_token, translate

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock
    from decube.store.remote.options import Credentials, Endpoint, Metadata, RemoteOptions

NO_METADATA: Final[Metadata] = ()
# The default TTL of an unused token is 300 s. Where it is shorter, streams are opened again.
STREAM_TOKEN_AGE_S_MAX: Final = 60.0

_ALL_KEYS: Final[Metadata] = (("decube-all-keys", "true"),)
_log = logging.getLogger("decube.store")


class Session:
    """The auth token for one endpoint."""

    def __init__(
        self,
        endpoint: Endpoint,
        options: RemoteOptions,
        clock: Clock,
        authenticate: Callable[[rpc.AuthenticateRequest], Awaitable[rpc.AuthenticateResponse]],
    ) -> None:
        self._authenticate = authenticate
        self._endpoint = endpoint
        self._extra_metadata = options.extra_metadata
        self._fixed_metadata = _ALL_KEYS if options.needs_all_keys else NO_METADATA
        self._credentials = credentials = options.credentials
        self._identify = options.identify
        self._clock = clock
        self._renewing = asyncio.Lock()
        # Empty while etcd has no authentication, None before the first call.
        self._metadata: Metadata | None = None if credentials else NO_METADATA
        self._since_s = 0.0
        self._warned = False

    async def metadata(
        self,
        timeout_s: float,
        *,
        age_s_max: float = math.inf,
        rejected: Metadata | None = None,
    ) -> Metadata:
        """Return metadata with an auth token that is at most `age_s_max` old and not `rejected`.

        Raises `Unauthenticated` when etcd rejects the user, and `Unavailable` with the reason
        `NOT_SENT` when it does not respond.
        """
        user = await self._user_auth_metadata(timeout_s, age_s_max, rejected)
        extra = self._extra_metadata(self._endpoint) if self._extra_metadata else NO_METADATA
        return user + extra + self._fixed_metadata

    async def _user_auth_metadata(
        self, timeout_s: float, age_s_max: float, rejected: Metadata | None
    ) -> Metadata:
        if self._credentials is None:
            return NO_METADATA if self._identify is None else await self._identify()
        # The common case, without a timer and a lock.
        if (cached := self._usable_token(age_s_max, rejected)) is not None:
            return cached
        try:
            async with asyncio.timeout(timeout_s), self._renewing:
                if (cached := self._usable_token(age_s_max, rejected)) is None:
                    started_s = self._clock.monotonic_s()
                    self._metadata = None
                    cached = self._metadata = await self._renew_token(self._credentials)
                    self._since_s = started_s
                return cached
        except TimeoutError:
            raise Unavailable("the store did not respond in time", reason=NOT_SENT) from None

    def _usable_token(self, age_s_max: float, rejected: Metadata | None) -> Metadata | None:
        cached = self._metadata
        is_old = self._clock.monotonic_s() - self._since_s > age_s_max
        return None if cached is None or is_old or _was_token_sent(cached, rejected) else cached

    def is_stale_token_error(self, error: RpcError) -> bool:
        """Return whether a call failed because of its token, and a new token can help."""
        return self._credentials is not None and is_stale_token(error)

    def forget(self) -> None:
        """Drop the cached token, so that the next call authenticates again."""
        if self._credentials is not None:
            self._metadata = None

    async def _renew_token(self, credentials: Credentials) -> Metadata:
        request = rpc.AuthenticateRequest(name=credentials.username, password=credentials.password)
        try:
            response = await self._authenticate(request)
        except RpcError as error:
            failure = translate(error)
            if isinstance(failure, AuthDisabled):
                self._warn_auth_disabled(credentials)
                return NO_METADATA
            if isinstance(failure, Unavailable):
                raise Unavailable(failure.message, reason=NOT_SENT) from error
            raise failure from error
        self._warned = False
        return (("token", response.token),)

    def _warn_auth_disabled(self, credentials: Credentials) -> None:
        if not self._warned:
            _log.warning(
                "etcd has authentication disabled: continuing without the user %s",
                credentials.username,
            )
        self._warned = True


def _was_token_sent(user: Metadata, sent: Metadata | None) -> bool:
    return sent is not None and sent[: len(user)] == user
