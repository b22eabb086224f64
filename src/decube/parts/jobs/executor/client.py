"""The server as an executor sees it: the requests of `decube.parts.jobs.protocol`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, TypeVar
from urllib.parse import quote

import msgspec

from decube.client.http_client import Request
from decube.client.responses import error_from_response, unexpected_response
from decube.kit.boot_clock import boot_s
from decube.kit.errors import Unauthenticated
from decube.parts.jobs.protocol import (
    LogAppends,
    LogOutcomes,
    Reports,
    Session,
    Verdicts,
    Work,
    WorkRequest,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.http_client import HttpClient
    from decube.client.signed_token import SignedToken
    from decube.parts.jobs.protocol import LogAppend, LogOutcome, Registration, Report

T = TypeVar("T")

_OK_BELOW: Final = 300
_UNAUTHENTICATED: Final = 401
_TIMEOUT_S: Final = 10.0
_LOG_TIMEOUT_S: Final = 20.0
_TOKEN_S: Final = 5.0
"""The time between looks at the token, which can wait for the server and need a thread."""
_encode: Final = msgspec.json.Encoder().encode
_session: Final = msgspec.json.Decoder(Session)
_work: Final = msgspec.json.Decoder(Work)
_verdicts: Final = msgspec.json.Decoder(Verdicts)
_outcomes: Final = msgspec.json.Decoder(LogOutcomes)


class Token:
    """The current token of an executor. Executors in one process can share it."""

    def __init__(self, signed: SignedToken) -> None:
        self._signed = signed
        self._text = ""
        self._look_at_s = 0.0

    async def text(self) -> str:
        """Return the token. Raises `Unauthenticated` and `Unavailable`."""
        if boot_s() >= self._look_at_s:
            if self._text:
                self._look_at_s = boot_s() + _TOKEN_S  # other requests need not wait
            self._set(await asyncio.to_thread(self._signed.get))
        return self._text

    async def after_refusal(self, refused: str) -> str:
        """Return another token in place of one that the server refused."""
        if self._text == refused:

            def check(text: str) -> str:
                if text == refused:
                    raise Unauthenticated("the server refuses the executor's token")
                return text

            self._set(await asyncio.to_thread(self._signed.use, check))
        return self._text

    def _set(self, text: str) -> None:
        self._text, self._look_at_s = text, boot_s() + _TOKEN_S


class Server:
    """Makes the requests of one executor. All raise `DecubeError`.

    Those that renew the session also return when they began, in seconds since the boot.
    """

    def __init__(self, http: HttpClient, token: Token, name: str) -> None:
        self._http = http
        self._token = token
        self._path = f"/api/v1/executors/{quote(name, safe='')}"

    async def register(self, registration: Registration) -> tuple[Session, float]:
        """Begin a session."""
        path = f"{self._path}/sessions"
        return await self._post(path, registration, _session, _TIMEOUT_S)

    async def end(self, session: str) -> None:
        """End the session. Runs that were not reported were not started."""
        path = f"{self._path}/sessions/{quote(session, safe='')}"
        await self._call("DELETE", path, b"", _TIMEOUT_S)

    async def work(
        self, session: str, free: int, wait_s: float, reports: Sequence[Report] = ()
    ) -> tuple[Work, float]:
        """Report what became of attempts, and wait for runs to start and to stop."""
        request = WorkRequest(
            session=session, free=free, wait_seconds=wait_s, reports=tuple(reports)
        )
        return await self._post(f"{self._path}/work", request, _work, wait_s + _TIMEOUT_S)

    async def report(self, session: str, reports: Sequence[Report]) -> tuple[Verdicts, float]:
        """Report what became of attempts."""
        request = Reports(session=session, reports=tuple(reports))
        return await self._post(f"{self._path}/reports", request, _verdicts, _TIMEOUT_S)

    async def append_logs(self, appends: Sequence[LogAppend]) -> tuple[LogOutcome, ...]:
        """Append to logs."""
        request = LogAppends(tuple(appends))
        outcomes, _ = await self._post(f"{self._path}/logs", request, _outcomes, _LOG_TIMEOUT_S)
        return outcomes.outcomes

    async def _post(
        self, path: str, value: object, decoder: msgspec.json.Decoder[T], timeout_s: float
    ) -> tuple[T, float]:
        began_s = boot_s()
        body = await self._call("POST", path, _encode(value), timeout_s)
        try:
            return decoder.decode(body), began_s
        except msgspec.DecodeError as error:
            raise unexpected_response(f"with something else: {error}") from error

    async def _call(self, method: str, path: str, body: bytes, timeout_s: float) -> bytes:
        request, token = Request(method, path, body), await self._token.text()
        answer = await self._http.send(request, token=token, timeout_s=timeout_s)
        if answer.status == _UNAUTHENTICATED:
            token = await self._token.after_refusal(token)
            answer = await self._http.send(request, token=token, timeout_s=timeout_s)
        if answer.status >= _OK_BELOW:
            raise error_from_response(answer.status, answer.body)
        return answer.body
