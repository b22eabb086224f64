"""A minimal client of the D-Bus system bus, for one task at a time.

It calls methods with strings and integers, reads results of basic types, including file
descriptors, and notices signals. Errors leave the context of `connect` as `Unavailable`.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
import struct
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Unavailable, system_reason
from decube.kit.tasks import wait_until_readable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

_DEFAULT_ADDRESS: Final = "unix:path=/run/dbus/system_bus_socket"
_CALL_S_MAX: Final = 25.0
_READ_BYTES: Final = 1 << 16
_DESCRIPTORS_MAX: Final = 16
_METHOD_CALL, _ERROR, _SIGNAL = 1, 3, 4
_PATH, _INTERFACE, _MEMBER, _ERROR_NAME, _REPLY_SERIAL, _DESTINATION = range(1, 7)
_SIGNATURE, _DESCRIPTOR_COUNT = 8, 9
_FIXED_HEADER_BYTES: Final = 16
_NUMBER_FORMATS: Final = {"y": "B", "b": "I", "i": "i", "u": "I", "h": "I", "t": "Q"}
"""The `struct` format of each D-Bus type code. `h` is the index of a file descriptor."""


class BusInterface(NamedTuple):
    """An interface of an object of a service."""

    service: str
    path: str
    name: str


_BUS: Final = BusInterface("org.freedesktop.DBus", "/org/freedesktop/DBus", "org.freedesktop.DBus")


class _Message(NamedTuple):
    type: int
    fields: dict[int, int | str]
    body: _Decoder
    descriptors: list[int]


def system_bus_path() -> str:
    """Return the socket of the system bus, "" if this machine has none."""
    address = os.environ.get("DBUS_SYSTEM_BUS_ADDRESS") or _DEFAULT_ADDRESS
    path = address.partition(",")[0].removeprefix("unix:path=")
    return path if os.path.exists(path) else ""  # noqa: PTH110 - "" is no path


class SystemBus:
    """A connection to the system bus."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._buffer = b""
        self._descriptors: list[int] = []
        self._serials = itertools.count(1)
        self._has_signal = False

    @classmethod
    @asynccontextmanager
    async def connect(cls, path: str) -> AsyncIterator[SystemBus]:
        """Connect and authenticate as the user of this process."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.setblocking(False)  # noqa: FBT003 - it has no keyword
            bus = cls(connection)
            try:
                connection.connect(path)
                async with asyncio.timeout(_CALL_S_MAX):
                    await bus._authenticate()
                await bus.call(_BUS, "Hello")
                yield bus
            except OSError as error:
                reason = "no response" if isinstance(error, TimeoutError) else system_reason(error)
                raise Unavailable(f"the system bus fails: {reason}") from error

    async def call(
        self, target: BusInterface, method: str, *arguments: str | int
    ) -> list[int | str]:
        """Call a method, and return its results. The caller closes returned file descriptors."""
        serial = next(self._serials)
        self._socket.sendall(_encode_method_call(serial, target, method, arguments))
        async with asyncio.timeout(_CALL_S_MAX):
            reply = await self._receive_message()
            while reply.fields.get(_REPLY_SERIAL) != serial:
                self._discard_message(reply)
                reply = await self._receive_message()
        codes = str(reply.fields.get(_SIGNATURE, ""))
        results = [reply.body.read(code) for code in codes]
        if reply.type == _ERROR:
            reason = results[0] if results else reply.fields[_ERROR_NAME]
            raise Unavailable(f"{method} of {target.service} failed: {reason}")
        return [
            reply.descriptors[int(result)] if code == "h" else result
            for code, result in zip(codes, results, strict=True)
        ]

    async def get_property(self, target: BusInterface, name: str) -> int | str:
        """Return the value of a property."""
        properties = target._replace(name="org.freedesktop.DBus.Properties")
        return (await self.call(properties, "Get", target.name, name))[0]

    async def subscribe(self, source: BusInterface, signal: str) -> None:
        """Make the bus deliver a signal."""
        rule = f"type='signal',sender='{source.service}',interface='{source.name}'"
        await self.call(_BUS, "AddMatch", f"{rule},member='{signal}'")

    async def wait_for_signal(self) -> None:
        """Wait until any signal has arrived since the last wait.

        Any local user can send one, so it is only a reason to read a property.
        """
        while not self._has_signal:
            self._discard_message(await self._receive_message())
        self._has_signal = False

    async def _authenticate(self) -> None:
        user = str(os.geteuid()).encode().hex()
        for request, expected in (
            (f"\0AUTH EXTERNAL {user}", b"OK"),
            ("NEGOTIATE_UNIX_FD", b"AGREE_UNIX_FD"),
        ):
            self._socket.sendall(f"{request}\r\n".encode())
            while b"\r\n" not in self._buffer:
                await self._receive_bytes()
            response, _, self._buffer = self._buffer.partition(b"\r\n")
            if not response.startswith(expected):
                raise Unavailable(f"the system bus rejects this client: {response!r}")
        self._socket.sendall(b"BEGIN\r\n")

    def _discard_message(self, message: _Message) -> None:
        self._has_signal |= message.type == _SIGNAL
        for descriptor in message.descriptors:
            os.close(descriptor)

    async def _receive_message(self) -> _Message:
        head = await self._take_bytes(_FIXED_HEADER_BYTES)
        order = "<" if head.startswith(b"l") else ">"
        _, message_type, body_size, _, fields_size = struct.unpack(f"{order}BBxxIII", head)
        header = _Decoder(await self._take_bytes(fields_size + -fields_size % 8), order)
        fields: dict[int, int | str] = {}
        while header.offset < fields_size:
            code = int(header.read("y"))
            fields[code] = header.read("v")
            header.align(8)
        body = _Decoder(await self._take_bytes(body_size), order)
        count = int(fields.get(_DESCRIPTOR_COUNT, 0))
        descriptors, self._descriptors = self._descriptors[:count], self._descriptors[count:]
        return _Message(message_type, fields, body, descriptors)

    async def _take_bytes(self, size: int) -> bytes:
        while len(self._buffer) < size:
            await self._receive_bytes()
        data, self._buffer = self._buffer[:size], self._buffer[size:]
        return data

    async def _receive_bytes(self) -> None:
        await wait_until_readable(self._socket)
        data, descriptors, _, _ = socket.recv_fds(self._socket, _READ_BYTES, _DESCRIPTORS_MAX)
        if not data:
            raise Unavailable("the system bus has closed the connection")
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)  # noqa: FBT003 - it has no keyword
        self._buffer += data
        self._descriptors += descriptors


class _Decoder:
    """Reads values of basic types, and variants of them."""

    def __init__(self, data: bytes, byte_order: str) -> None:
        self.offset = 0
        self._data = data
        self._byte_order = byte_order

    def align(self, size: int) -> None:
        self.offset += -self.offset % size

    def read(self, code: str) -> int | str:
        if code == "v":
            return self.read(str(self.read("g")))
        if code in _NUMBER_FORMATS:
            layout = struct.Struct(self._byte_order + _NUMBER_FORMATS[code])
            self.align(layout.size)
            number: int = layout.unpack_from(self._data, self.offset)[0]
            self.offset += layout.size
            return number
        length = int(self.read("y" if code == "g" else "u"))
        start, self.offset = self.offset, self.offset + length + 1
        return self._data[start : start + length].decode()


def _encode_method_call(
    serial: int, target: BusInterface, method: str, arguments: tuple[str | int, ...]
) -> bytes:
    codes = "".join("s" if isinstance(argument, str) else "i" for argument in arguments)
    body = fields = b""
    for code, argument in zip(codes, arguments, strict=True):
        body = _append_value(body, code, argument)
    for field, code, value in (
        (_PATH, "o", target.path),
        (_INTERFACE, "s", target.name),
        (_MEMBER, "s", method),
        (_DESTINATION, "s", target.service),
        (_SIGNATURE, "g", codes),
    ):
        fields = _append_value(_pad(fields, 8) + bytes([field]), "g", code)
        fields = _append_value(fields, code, value)
    head = struct.pack("<cBBBIII", b"l", _METHOD_CALL, 0, 1, len(body), serial, len(fields))
    return head + _pad(fields, 8) + body


def _append_value(data: bytes, code: str, value: str | int) -> bytes:
    if isinstance(value, int):
        return _pad(data, 4) + struct.pack("<i", value)
    text = value.encode()
    data = data + bytes([len(text)]) if code == "g" else _append_value(data, "i", len(text))
    return data + text + b"\0"


def _pad(data: bytes, size: int) -> bytes:
    return data + bytes(-len(data) % size)
