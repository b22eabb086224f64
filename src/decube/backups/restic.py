"""Runs restic against a repository that a server offers. It outlives neither task nor process."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import tempfile
import time
from asyncio.subprocess import PIPE
from collections import deque
from contextlib import suppress
from pathlib import Path
from subprocess import SubprocessError
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.backups.stalls import run_unless_stalled
from decube.backups.types import REPOSITORY_PATH
from decube.kit.disk_reserve import spare_bytes
from decube.kit.errors import Internal, Unimplemented, system_reason
from decube.kit.process.subprocesses import parent_death_signal
from decube.kit.tasks import run_all

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from decube.backups.protocol import RepositoryAccess

    OnStatus = Callable[[dict[str, Any]], Awaitable[None]]

_LINE_BYTES_MAX: Final = 256 << 20
_ERRORS_MAX: Final = 3
_ERROR_LENGTH_MAX: Final = 300
_LOCKED: Final = 11
_LOCKED_MESSAGE: Final = "another restic or cluster has locked the repository"
_IDLE_BYTES_MAX: Final = 16 << 10
"""What a stalled restic reads and writes between two checks: retries, pings and locks."""
_STATUS_COUNTERS: Final = ("total_files", "files_done", "files_restored", "bytes_done")
_CACHE_BYTES_MIN: Final = 256 << 20
"""With less space beyond the disk's reserve, restic works without its cache."""
_OPTIONS: Final = ("--json", "--cleanup-cache", "--pack-size=8", "--option=rest.connections=4")
"""Small packs, so that a broken transfer over a slow link repeats little."""


class ResticFailed(Internal):
    """restic has ended with an error, which includes a snapshot that lacks unreadable files."""

    exit_code: int | None = None
    """Negative after a signal; None if it did not start."""


class Restic(NamedTuple):
    """restic for one repository. `directory` is private, and gets its cache and temporary files."""

    address: str
    access: RepositoryAccess
    directory: Path

    async def run(
        self,
        *arguments: str,
        content: bytes = b"",
        on_status: OnStatus | None = None,
        confine: Callable[[], None] | None = None,
    ) -> bytes:
        """Return the last line of the output. Raises `DecubeError`.

        `content` is the input. `confine` runs in the child, before restic. While restic does not
        advance, `on_status` gets the reason as `stall`, and finally `Stalled` is raised.
        """
        if (program := shutil.which("restic")) is None:
            raise Unimplemented("restic is missing: put restic 0.18 or later on the PATH")
        die_with_parent = parent_death_signal(signal.SIGKILL)

        def prepare() -> None:
            for step in filter(None, (die_with_parent, _yield_memory, confine)):
                step()

        try:
            (temporary := self.directory / "tmp").mkdir(mode=0o700, parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=temporary) as home:
                Path(home, "ca.crt").write_text(self.access.ca_pem)  # noqa: ASYNC240 - 1 KB
                process = await asyncio.create_subprocess_exec(
                    *(program, *_OPTIONS, *await self._cache_options(), *arguments),
                    env=self._environment(home),
                    stdin=PIPE,
                    stdout=PIPE,
                    stderr=PIPE,
                    limit=_LINE_BYTES_MAX,
                    preexec_fn=prepare,
                    start_new_session=True,
                )
                return await _communicate(process, content, on_status)
        except OSError as error:
            raise ResticFailed(f"cannot run restic: {system_reason(error)}") from error
        except SubprocessError as error:
            message = "cannot confine restic to the volume: that needs root and Linux 5.10 or later"
            raise ResticFailed(message) from error

    async def _cache_options(self) -> tuple[str, ...]:
        has_room = await asyncio.to_thread(spare_bytes, self.directory) >= _CACHE_BYTES_MIN
        return () if has_room else ("--no-cache",)

    def _environment(self, home: str) -> dict[str, str]:
        return {
            "PATH": os.environ.get("PATH", os.defpath),
            "HOME": home,
            "TMPDIR": home,
            "RESTIC_CACHE_DIR": str(self.directory / "cache"),
            "RESTIC_CACERT": f"{home}/ca.crt",
            "RESTIC_REPOSITORY": f"rest:https://{self.address}{REPOSITORY_PATH}",
            "RESTIC_REST_USERNAME": "restic",
            "RESTIC_REST_PASSWORD": self.access.token,
            "RESTIC_PASSWORD": self.access.password,
            "RESTIC_KEY_HINT": self.access.key_id,
            "RESTIC_PROGRESS_FPS": "1",
            # Go's default. restic's own 50 saves some memory, but collects twice as often.
            "GOGC": "100",
        }


def remove_temporary_files(directory: Path) -> None:
    """Delete what a killed process has left of its runs of restic."""
    shutil.rmtree(directory / "tmp", ignore_errors=True)


def _yield_memory() -> None:
    """Let the kernel end restic before a server or a database."""
    with suppress(OSError):
        descriptor = os.open("/proc/self/oom_score_adj", os.O_WRONLY)
        os.write(descriptor, b"1000")


class _Output:
    """Reads what one restic prints, and tells from that and its I/O whether it advances."""

    def __init__(self, process: asyncio.subprocess.Process, on_status: OnStatus | None) -> None:
        self._process, self._on_status = process, on_status
        self.errors: deque[str] = deque(maxlen=_ERRORS_MAX)
        self.last = b""
        self._status: dict[str, Any] = {}
        self._stall = ""
        self._printed_bytes = self._moved_bytes = 0
        self._counters: list[object] = [None] * len(_STATUS_COUNTERS)

    async def read_output(self) -> None:
        async for line in _lines(self._process.stdout):
            self.last = line
            self._printed_bytes += len(line)
            if line.startswith(b'{"message_type":"status"'):
                self._status = msgspec.json.decode(line)
                await self.report_stall(self._stall)

    async def read_errors(self) -> None:
        async for line in _lines(self._process.stderr):
            self._printed_bytes += len(line)
            self.errors.append(_error_text(line))

    def has_advanced(self) -> bool:
        moved_bytes = _read_io_bytes(self._process.pid) - self._printed_bytes
        counters: list[object] = [self._status.get(name) for name in _STATUS_COUNTERS]
        is_busy = abs(moved_bytes - self._moved_bytes) > _IDLE_BYTES_MAX
        has_counted = counters != self._counters
        self._moved_bytes, self._counters = moved_bytes, counters
        return is_busy or has_counted

    def explain_stall(self) -> str:
        last_error = f"; its last error: {self.errors[-1]}" if self.errors else ""
        return f"restic neither sends nor receives data{last_error}"

    async def report_stall(self, reason: str) -> None:
        self._stall = reason
        if self._on_status:
            await self._on_status(self._status | {"stall": reason})


def _read_io_bytes(pid: int) -> int:
    """Return what a process has read and written, which includes its sockets."""
    with suppress(OSError):
        fields = Path(f"/proc/{pid}/io").read_text().split()
        return int(fields[1]) + int(fields[3])
    return time.monotonic_ns()  # A kernel without this file must not make all work look stalled.


async def _communicate(
    process: asyncio.subprocess.Process, content: bytes, on_status: OnStatus | None
) -> bytes:
    output = _Output(process, on_status)
    try:
        await run_unless_stalled(
            run_all(_write(process.stdin, content), output.read_output(), output.read_errors()),
            output.has_advanced,
            output.explain_stall,
            output.report_stall,
        )
        code = await process.wait()
    except BaseException:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()
        raise
    if not code:
        return output.last
    ending = f"was killed by signal {-code}" if code < 0 else f"has ended with code {code}"
    message = f"restic {ending}: {'; '.join(output.errors)}".removesuffix(": ")
    error = ResticFailed(_LOCKED_MESSAGE if code == _LOCKED else message)
    error.exit_code = code
    raise error


async def _write(stream: asyncio.StreamWriter | None, content: bytes) -> None:
    if stream is not None:
        with suppress(ConnectionError):
            stream.write(content)
            await stream.drain()
        stream.close()


async def _lines(stream: asyncio.StreamReader | None) -> AsyncIterator[bytes]:
    while stream is not None and (line := await stream.readline()):
        if line.strip():
            yield line


def _error_text(line: bytes) -> str:
    text = line.decode(errors="replace")
    with suppress(ValueError, AttributeError):
        fields = msgspec.json.decode(line)
        text = fields.get("message") or fields.get("error", {}).get("message") or text
    text, half = " ".join(text.split()), _ERROR_LENGTH_MAX // 2
    # The cause follows the path.
    return text if len(text) <= _ERROR_LENGTH_MAX else f"{text[:half]}...{text[-half:]}"
