"""The client of D-Bus against a private dbus-daemon, on which the test is a service like logind."""

from __future__ import annotations

import asyncio
import os
import subprocess
from typing import TYPE_CHECKING

import jeepney
import pytest
from jeepney.io.blocking import DBusConnection, open_dbus_connection
from tests.support.waiting import WAIT_S_MAX

from decube.kit.errors import Unavailable
from decube.kit.net.dbus import BusInterface, SystemBus

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.requires("dbus-daemon")

SERVICE = BusInterface("test.Service", "/test", "test.Service")
CONFIGURATION = """<busconfig><listen>unix:path={path}</listen><policy context="default">
<allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>"""


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    (tmp_path / "conf").write_text(CONFIGURATION.format(path=tmp_path / "bus"))
    command = ["dbus-daemon", "--nofork", "--print-address", f"--config-file={tmp_path}/conf"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline()
        yield process
        process.kill()


@pytest.fixture
def path(daemon: subprocess.Popen[bytes], tmp_path: Path) -> str:
    assert daemon.poll() is None
    return str(tmp_path / "bus")


@pytest.fixture
def service(path: str) -> Iterator[DBusConnection]:
    with open_dbus_connection(f"unix:path={path}", enable_fds=True) as connection:
        connection.send_and_get_reply(jeepney.message_bus.RequestName(SERVICE.service))
        yield connection


def respond(service: DBusConnection, signature: str, result: object) -> jeepney.Message:
    """Respond to the next call, and return it."""
    call = service.receive(timeout=WAIT_S_MAX)
    while call.header.message_type != jeepney.MessageType.method_call:
        call = service.receive(timeout=WAIT_S_MAX)
    service.send(jeepney.new_method_return(call, signature, (result,)))
    return call


def new_signal(signature: str, value: object) -> jeepney.Message:
    source = jeepney.DBusAddress(SERVICE.path, interface=SERVICE.name)
    return jeepney.new_signal(source, "Changed", signature, (value,))


async def test_only_the_caller_holds_a_returned_descriptor(
    path: str, service: DBusConnection
) -> None:
    readable, lock = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    async with SystemBus.connect(path) as bus:
        (received,), call = await asyncio.gather(
            bus.call(SERVICE, "Inhibit", "shutdown", 1),
            asyncio.to_thread(respond, service, "h", lock),
        )
    os.close(lock)
    assert call.body == ("shutdown", 1)
    assert not os.get_inheritable(int(received))
    os.write(int(received), b"open")
    os.close(int(received))
    assert os.read(readable, 9) == b"open"
    os.close(readable)


async def test_a_signal_during_a_call_is_noticed(path: str, service: DBusConnection) -> None:
    async with SystemBus.connect(path) as bus, asyncio.timeout(WAIT_S_MAX):
        await bus.subscribe(SERVICE, "Changed")
        await bus.wait_for_signal()  # The bus has signalled our name.
        # This one names a file descriptor that it lacks, which the daemon does not check.
        valid = new_signal("u", 7).serialise(1000)
        service.sock.sendall(valid.replace(b"\1g\0\1u\0", b"\1g\0\1h\0"))
        service.send(new_signal("b", value=True))
        value, _ = await asyncio.gather(
            bus.get_property(SERVICE, "Delay"), asyncio.to_thread(respond, service, "v", ("t", 5))
        )
        assert value == 5
        await bus.wait_for_signal()


async def test_an_error_and_the_end_of_the_bus_are_unavailable(
    daemon: subprocess.Popen[bytes], path: str
) -> None:
    async with SystemBus.connect(path) as bus:
        with pytest.raises(Unavailable, match=r"Inhibit of test\.Service failed: .*not provided"):
            await bus.call(SERVICE, "Inhibit")
        await bus.wait_for_signal()  # The bus has signalled our name.
        daemon.kill()
        with pytest.raises(Unavailable, match="closed the connection"):
            await bus.wait_for_signal()
