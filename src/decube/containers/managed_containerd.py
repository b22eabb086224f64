"""Starts containerd where it is installed but nothing starts it: on machines without services.

It gets settings that work on the machine, and the usual socket and directories, so `ctr` and other
programs find it. Like its containers, it continues after the end of the process that has started
it. The next one recognizes it by its settings file.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import socket
import struct
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.containers.client import ContainerRuntime
from decube.containers.containerd_config import (
    IMAGE_OF_PODS,
    PLUGINS,
    can_raise_priority,
    has_overlay,
    settings_for,
    version_in,
)
from decube.containers.pause_image import add_pod_image
from decube.containers.types import CONTAINERD_SOCKET
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.programs import run_program

if TYPE_CHECKING:
    from decube.kit.clock import Clock

_SERVICES: Final = tuple(map(Path, ("/run/systemd/system", "/etc/init.d/containerd")))
"""These exist where something else starts containerd."""
_FILES: Final = Path("/var/lib/containerd")
_START_S_MAX: Final = 30.0
_LOOK_S: Final = 0.05
_CHECK_S: Final = 10.0
_LOG_END: Final = 500
LOG_BYTES_MAX: Final = 1 << 20
"""The limit of its output, which is in memory, as is the socket."""
_PEER: Final = struct.Struct("3i")
_log = structlog.get_logger("decube.containers")


class ManagedContainerd:
    """The containerd at a socket, if it is or can be one that DeCube has started."""

    def __init__(self, place: Path = CONTAINERD_SOCKET) -> None:
        self._place = place
        self._settings = place.parent / "decube.toml"
        self._output = place.parent / "decube.log"

    def is_possible(self) -> bool:
        """Return whether this machine has a containerd that only DeCube would start."""
        is_managed = any(one.exists() for one in _SERVICES)
        is_usual = self._place == CONTAINERD_SOCKET and os.geteuid() == 0
        return is_usual and not is_managed and shutil.which("containerd") is not None

    async def ensure(self) -> bool:
        """Start it if nothing answers. Return whether this was necessary. Raises `Unavailable`."""
        if _peer(self._place) is not None or not self.is_possible():
            return False
        self._place.parent.mkdir(parents=True, exist_ok=True)
        _FILES.mkdir(parents=True, exist_ok=True)
        text = settings_for(
            version_in(await run_program("containerd", "--version")),
            [one for one in PLUGINS if one.exists()] or PLUGINS[:1],
            is_restricted=not can_raise_priority(),
            has_overlay=has_overlay(_FILES),
        )
        self._settings.write_text(text)
        process = await asyncio.to_thread(self._launch)
        await self._wait_for(process)
        await add_pod_image(self._place, IMAGE_OF_PODS)
        _log.info("containerd has started, as no service does it", settings=str(self._settings))
        return True

    def is_own(self) -> bool:
        """Return whether DeCube has started the one that answers."""
        return bool(self._own_pid())

    async def keep(self, clock: Clock) -> None:
        """Start it again whenever it has ended, and limit its output, until cancelled."""
        while True:
            await clock.sleep(_CHECK_S)
            with suppress(OSError):
                if self._output.stat().st_size > LOG_BYTES_MAX:
                    os.truncate(self._output, 0)
            try:
                await self.ensure()
            except DecubeError as error:
                _log.warning("containerd does not start", error=error.message)

    async def stop(self) -> None:
        """End it, if it was started here. Its containers continue. Raises `Unavailable`."""
        if not (pid := self._own_pid()):
            return
        clock = SystemClock()
        end_s = clock.monotonic_s() + _START_S_MAX
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
        while _peer(self._place) is not None:
            if clock.monotonic_s() > end_s:
                raise Unavailable(f"containerd does not end: process {pid}")
            await clock.sleep(_LOOK_S)
        self._settings.unlink(missing_ok=True)

    def _own_pid(self) -> int:
        """Return its process, 0 if another containerd or none answers."""
        pid = _peer(self._place) or 0
        with suppress(OSError):
            if pid and os.fsencode(self._settings) in Path(f"/proc/{pid}/cmdline").read_bytes():
                return pid
        return 0

    def _launch(self) -> subprocess.Popen[bytes]:
        """Start the process. The one of asyncio would end it with the event loop."""
        command = ["containerd", "--config", str(self._settings), "--log-level", "warn"]
        self._output.unlink(missing_ok=True)
        # It appends, so that its output can be cut.
        with self._output.open("ab") as output:
            return subprocess.Popen(  # noqa: S603 - it only gets our own file
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    async def _wait_for(self, process: subprocess.Popen[bytes]) -> None:
        """Wait until it answers. Raises `Unavailable`."""
        clock = SystemClock()
        end_s = clock.monotonic_s() + _START_S_MAX
        while process.poll() is None and clock.monotonic_s() < end_s:
            if _peer(self._place) is not None:
                runtime = ContainerRuntime(self._place)
                try:
                    await runtime.version()
                except DecubeError:
                    pass  # Its parts start one after the other.
                else:
                    return
                finally:
                    await runtime.close()
            await clock.sleep(_LOOK_S)
        process.kill()
        reason = self._output.read_text(errors="replace")[-_LOG_END:].strip()
        raise Unavailable(f"containerd does not start: {reason}")


def _peer(place: Path) -> int | None:
    """Return the process that answers at a socket, None if there is none."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        try:
            connection.connect(str(place))
        except OSError:
            return None
        about = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER.size)
    return int(_PEER.unpack(about)[0])
