"""The signed token of a long-running program, such as an executor or an agent.

The program sends its long-lived credential only to exchange it for a signed token. All other
requests use the signed token, which is valid for an hour and is renewed before it expires:

    token = SignedToken(lambda: with_token(RestClient(address, 10), token_file))

    def read_runs(bearer: str) -> Any:
        client.token = bearer
        return client.call("GET", "/api/v1/runs")

    runs = token.use(read_runs)

| state | result |
|---|---|
| the server cannot renew it, or is unreachable | the last token, until it expires; then the error |
| access control is off | the token of a server on this machine, else the credential |
| access control was turned on, or the signing keys were replaced | `use` gets a new token |
| the long-lived credential was revoked or has expired | `use` raises `Unauthenticated` |

A server closes streams when their token expires: reopen them with the next token. All methods can
block; with asyncio, call them through `asyncio.to_thread`.
"""

from __future__ import annotations

import math
import threading
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.client.local_token import local_token
from decube.client.routes import SIGNED_TOKENS
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Conflict, DecubeError, Exhausted, Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.client.rest import RestClient


_RENEW_AFTER: Final = 0.8
"""A token is renewed after at most this fraction of its lifetime."""
_JITTER: Final = 0.25
"""Keeps programs that started together from renewing together."""
_RECHECK_S: Final = 60.0
"""While access control is off, how often to check whether it has been turned on."""
_BACKOFF: Final = BackoffPolicy(initial_s=1.0, max_s=60.0)
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.client")


class _CachedToken(NamedTuple):
    """The cached token: None before an exchange, "" if none is needed. Times are monotonic."""

    token: str | None
    renew_at_s: float
    expires_at_s: float


_NO_TOKEN: Final = _CachedToken(None, -math.inf, -math.inf)


class SignedToken:
    """Caches and renews the signed token of a program. It is thread-safe.

    `connect` returns a client with the long-lived credential. It is called for each exchange, so
    that it can read a renewed token or certificate from its file.
    """

    def __init__(
        self,
        connect: Callable[[], RestClient],
        *,
        ttl_s: int = 3600,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._connect = connect
        self._ttl_s = ttl_s
        self._clock = clock
        self._backoff = Backoff(_BACKOFF, clock=clock)
        self._lock = threading.Lock()
        self._cached = _NO_TOKEN

    def use[T](self, request: Callable[[str], T]) -> T:
        """Call `request` with the token, and return its result.

        If the server rejects the token, the request is retried once with a new one. Raises the
        errors of the request and of `get`.
        """
        token = self.get()
        try:
            return request(token)
        except (Unauthenticated, Exhausted) as error:
            # After many failed authentications from its IP, a client gets `Exhausted`.
            if isinstance(error, Exhausted) and error.details.get("reason") != "credentials":
                raise
        return request(self._replace_rejected_token(token))

    def get(self) -> str:
        """Return a valid token, renewing it if due. It can be "" while access control is off.

        Raises `Unauthenticated` if the long-lived credential is rejected, and `Unavailable` if the
        server cannot be reached, but neither while the last token is valid.
        """
        cached, now_s = self._cached, self._clock.monotonic_s()
        if cached.token is not None and now_s < cached.renew_at_s:
            return cached.token
        is_valid = now_s < cached.expires_at_s
        # One thread renews a valid token, while the others continue to use it.
        if not self._lock.acquire(blocking=not is_valid):
            return cached.token or ""
        try:
            if self._cached is cached or self._cached.token is None:
                return self._renew_token()
            return self._cached.token
        finally:
            self._lock.release()

    def _replace_rejected_token(self, rejected: str) -> str:
        """Replace a token that the server rejected, unless another thread has done so."""
        with self._lock:
            if self._cached.token in (None, rejected):
                self._cached = _NO_TOKEN
                return self._renew_token()
            return self._cached.token or ""

    def _renew_token(self) -> str:
        """Exchange the credential for a new token. On an error, keep a still valid token."""
        now_s = self._clock.monotonic_s()
        try:
            self._cached = self._exchange_credential(now_s)
        except DecubeError as error:
            if self._cached.token is None or now_s >= self._cached.expires_at_s:
                self._cached = _NO_TOKEN
                raise
            _log.warning("the signed token is not renewed yet", error=error.message)
            retry_at_s = now_s + self._backoff.next_delay_s()
            self._cached = self._cached._replace(renew_at_s=retry_at_s)
        else:
            self._backoff.reset()
        return self._cached.token or ""

    def _exchange_credential(self, now_s: float) -> _CachedToken:
        client = self._connect()
        try:
            created = client.call("POST", SIGNED_TOKENS, body={"expires_in_seconds": self._ttl_s})
        except Conflict as error:
            if error.details.get("reason") != "access_off":
                raise
            return _CachedToken(
                local_token(client) or client.token, now_s + _add_jitter(_RECHECK_S), math.inf
            )
        lifetime_s = float(created["info"]["expires_in_seconds"])
        return _CachedToken(
            created["token"], now_s + _add_jitter(lifetime_s * _RENEW_AFTER), now_s + lifetime_s
        )


def _add_jitter(duration_s: float) -> float:
    policy = BackoffPolicy(initial_s=duration_s, max_s=duration_s, jitter=_JITTER)
    return Backoff(policy).next_delay_s()
