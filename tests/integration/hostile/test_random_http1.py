"""Random and damaged requests of HTTP/1.1 cost no more time and memory than fits their size."""

from __future__ import annotations

import socket
from contextlib import suppress
from random import Random  # noqa: TID251 - seeded
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import EFFORT, tries
from tests.support.network.random_http1 import REQUEST_LINES, random_message
from tests.support.processes.usage import ProcessUse
from tests.support.waiting import WAIT_S_MAX

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

PEAK_MIB = 32
CONNECTIONS_PER_SEED = 50
# A connection takes about a millisecond, and the clock of a process counts in steps of ten.
CPU_S_PER_SEED_MAX = 0.25
CPU_S_PER_BYTE_MAX = 2e-7


def send(address: str, chance: Random) -> int:
    """Send a few requests in pieces, and read until the server closes. Return their size."""
    host, _, port = address.rpartition(":")
    sent = b"".join(random_message(chance, REQUEST_LINES) for _ in range(chance.choice((1, 3))))
    size, received = chance.choice((500, 5_000, len(sent) + 1)), b""
    with socket.create_connection((host, int(port)), WAIT_S_MAX) as client:
        with suppress(ConnectionError):
            for start in range(0, len(sent), size):
                client.sendall(sent[start : start + size])
        with suppress(OSError):  # The server may have reset the connection.
            client.shutdown(socket.SHUT_WR)
        with suppress(ConnectionError):
            while more := client.recv(65_536):
                received += more
    assert b"HTTP/1.1 500 " not in received, sent[:300]
    return len(sent)


@pytest.mark.effort
@pytest.mark.parametrize("port", ["rest", "etcd"])
def test_random_requests_need_little_time_and_memory(victim: NodeProcess, port: str) -> None:
    use, address = ProcessUse(victim.pid), f"127.0.0.1:{victim.ports[port]}"
    with use.peak_within(PEAK_MIB):
        for seed in range(tries(quick=2, slow=400)):
            chance, began_s = Random(seed), use.cpu_s()  # noqa: S311 - not for secrets
            size = sum(send(address, chance) for _ in range(CONNECTIONS_PER_SEED))
            if EFFORT > 1:
                allowed_s = CPU_S_PER_SEED_MAX + size * CPU_S_PER_BYTE_MAX
                assert use.cpu_s() - began_s < allowed_s, f"seed {seed}"
    assert "a request failed" not in victim.last_output()
