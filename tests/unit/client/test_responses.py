"""Connection errors are described in the words of the system."""

from __future__ import annotations

import asyncio
import gzip
import socket

import pytest

from decube.client.responses import decompress_body, failure_reason
from decube.kit.errors import Unavailable


async def test_a_refused_connection_of_asyncio_is_called_refused() -> None:
    """`get --watch` printed "connect call failed ('127.0.0.1', 8080)"."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with pytest.raises(ConnectionRefusedError) as caught:
            await asyncio.open_connection(*unused.getsockname())
    assert failure_reason(caught.value) == "connection refused"
    of_two_addresses = OSError(f"Multiple exceptions: {caught.value}, {caught.value}")
    assert failure_reason(of_two_addresses) == "connection refused"


@pytest.mark.parametrize("body", [gzip.compress(b"{}")[:-1], b"{}"], ids=["truncated", "plain"])
def test_damaged_gzip_data_is_rejected(body: bytes) -> None:
    with pytest.raises(Unavailable, match="gzip data that is damaged"):
        decompress_body(body, "gzip")
