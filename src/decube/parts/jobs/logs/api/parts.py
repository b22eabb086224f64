"""A part of a log as a response of known length."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import DecubeError
from decube.parts.jobs.logs.api.sinks import PLAIN
from decube.parts.jobs.logs.api.stream import wait_until_gone
from decube.serving.rest.connection import break_off

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from litestar.types import Receive, Scope, Send

    from decube.serving.rest.responses import Header

_RANGE: Final = re.compile(rb"bytes=([0-9]{0,15})-([0-9]{0,15})")


class Part(NamedTuple):
    """The bytes from `start` to before `end`."""

    start: int
    end: int


def read_range(header: bytes, size: int) -> Part | None:
    """Return the part that a header `Range` wants; None for everything (RFC 9110, 14.2).

    It is empty if the log is shorter. Several ranges at once are ignored, as the standard allows.
    """
    found = _RANGE.fullmatch(header.strip())
    if found is None or found.groups() == (b"", b""):
        return None
    first, last = found.groups()
    if not first:
        return Part(max(0, size - int(last)), size)
    end = min(size, int(last) + 1) if last else size
    if last and int(last) < int(first):
        return None
    return Part(int(first), end)


class PartAnswer:
    """Sends a part. An error after its start breaks off the connection."""

    def __init__(
        self,
        pieces: AsyncIterator[bytes],
        part: Part,
        status: int,
        headers: tuple[Header, ...],
    ) -> None:
        self._pieces = pieces
        self._length = part.end - part.start
        self._status = status
        self._headers = headers

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send the headers and all pieces."""
        headers = [
            *PLAIN,
            *self._headers,
            (b"accept-ranges", b"bytes"),
            (b"content-length", b"%d" % self._length),
        ]
        # An error before the first piece still gets a normal response.
        piece = await anext(self._pieces, b"")
        gone = asyncio.create_task(wait_until_gone(receive), name="log-client-gone")
        try:
            await send({"type": "http.response.start", "status": self._status, "headers": headers})
            while piece and not gone.done():
                await send({"type": "http.response.body", "body": piece, "more_body": True})
                piece = await anext(self._pieces, b"")
            await send({"type": "http.response.body", "body": b"", "more_body": False})
        except DecubeError:
            break_off(scope)
            await gone
        finally:
            gone.cancel()
            await asyncio.gather(gone, return_exceptions=True)
