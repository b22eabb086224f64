"""A client of the D-Bus system bus, for one task at a time.

It calls methods with strings and integers, and notices signals. Errors leave the context of
`connect` as `Unavailable`. jeepney has the protocol, but its connection for asyncio cannot receive
file descriptors, so this module reads the socket.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

lazy import jeepney
lazy from jeepney.auth import BEGIN, Authenticator

from decube.kit.errors import Unavailable, system_reason
from decube.kit.tasks import wait_until_readable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

_DEFAULT_ADDRESS: Final = "unix:path=/run/dbus/system_bus_socket"
_CALL_S_MAX: Final = 25.0
_READ_BYTES: Final = 1 << 16
_DESCRIPTORS_MAX: Final = 16


class BusInterface(NamedTuple):
    """An interface of an object of a service."""

    service: str
    path: str
    name: str


_BUS: Final = BusInterface("org.freedesktop.DBus", "/org/freedesktop/DBus", "org.freedesktop.DBus")


def system_bus_path() -> str:
    """Return the socket of the system bus, "" if this machine has none."""
    address = os.environ.get("DBUS_SYSTEM_BUS_ADDRESS") or _DEFAULT_ADDRESS
    path = address.partition(",")[0].removeprefix("unix:path=")
    return path if os.path.exists(path) else ""  # noqa: PTH110 - "" is no path


class SystemBus:
    """A connection to the system bus."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._descriptors: list[jeepney.FileDescriptor] = []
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
            except jeepney.AuthenticationError as error:
                response = bytes(error.data)
                raise Unavailable(f"the system bus rejects this client: {response!r}") from error
            finally:
                bus._close_descriptors()

    async def call(
        self, target: BusInterface, method: str, *arguments: str | int
    ) -> list[int | str]:
        """Call a method, and return its results. The caller closes returned file descriptors."""
        serial = next(self._serials)
        address = jeepney.DBusAddress(target.path, target.service, target.name)
        signature = "".join("s" if isinstance(argument, str) else "i" for argument in arguments)
        request = jeepney.new_method_call(address, method, signature, arguments)
        self._socket.sendall(request.serialise(serial))
        async with asyncio.timeout(_CALL_S_MAX):
            reply = await self._receive_message()
            while reply.header.fields.get(jeepney.HeaderFields.reply_serial) != serial:
                reply = await self._receive_message()
        if reply.header.message_type == jeepney.MessageType.error:
            name = reply.header.fields[jeepney.HeaderFields.error_name]
            reason = reply.body[0] if reply.body else name
            raise Unavailable(f"{method} of {target.service} failed: {reason}")
        return [_plain_value(result) for result in reply.body]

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
            await self._receive_message()
        self._has_signal = False

    async def _authenticate(self) -> None:
        authenticator = Authenticator(enable_fds=True)
        for request in authenticator:
            self._socket.sendall(request)
            authenticator.feed(await self._receive_bytes(_READ_BYTES))
        self._socket.sendall(BEGIN)

    async def _receive_message(self) -> jeepney.Message:
        """Return the next message. Its file descriptors stay open until the next call."""
        while True:
            self._close_descriptors()
            parser = jeepney.Parser()
            while size := parser.bytes_desired():
                parser.add_data(await self._receive_bytes(min(size, _READ_BYTES)))
            parser.add_data(b"", self._descriptors)
            # Any local user can send a signal that jeepney rejects. The connection must stay.
            with suppress(ValueError, LookupError, TypeError):
                message = parser.get_next_message()
                self._has_signal |= message.header.message_type == jeepney.MessageType.signal
                return message

    async def _receive_bytes(self, size_max: int) -> bytes:
        await wait_until_readable(self._socket)
        data, descriptors, _, _ = socket.recv_fds(self._socket, size_max, _DESCRIPTORS_MAX)
        if not data:
            raise Unavailable("the system bus has closed the connection")
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)  # noqa: FBT003 - it has no keyword
        self._descriptors += map(jeepney.FileDescriptor, descriptors)
        return data

    def _close_descriptors(self) -> None:
        while self._descriptors:
            with suppress(jeepney.NoFDError):  # The caller has taken it.
                self._descriptors.pop().close()


def _plain_value(result: Any) -> int | str:  # noqa: ANN401 - its signature gives the type
    if isinstance(result, jeepney.FileDescriptor):
        result = result.to_raw_fd()
    elif isinstance(result, tuple):  # a variant: its signature and value
        result = result[1]
    return cast("int | str", result)
