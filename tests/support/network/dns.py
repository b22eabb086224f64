"""A DNS server that knows the records of a test."""

from __future__ import annotations

import socketserver
import struct
import threading
from contextlib import contextmanager
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

_A, _AAAA, _SRV = 1, 28, 33
_SERVER_FAILURE, _NO_SUCH_NAME = 2, 3
_HEADER: Final = struct.Struct("!HHHHHH")
_QUESTION_NAME: Final = b"\xc0\x0c"  # a pointer to the name in the question


class DnsServer:
    """`hosts` and `services` are the records by name. With `fails` every request fails."""

    def __init__(self) -> None:
        self.address = ""
        self.hosts: dict[str, tuple[str, ...]] = {}
        self.services: dict[str, tuple[tuple[str, int], ...]] = {}
        self.fails = False

    def answer(self, request: bytes) -> bytes:
        """Return the response to a request with one question."""
        end = request.index(b"\0", _HEADER.size) + 5
        kind = int.from_bytes(request[end - 4 : end - 2], "big")
        name = _read_name(request[_HEADER.size :])
        records = self._records(name, kind)
        known = name in self.hosts or name in self.services
        code = _SERVER_FAILURE if self.fails else 0 if known else _NO_SUCH_NAME
        header = _HEADER.pack(
            int.from_bytes(request[:2], "big"), 0x8180 | code, 1, len(records), 0, 0
        )
        answers = b"".join(
            _QUESTION_NAME + struct.pack("!HHIH", kind, 1, 60, len(data)) + data for data in records
        )
        return header + request[_HEADER.size : end] + answers

    def _records(self, name: str, kind: int) -> list[bytes]:
        if self.fails:
            return []
        if kind == _SRV:
            return [
                struct.pack("!HHH", 0, 0, port) + _write_name(target)
                for target, port in self.services.get(name, ())
            ]
        version = {_A: 4, _AAAA: 6}.get(kind)
        addresses = [ip_address(host) for host in self.hosts.get(name, ())]
        return [address.packed for address in addresses if address.version == version]


@contextmanager
def dns_server() -> Iterator[DnsServer]:
    """Run a server on loopback."""
    server = DnsServer()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            request, connection = self.request
            connection.sendto(server.answer(request), self.client_address)

    with socketserver.UDPServer(("127.0.0.1", 0), Handler) as listener:
        server.address = f"127.0.0.1:{listener.server_address[1]}"
        thread = threading.Thread(target=listener.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            listener.shutdown()
            thread.join()


def _read_name(content: bytes) -> str:
    labels = []
    while length := content[0]:
        labels.append(content[1 : length + 1].decode())
        content = content[length + 1 :]
    return ".".join(labels).lower()


def _write_name(name: str) -> bytes:
    labels = [label.encode() for label in name.split(".")]
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
