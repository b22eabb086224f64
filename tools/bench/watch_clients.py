"""Watches pods of a Kubernetes API over many connections, in a process of its own.

    python -m tools.bench.watch_clients KUBECONFIG --nodes 10000 --everything 100 --stalled 1

Each of `--nodes` watches the pods of one node, each of `--everything` all pods, and each of
`--stalled` all pods without ever reading them. It prints `open` when all are open, and the number
of events when its input ends.
"""

from __future__ import annotations

import argparse
import json
import select
import socket
import ssl
import sys
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

from decube.client.kubernetes.kubeconfig import load_client_config

if TYPE_CHECKING:
    from typing import Self

    from decube.client.kubernetes.kubeconfig import ClientConfig

_PIECE_BYTES = 64 * 1024
_STALLED_BYTES = 4096


class Client:
    """One watch, which counts its events."""

    def __init__(self, access: ClientConfig, query: str, receive_bytes: int = 0) -> None:
        to = access.destination
        if to.context is None or to.port is None:
            raise ValueError(f"{to.address} is not the address of a server with TLS")
        plain = socket.socket()
        if receive_bytes:
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
        plain.settimeout(60)
        plain.connect((to.host, to.port))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = to.context.wrap_socket(plain, server_hostname=to.host)
        path = f"/api/v1/pods?watch=true&allowWatchBookmarks=true{query}"
        self.socket.sendall(f"GET {path} HTTP/1.1\r\nHost: {to.host}\r\n\r\n".encode())
        self.events = 0
        self.bytes = 0
        self.is_over = False
        self._last = b""

    def wait_until_open(self) -> None:
        """Read the head of the response."""
        head = self.socket.recv(_PIECE_BYTES)
        if not head.startswith(b"HTTP/1.1 200"):
            raise ConnectionError(head.decode(errors="replace"))
        self._count(head)
        self.socket.setblocking(False)  # noqa: FBT003 - its only argument

    def read(self) -> None:
        """Read what has arrived."""
        try:
            while data := self.socket.recv(_PIECE_BYTES):
                self._count(data)
            self.is_over = True
        except ssl.SSLWantReadError:
            pass
        except OSError:
            self.is_over = True

    def _count(self, data: bytes) -> None:
        # An event ends with these two bytes, which can arrive separately.
        self.events += data.count(b"}\n") + (self._last == b"}" and data[:1] == b"\n")
        self.bytes += len(data)
        self._last = data[-1:]


class Crowd:
    """All clients."""

    def __init__(self, access: ClientConfig, version: str) -> None:
        self._access = access
        self._version = f"&resourceVersion={version}"
        self._poll = select.epoll()
        self._reading: dict[int, Client] = {}
        self._groups: dict[str, list[Client]] = {}

    def open(self, group: str, query: str = "", receive_bytes: int = 0) -> None:
        """Open a watch; those with a small `receive_bytes` never read."""
        client = Client(self._access, query + self._version, receive_bytes)
        client.wait_until_open()
        self._groups.setdefault(group, []).append(client)
        if not receive_bytes:
            self._reading[client.socket.fileno()] = client
            self._poll.register(client.socket, select.EPOLLIN)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._poll.close()
        for client in chain.from_iterable(self._groups.values()):
            client.socket.close()

    def read_until(self, file: int) -> None:
        """Read all events until a file has something to read."""
        self._poll.register(file, select.EPOLLIN)
        while not self._read(None, file):
            pass

    def has_events(self, number: int) -> bool:
        """Read what has arrived. Return whether it was at least this number of events."""
        self._read(0)
        return sum(client.events for client in self._reading.values()) >= number

    def is_over(self) -> bool:
        """Read what has arrived. Return whether all watches have ended."""
        self._read(0)
        return all(client.is_over for client in self._reading.values())

    def _read(self, timeout_s: float | None, file: int = -1) -> bool:
        """Read events that have arrived. Return whether the file has something to read."""
        for number, _ in self._poll.poll(timeout_s):
            if number == file:
                return True
            client = self._reading[number]
            client.read()
            if client.is_over:
                self._poll.unregister(number)
        return False

    def results(self) -> dict[str, dict[str, int]]:
        """Return the events of each group, and how many of its watches have ended."""
        return {
            name: {
                "events": sum(client.events for client in clients),
                "bytes": sum(client.bytes for client in clients),
                "over": sum(client.is_over for client in clients),
            }
            for name, clients in self._groups.items()
        }


def main() -> None:
    """Open the watches, and read until the input ends."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kubeconfig", type=Path)
    parser.add_argument("--nodes", type=int, default=0)
    parser.add_argument("--everything", type=int, default=0)
    parser.add_argument("--stalled", type=int, default=0)
    parser.add_argument("--version", required=True, help="the resource version to watch from")
    chosen = parser.parse_args()
    with Crowd(load_client_config(chosen.kubeconfig), chosen.version) as crowd:
        for number in range(chosen.nodes):
            crowd.open("nodes", f"&fieldSelector={quote(f'spec.nodeName=node-{number}')}")
        for _ in range(chosen.everything):
            crowd.open("everything")
        for _ in range(chosen.stalled):
            crowd.open("stalled", receive_bytes=_STALLED_BYTES)
        print("open", flush=True)
        crowd.read_until(sys.stdin.fileno())
        print(json.dumps(crowd.results()))


if __name__ == "__main__":
    main()
