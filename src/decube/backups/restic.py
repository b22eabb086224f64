"""Runs restic against a repository that a server offers. It outlives neither task nor process."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import tempfile
from asyncio.subprocess import PIPE
from collections import deque
from contextlib import suppress
from pathlib import Path
from subprocess import SubprocessError
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.backups.types import REPOSITORY_PATH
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
_OPTIONS: Final = ("--json", "--cleanup-cache", "--pack-size=8", "--option=rest.connections=4")
"""An upload must end within the minute that the Kubernetes port gives a request."""


class ResticFailed(Internal):
    """restic has ended with an error, which includes a snapshot that lacks unreadable files."""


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

        `content` is the input. `confine` runs in the child, before restic.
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
                    *(program, *_OPTIONS, *arguments),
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
            # Large bodies take less CPU time in HTTP/1.1.
            "GODEBUG": "http2client=0",
        }


def remove_temporary_files(directory: Path) -> None:
    """Delete what a killed process has left of its runs of restic."""
    shutil.rmtree(directory / "tmp", ignore_errors=True)


def _yield_memory() -> None:
    """Let the kernel end restic before a server or a database."""
    with suppress(OSError):
        descriptor = os.open("/proc/self/oom_score_adj", os.O_WRONLY)
        os.write(descriptor, b"1000")


async def _communicate(
    process: asyncio.subprocess.Process, content: bytes, on_status: OnStatus | None
) -> bytes:
    errors: deque[str] = deque(maxlen=_ERRORS_MAX)
    last = b""

    async def read_output() -> None:
        nonlocal last
        async for last in _lines(process.stdout):
            if on_status and last.startswith(b'{"message_type":"status"'):
                await on_status(msgspec.json.decode(last))

    async def read_errors() -> None:
        async for line in _lines(process.stderr):
            errors.append(_error_text(line))

    try:
        await run_all(_write(process.stdin, content), read_output(), read_errors())
        code = await process.wait()
    except BaseException:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()
        raise
    if code == _LOCKED:
        raise ResticFailed("another restic or cluster has locked the repository")
    if code:
        ending = f"was killed by signal {-code}" if code < 0 else f"has ended with code {code}"
        raise ResticFailed(f"restic {ending}: {'; '.join(errors)}".removesuffix(": "))
    return last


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
