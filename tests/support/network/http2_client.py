"""An HTTP/2 client that lets a test control streams, windows and frames."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from h2 import events
from h2.connection import H2Connection
from tests.support.waiting import WAIT_S_MAX

if TYPE_CHECKING:
    import ssl
    from collections.abc import AsyncIterator, Callable


@dataclass
class Stream:
    """What a stream has received."""

    id: int
    headers: dict[bytes, bytes] = field(default_factory=dict)
    body: bytes = b""
    may_continue: bool = False
    is_complete: bool = False
    is_reset: bool = False
    is_read: bool = True
    """Whether received bytes open the stream's window again."""

    @property
    def status(self) -> int:
        return int(self.headers[b":status"])


class Http2Connection:
    """A connection that receives only during `until`."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.h2 = H2Connection()
        self.events: list[events.Event] = []
        self._streams: dict[int, Stream] = {}
        self.h2.initiate_connection()
        self.h2.increment_flow_control_window(1 << 30)

    def open(
        self, path: str, *headers: tuple[str, str], method: str = "GET", has_body: bool = False
    ) -> Stream:
        """Send the head of a request."""
        stream = Stream(self.h2.get_next_available_stream_id())
        self._streams[stream.id] = stream
        target = [(":scheme", "https"), (":authority", "localhost:1"), (":path", path)]
        self.h2.send_headers(stream.id, [(":method", method), *target, *headers], not has_body)
        self.flush()
        return stream

    async def get(self, path: str, *headers: tuple[str, str], method: str = "GET") -> Stream:
        """Send a request without a body, and receive its response."""
        return await self.finish(self.open(path, *headers, method=method))

    async def finish(self, stream: Stream) -> Stream:
        """Receive until a stream ends."""
        await self.until(lambda: stream.is_complete or stream.is_reset)
        return stream

    async def until(self, condition: Callable[[], object]) -> None:
        """Receive until a condition holds."""
        async with asyncio.timeout(WAIT_S_MAX):
            while not condition():
                self.flush()
                received = await self.reader.read(65_536)
                assert received, "the server has closed the connection"
                for event in self.h2.receive_data(received):
                    self._record(event)

    def has_received(self, kind: type[events.Event]) -> bool:
        return any(isinstance(event, kind) for event in self.events)

    def flush(self) -> None:
        self.writer.write(self.h2.data_to_send())

    def _record(self, event: events.Event) -> None:
        self.events.append(event)
        match event:
            case events.InformationalResponseReceived():
                self._streams[event.stream_id].may_continue = True
            case events.ResponseReceived():
                self._streams[event.stream_id].headers = dict(event.headers)
            case events.DataReceived():
                stream = self._streams[event.stream_id]
                stream.body += event.data
                if stream.is_read:
                    self.h2.acknowledge_received_data(event.flow_controlled_length, stream.id)
            case events.StreamEnded():
                self._streams[event.stream_id].is_complete = True
            case events.StreamReset():
                self._streams[event.stream_id].is_reset = True


@asynccontextmanager
async def http2_connected(port: int, context: ssl.SSLContext) -> AsyncIterator[Http2Connection]:
    """Connect to a server on loopback, which must select HTTP/2."""
    context.set_alpn_protocols(["h2", "http/1.1"])
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
    try:
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == "h2"
        yield Http2Connection(reader, writer)
    finally:
        writer.transport.abort()
