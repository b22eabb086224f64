"""Keeps an `exec` or `attach` that breaks off from looking successful.

client-go's `watchErrorStream` takes an empty error stream for success, and over SPDY a lost
connection ends all streams normally. So the error stream gets a space as soon as it is open. Before
a `Status` that is valid JSON, and alone it is an error, even if this server is killed.
"""

from __future__ import annotations

from typing import Final

import msgspec

from decube.kit.http.spdy import accepted_stream_id, encode_frame, parse_first_stream, pop_frames

CONNECTION_LOST_STATUS: Final = msgspec.json.encode(
    {
        "metadata": {},
        "status": "Failure",
        "reason": "ServiceUnavailable",
        "message": "the connection to the node was lost before the command ended",
    }
)
_PROTOCOLS_WITH_STATUS: Final = (b"v4.channel.k8s.io", b"v5.channel.k8s.io")
_INPUT_START_BYTES: Final = 1024


def expects_spdy_status(headers: list[tuple[bytes, bytes]]) -> bool:
    """Return whether an upgrade's response selects a SPDY protocol that ends with a `Status`."""
    return any(
        name.lower() == b"x-stream-protocol-version" and value in _PROTOCOLS_WITH_STATUS
        for name, value in headers
    )


class SpdyStatusGuard:
    """Adds to the error stream of a relayed command, if that is opened first, as by client-go."""

    def __init__(self) -> None:
        self._input_start = b""
        self._output = bytearray()
        self._stream_without_status: int | None = None

    def observe_input(self, data: bytes) -> None:
        """Note the next bytes of the client."""
        self._input_start += data[: _INPUT_START_BYTES - len(self._input_start)]

    def filter_output(self, data: bytes) -> bytes:
        """Return what the client gets for the runtime's next bytes: only complete frames."""
        self._output += data
        frames: list[bytes | bytearray] = []
        for frame in pop_frames(self._output):
            frames.append(frame)
            if stream_id := accepted_stream_id(frame):
                first_id, headers = parse_first_stream(self._input_start)
                if stream_id == first_id and headers.get("streamtype") == "error":
                    self._stream_without_status = stream_id
                    frames.append(encode_frame(stream_id, b" "))
            elif int.from_bytes(frame[:4]) == self._stream_without_status:
                self._stream_without_status = None
        return b"".join(frames)

    def end_output(self) -> bytes:
        """Return a frame with a failure, or b"" if the client has the runtime's status."""
        stream_id = self._stream_without_status
        return encode_frame(stream_id, CONNECTION_LOST_STATUS) if stream_id else b""
