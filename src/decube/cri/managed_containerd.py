"""Starts containerd on hosts where it is installed, but no service runs one that pods can use.

It gets a configuration that works on the host, and the paths of `containerd_paths.py`. Like its
containers, it outlives the process that started it. The next process recognizes it by the
configuration file in its command line.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.cri.client import ContainerRuntime
from decube.cri.containerd_config import (
    CNI_PLUGIN_DIRECTORIES,
    ENVIRONMENT,
    PAUSE_IMAGE,
    can_lower_oom_score,
    parse_version,
    render_config,
    render_nvidia_runtime,
    supports_overlayfs,
)
from decube.cri.containerd_paths import (
    MACHINE_PATHS,
    OWN_PATHS,
    ContainerdPaths,
    listener_pid,
)
from decube.cri.pause_image import import_pause_image
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.process.subprocesses import default_huge_pages, run_program
from decube.kit.release import running_release

if TYPE_CHECKING:
    from collections.abc import Sequence

_INIT_SYSTEM_PATHS: Final = tuple(map(Path, ("/run/systemd/system", "/etc/init.d/containerd")))
"""If one of these exists, an init system is responsible for the machine's containerd."""
INSTALLED_UNIT: Final = Path("/etc/systemd/system/decube-containerd.service")
"""If this exists, systemd is responsible for DeCube's own containerd."""
_START_S_MAX: Final = 30.0
_POLL_INTERVAL_S: Final = 0.05
_CHECK_INTERVAL_S: Final = 10.0
_LOG_TAIL_CHARS: Final = 500
LOG_BYTES_MAX: Final = 1 << 20
"""The size limit of containerd's log, which is next to the socket on a tmpfs."""
_log = structlog.get_logger("decube.containers")


class ManagedContainerd:
    """Starts, supervises and stops containerd, unless something else has started it."""

    def __init__(self, socket_path: Path) -> None:
        self._socket_path = socket_path
        self._paths = OWN_PATHS if socket_path == OWN_PATHS.socket else MACHINE_PATHS
        self._config_file = socket_path.parent / "decube.toml"
        self._log_file = socket_path.parent / "decube.log"

    def can_start(self) -> bool:
        """Return whether containerd is installed and nothing else would start it."""
        services = (INSTALLED_UNIT,) if self._paths == OWN_PATHS else _INIT_SYSTEM_PATHS
        return (
            self._socket_path == self._paths.socket
            and os.geteuid() == 0
            and not any(path.exists() for path in services)
            and shutil.which("containerd") is not None
        )

    async def ensure(self) -> bool:
        """Start containerd unless it runs; return whether it started. Raises `Unavailable`."""
        if listener_pid(self._socket_path) is not None or not self.can_start():
            return False
        await self.start()
        return True

    async def start(self) -> None:
        """Start containerd, and wait until it can run pods. Raises `Unavailable`."""
        self._socket_path.parent.mkdir(parents=True, exist_ok=True)
        self._config_file.write_text(await generate_config(cni_plugin_directories(), self._paths))
        process = await asyncio.to_thread(self._launch_containerd)
        await self._wait_until_ready(process)
        await import_pause_image(self._socket_path, PAUSE_IMAGE)
        _log.info("containerd has started, as no service does it", settings=str(self._config_file))

    def is_started_by_decube(self) -> bool:
        """Return whether DeCube started the containerd that listens on the socket."""
        return bool(self._managed_containerd_pid())

    async def supervise(self, clock: Clock) -> None:
        """Restart containerd whenever it exits, and truncate its log, until cancelled."""
        while True:
            await clock.sleep(_CHECK_INTERVAL_S)
            with suppress(OSError):
                if self._log_file.stat().st_size > LOG_BYTES_MAX:
                    os.truncate(self._log_file, 0)
            try:
                await self.ensure()
            except DecubeError as error:
                _log.warning("containerd does not start", error=error.message)

    async def stop(self) -> None:
        """Stop containerd if DeCube started it. Containers keep running. Raises `Unavailable`."""
        if not (pid := self._managed_containerd_pid()):
            return
        clock = SystemClock()
        deadline_s = clock.monotonic_s() + _START_S_MAX
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
        while listener_pid(self._socket_path) is not None:
            if clock.monotonic_s() > deadline_s:
                raise Unavailable(f"containerd does not exit: process {pid}")
            await clock.sleep(_POLL_INTERVAL_S)
        self._config_file.unlink(missing_ok=True)

    def _managed_containerd_pid(self) -> int:
        """Return the pid of containerd, 0 if it does not run or DeCube did not start it."""
        pid = listener_pid(self._socket_path) or 0
        with suppress(OSError):
            if pid and os.fsencode(self._config_file) in Path(f"/proc/{pid}/cmdline").read_bytes():
                return pid
        return 0

    def _launch_containerd(self) -> subprocess.Popen[bytes]:
        """Start the process with `Popen`: an asyncio subprocess would die with the event loop."""
        command = ["containerd", "--config", str(self._config_file), "--log-level", "warn"]
        self._log_file.unlink(missing_ok=True)
        # Append mode, so that the log can be truncated.
        with self._log_file.open("ab") as output:
            return subprocess.Popen(  # noqa: S603 - it only gets our own file
                command,
                env={**ENVIRONMENT, **os.environ},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
                preexec_fn=default_huge_pages(),  # noqa: PLW1509 - it only calls the system
            )

    async def _wait_until_ready(self, process: subprocess.Popen[bytes]) -> None:
        """Wait until containerd serves the CRI. Raises `Unavailable`."""
        clock = SystemClock()
        deadline_s = clock.monotonic_s() + _START_S_MAX
        while process.poll() is None and clock.monotonic_s() < deadline_s:
            if listener_pid(self._socket_path) is not None:
                runtime = ContainerRuntime(self._socket_path)
                try:
                    await runtime.version()
                except DecubeError:
                    pass  # Its CRI plugin is not up yet.
                else:
                    return
                finally:
                    await runtime.close()
            await clock.sleep(_POLL_INTERVAL_S)
        process.kill()
        reason = self._log_file.read_text(errors="replace")[-_LOG_TAIL_CHARS:].strip()
        raise Unavailable(f"containerd does not start: {reason}")


def cni_plugin_directories() -> list[Path]:
    """Return the directories of the release's plugins and the machine's, or else the usual one."""
    bundled = [release / "libexec/cni"] if (release := running_release()) else []
    present = [path for path in (*bundled, *CNI_PLUGIN_DIRECTORIES) if path.exists()]
    return present or [CNI_PLUGIN_DIRECTORIES[0]]


async def generate_config(
    plugins: Sequence[Path], paths: ContainerdPaths, program: str = "containerd"
) -> str:
    """Return the configuration with which a containerd works on this host. Raises `Unavailable`."""
    await asyncio.to_thread(paths.root.mkdir, 0o711, parents=True, exist_ok=True)
    version = parse_version(await run_program(program, "--version"))
    config = render_config(
        version,
        plugins,
        paths,
        is_restricted=not can_lower_oom_score(),
        has_overlay=supports_overlayfs(paths.root),
    )
    # NVIDIA's toolkit registers its runtime only with the machine's containerd.
    if version.major > 1 and (nvidia := shutil.which("nvidia-container-runtime")):
        config += render_nvidia_runtime(nvidia)
    return config
