"""Keeps the watch or log of a command going while its server restarts, fails or hangs."""

from __future__ import annotations

import asyncio
import math
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.errors import TRANSIENT_ERRORS

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.errors import DecubeError

_OUTAGE_S_MAX: Final = 300.0
_STABLE_S: Final = 15.0
"""A stream that stays open so long has ended the previous outage."""
_RETRY_S: Final = 0.5
_DENIED_PROBES_MAX: Final = 40
"""A starting kube-apiserver denies probes until it has read its roles. Some clusters always do."""
_PROBE_INTERVAL_S: Final = 2.0
_PROBE_TIMEOUT_S: Final = 5.0


class Reconnector:
    """Separates the attempts of a loop that reads a stream. `notify` gets one line per outage."""

    def __init__(self, api: KubernetesClient, notify: Callable[[str], None]) -> None:
        self._api = api.with_timeout(_PROBE_TIMEOUT_S)
        self._notify = notify
        self._deadline_s: float | None = None
        self._has_notified = False
        self._opened_s = math.inf
        self.current_outage: DecubeError | None = None
        """The error of the last attempt, until a server is ready."""

    @asynccontextmanager
    async def attempt(
        self, *, is_first: bool = False, is_relayed: bool = False
    ) -> AsyncGenerator[None]:
        """End a block that fails temporarily without an error, once a server is ready.

        Raises the block's error if the outage lasts too long. With `is_first`, it also raises an
        error response of a ready server, which then is about the request.

        A stream that `is_relayed` also breaks when its source fails. So if a server is ready, only
        the error of the next attempt is reported, which names the cause.
        """
        now_s = asyncio.get_running_loop().time
        self._opened_s = math.inf
        probing = asyncio.create_task(self._leave_hanging_servers(), name="probe-server")
        try:
            try:
                yield
                self._deadline_s = None
            finally:
                probing.cancel()
                if now_s() - self._opened_s > _STABLE_S:
                    self._deadline_s = None
        except TRANSIENT_ERRORS as error:
            if is_first and await self.is_from_ready_server(error):
                raise
            self.current_outage = error
            if self._deadline_s is None:
                self._deadline_s, self._has_notified = now_s() + _OUTAGE_S_MAX, False
            if not is_relayed or self._opened_s == math.inf:
                self._notify_once(error)
            await self._wait_until_ready(error, self._deadline_s)
            self.current_outage = None

    async def is_from_ready_server(self, error: DecubeError) -> bool:
        """Return whether an error is the response of a ready server, and so not an outage."""
        is_response = not isinstance(error.__cause__, OSError | EOFError)
        return is_response and await self._api.probe_readiness() < HTTPStatus.INTERNAL_SERVER_ERROR

    def mark_open(self) -> None:
        """Note that the server has accepted the stream of this attempt."""
        self._opened_s = min(self._opened_s, asyncio.get_running_loop().time())

    def _notify_once(self, error: DecubeError) -> None:
        if not self._has_notified:
            self._has_notified = True
            self._notify(f"{error.message}; trying again")

    async def _wait_until_ready(self, error: DecubeError, deadline_s: float) -> None:
        """Wait, as a starting server may deny requests, or not know a custom resource yet."""
        now_s = asyncio.get_running_loop().time
        denials = 0
        while now_s() < deadline_s:
            await asyncio.sleep(_RETRY_S)
            status = await self._api.probe_readiness()
            denials += status == HTTPStatus.FORBIDDEN
            if status in (HTTPStatus.OK, HTTPStatus.UNAUTHORIZED) or denials > _DENIED_PROBES_MAX:
                return
            self._notify_once(error)
        raise error

    async def _leave_hanging_servers(self) -> None:
        """Probe the server, as a stream cannot tell that it hangs. A failover ends the stream."""
        while True:
            await asyncio.sleep(_PROBE_INTERVAL_S)
            await self._api.select_ready_server()
