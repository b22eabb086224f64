"""The executor's HTTP client for the requests of `decube.jobs.protocol`."""

from __future__ import annotations

import asyncio
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

import msgspec

from decube.client.http_client import HttpClient, Request
from decube.client.responses import error_from_response, unexpected_response
from decube.jobs.protocol import (
    LogAppends,
    LogOutcomes,
    Reports,
    Session,
    Verdicts,
    Work,
    WorkRequest,
)
from decube.kit.boot_clock import seconds_since_boot
from decube.kit.errors import Unauthenticated
from decube.kit.http.messages import is_success
from decube.kit.process.installed_package import installed_package

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.signed_token import SignedToken
    from decube.jobs.protocol import LogAppend, LogOutcome, Registration, Report


_TIMEOUT_S: Final = 10.0
_FAILOVER_S: Final = 3.0
"""How late a long poll may be while there are other servers, and any heartbeat."""
_LOG_TIMEOUT_S: Final = 20.0
_TOKEN_REFRESH_S: Final = 5.0
"""The interval between token refreshes, which can block on the server and need a thread."""
_encode: Final = msgspec.json.Encoder().encode
_SESSION_DECODER: Final = msgspec.json.Decoder(Session)
_WORK_DECODER: Final = msgspec.json.Decoder(Work)
_VERDICTS_DECODER: Final = msgspec.json.Decoder(Verdicts)
_OUTCOMES_DECODER: Final = msgspec.json.Decoder(LogOutcomes)


class TokenSource:
    """Caches and refreshes the executor's bearer token. Executors in one process can share it."""

    def __init__(self, signed: SignedToken) -> None:
        self._signed = signed
        self._cached = ""
        self._refresh_at_s = 0.0

    async def current(self) -> str:
        """Return the current token. Raises `Unauthenticated` and `Unavailable`."""
        if seconds_since_boot() >= self._refresh_at_s:
            if self._cached:
                self._refresh_at_s = (
                    seconds_since_boot() + _TOKEN_REFRESH_S
                )  # other requests need not wait
            self._cache_token(await asyncio.to_thread(self._signed.get))
        return self._cached

    async def replace_rejected(self, rejected: str) -> str:
        """Return a fresh token to replace one that the server rejected."""
        if self._cached == rejected:

            def check(token: str) -> str:
                if token == rejected:
                    raise Unauthenticated("the server rejects the executor's token")
                return token

            self._cache_token(await asyncio.to_thread(self._signed.use, check))
        return self._cached

    def _cache_token(self, token: str) -> None:
        self._cached, self._refresh_at_s = token, seconds_since_boot() + _TOKEN_REFRESH_S


class ExecutorClient:
    """Sends one executor's requests to the server. All methods raise `DecubeError`.

    Methods that act as a heartbeat also return when the request began, in seconds since boot.
    """

    def __init__(self, http: HttpClient, token: TokenSource, name: str) -> None:
        self._http = http
        self._token = token
        self._path = f"/api/v1/executors/{quote(name, safe='')}"

    async def register(self, registration: Registration) -> tuple[Session, float]:
        """Register this executor with the server, which opens a session for it."""
        path = f"{self._path}/sessions"
        return await self._post(path, registration, _SESSION_DECODER, _TIMEOUT_S)

    async def confirm_trust(self, generation: int) -> None:
        """Tell a rotation of the CA that this executor trusts the new one."""
        body = _encode({"generation": generation})
        await self._send_request("POST", f"{self._path}/trust", body, _TIMEOUT_S)

    async def end(self, session: str) -> None:
        """End the executor's session. The server treats unreported runs as not started."""
        path = f"{self._path}/sessions/{quote(session, safe='')}"
        await self._send_request("DELETE", path, b"", _TIMEOUT_S)

    async def work(
        self, session: str, free: int, wait_s: float, reports: Sequence[Report] = ()
    ) -> tuple[Work, float]:
        """Long-poll for attempts to start and to stop, sending status reports along."""
        request = WorkRequest(
            session=session,
            free=free,
            wait_seconds=wait_s,
            reports=tuple(reports),
            is_package_replaced=bool(installed_package().problem),
        )
        grace_s = _FAILOVER_S if self._http.can_fail_over else _TIMEOUT_S
        return await self._post(f"{self._path}/work", request, _WORK_DECODER, wait_s + grace_s)

    async def report(self, session: str, reports: Sequence[Report]) -> tuple[Verdicts, float]:
        """Send the server status reports on this executor's runs."""
        request = Reports(session=session, reports=tuple(reports))
        return await self._post(f"{self._path}/reports", request, _VERDICTS_DECODER, _TIMEOUT_S)

    async def heartbeat(self, session: str) -> float:
        """Renew the session. It fails early, so that the next one finds a server that is back."""
        request = Reports(session=session, reports=())
        _, began_s = await self._post(
            f"{self._path}/reports", request, _VERDICTS_DECODER, _FAILOVER_S
        )
        return began_s

    async def append_logs(self, appends: Sequence[LogAppend]) -> tuple[LogOutcome, ...]:
        """Upload chunks of several logs."""
        request = LogAppends(tuple(appends))
        outcomes, _ = await self._post(
            f"{self._path}/logs", request, _OUTCOMES_DECODER, _LOG_TIMEOUT_S
        )
        return outcomes.outcomes

    async def _post[T](
        self, path: str, value: object, decoder: msgspec.json.Decoder[T], timeout_s: float
    ) -> tuple[T, float]:
        began_s = seconds_since_boot()
        body = await self._send_request("POST", path, _encode(value), timeout_s)
        try:
            return decoder.decode(body), began_s
        except msgspec.DecodeError as error:
            raise unexpected_response(f"with something else: {error}") from error

    async def _send_request(self, method: str, path: str, body: bytes, timeout_s: float) -> bytes:
        # A server that has lost its data rejects the token that the others accept.
        with self._http.failing_over_on(Unauthenticated):
            request, token = Request(method, path, body), await self._token.current()
            response = await self._http.send(request, token=token, timeout_s=timeout_s)
            if response.status == HTTPStatus.UNAUTHORIZED:
                token = await self._token.replace_rejected(token)
                response = await self._http.send(request, token=token, timeout_s=timeout_s)
            if not is_success(response.status):
                raise error_from_response(response.status, response.body)
        return response.body
