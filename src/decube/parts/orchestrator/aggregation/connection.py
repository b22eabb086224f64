"""One HTTP/1.1 connection to an extension server, which streams the bodies of responses.

`client.py` explains why the aggregator does not use the common HTTP client.
"""

from __future__ import annotations

import asyncio
import ssl
from contextlib import contextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from decube.client.responses import failure_reason
from decube.kit.errors import Unavailable
from decube.kit.http.messages import Headers, read_response_head

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator

_READ_BYTES: Final = 1 << 16
_WITHOUT_BODY: Final = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)


@contextmanager
def network_errors_as_unavailable() -> Iterator[None]:
    """Convert socket, TLS and HTTP framing errors in a `with` block to `Unavailable`."""
    try:
        yield
    except TimeoutError as error:
        raise Unavailable("context deadline exceeded") from error
    except ssl.SSLCertVerificationError as error:
        raise Unavailable(f"tls: failed to verify certificate: {error.verify_message}") from error
    except ssl.SSLError as error:
        raise Unavailable(f"tls: {(error.reason or str(error)).lower()}") from error
    except OSError as error:
        raise Unavailable(failure_reason(error)) from error
    except EOFError as error:
        raise Unavailable("the connection was closed") from error
    except (ValueError, asyncio.LimitOverrunError) as error:
        raise Unavailable("the response is not valid HTTP") from error


class Connection:
    """An HTTP/1.1 connection to an extension API server, for one request at a time.

    `status` and `headers` are those of the current response, with header names in lower case.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.status = 0
        self.headers: Headers = []
        self._reader = reader
        self._writer = writer
        self._has_body = False
        self._is_between_messages = False

    @property
    def is_reusable(self) -> bool:
        """Whether the last response was read completely, and the server accepts another request."""
        is_open = not self._writer.is_closing() and not self._reader.at_eof()
        return is_open and self._is_between_messages and self.header("connection") != "close"

    @property
    def body_length(self) -> int | None:
        """The length of the response's body, None if it is not known in advance."""
        if not self._has_body:
            return 0
        length = self.header("content-length")
        return int(length) if length.isdecimal() and not self.header("transfer-encoding") else None

    def header(self, name: str) -> str:
        """Return the first value of a response header, or ""."""
        return next((value for field, value in self.headers if field == name), "")

    async def send_request_and_read_headers(self, message: bytes) -> None:
        """Send a request, and read the head of its final response. Raises `Unavailable`."""
        self._is_between_messages = False
        with network_errors_as_unavailable():
            self._writer.write(message)
            status, headers = await read_response_head(self._reader)
            while status < HTTPStatus.OK and status != HTTPStatus.SWITCHING_PROTOCOLS:
                status, headers = await read_response_head(self._reader)
        self.status, self.headers = status, [(name.lower(), value) for name, value in headers]
        self._has_body = status not in _WITHOUT_BODY and not message.startswith(b"HEAD ")

    async def chunks(self) -> AsyncGenerator[bytes]:
        """Yield the response's body, or all bytes after an upgrade. Raises `Unavailable`."""
        with network_errors_as_unavailable():
            if (length := self.body_length) is not None:
                async for data in self._read_exactly(length):
                    yield data
            elif self.header("transfer-encoding").lower() == "chunked":
                while size := int((await self._reader.readuntil()).partition(b";")[0], 16):
                    async for data in self._read_exactly(size):
                        yield data
                    await self._reader.readuntil()
                while (await self._reader.readuntil()).strip():
                    pass  # trailers
            else:
                while data := await self._reader.read(_READ_BYTES):
                    yield data
                return
        self._is_between_messages = True

    async def read_body(self, bytes_max: int) -> bytes:
        """Return the response's whole body. Raises `Unavailable`, also if it is too long."""
        body = bytearray()
        async for data in self.chunks():
            body += data
            if len(body) > bytes_max:
                raise Unavailable(f"the response has more than {bytes_max} bytes")
        return bytes(body)

    async def write(self, data: bytes) -> None:
        """Send bytes after an upgrade. Raises `Unavailable`."""
        if self._writer.is_closing():
            raise Unavailable("the connection was closed")
        with network_errors_as_unavailable():
            self._writer.write(data)
            await self._writer.drain()

    def close(self) -> None:
        """Close the connection at once, which ends any read."""
        self._writer.transport.abort()

    async def _read_exactly(self, size: int) -> AsyncGenerator[bytes]:
        while size:
            data = await self._reader.read(min(size, _READ_BYTES))
            if not data:
                raise EOFError
            size -= len(data)
            yield data
