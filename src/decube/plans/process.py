"""Runs a sandbox as a child process, within limits of time and memory.

The child reads lines of JSON: the limits, the request, and one object each. It writes one
`SandboxResult`. It gets no credentials, and of the environment only what Python needs.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterable, AsyncIterator, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from decube.kit.errors import Exhausted, Internal, Invalid
from decube.kit.process.interpreter import python_command
from decube.plans.types import PlanRequest, Report, SandboxLimits

OUT_OF_MEMORY_EXIT_CODE: Final = 3
_INHERITED_VARIABLES: Final = (
    *("PYTHONPATH", "PYTHONHOME", "LD_LIBRARY_PATH", "TMPDIR", "TZDIR"),
    *("SSL_CERT_FILE", "SSL_CERT_DIR"),  # for webhooks without a `caBundle`
)
_OOM_SCORE_ADJ_MAX: Final = "1000"
_BATCH_BYTES: Final = 256 * 1024
_SMALLER_PLAN: Final = "plan fewer changes at once"


class SandboxResult(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A report, or why the request is invalid, or where the sandbox failed."""

    report: Report | None = None
    invalid: str = ""
    failure: str = ""


async def run_sandbox(
    request: PlanRequest,
    objects: Iterable[bytes] | AsyncIterable[bytes],
    limits: SandboxLimits = SandboxLimits(),  # noqa: B008 - frozen
) -> Report:
    """Plan changes on a copy of a cluster. A cancellation stops the sandbox.

    Each of `objects` is the JSON of one object, with `apiVersion` and `kind`, in any order. Secrets
    must come without their values. Raises `Exhausted` at a limit, `Invalid`, and `Internal`.
    """
    child = await asyncio.create_subprocess_exec(
        *python_command("-m", "decube.plans.sandbox"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
        env={name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ},
        start_new_session=True,
    )
    try:
        _make_first_victim(child.pid)
        async with asyncio.timeout(limits.time_s):
            with suppress(ConnectionError):  # Its exit code says why it stopped reading.
                await _send(child, (limits, request), objects)
            output, _ = await child.communicate()
    except TimeoutError as error:
        message = f"the plan did not finish within {limits.time_s:g} s"
        raise Exhausted(message, hint=_SMALLER_PLAN) from error
    finally:
        if child.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)  # with its forks
            await child.wait()
    return _read_result(output, child.returncode, limits)


def _make_first_victim(pid: int) -> None:
    """Let the OOM killer take a sandbox before any pod. It would inherit the server's score."""
    with suppress(OSError):  # Only Linux has this file.
        Path(f"/proc/{pid}/oom_score_adj").write_text(_OOM_SCORE_ADJ_MAX, encoding="ascii")


async def _send(
    child: asyncio.subprocess.Process,
    head: Iterable[msgspec.Struct],
    objects: Iterable[bytes] | AsyncIterable[bytes],
) -> None:
    if (stream := child.stdin) is None:
        return
    batch = bytearray(msgspec.json.Encoder().encode_lines(head))
    async for encoded in _iterate(objects):
        batch += encoded.replace(b"\n", b" ") + b"\n"  # In JSON, only white space has them.
        if len(batch) > _BATCH_BYTES:
            await _write(stream, batch)
            batch = bytearray()
    await _write(stream, batch)
    stream.close()


async def _write(stream: asyncio.StreamWriter, batch: bytearray) -> None:
    if stream.is_closing():  # uvloop would raise a `RuntimeError`.
        raise BrokenPipeError
    stream.write(batch)
    await stream.drain()
    await asyncio.sleep(0)


async def _iterate(objects: Iterable[bytes] | AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    if isinstance(objects, AsyncIterable):
        async for encoded in objects:
            yield encoded
    else:
        for encoded in objects:
            yield encoded


def _read_result(output: bytes, exit_code: int | None, limits: SandboxLimits) -> Report:
    if exit_code in (OUT_OF_MEMORY_EXIT_CODE, -signal.SIGKILL):
        limit = f"{limits.memory_bytes // 1024**2} MiB"
        message = f"the plan needs more memory than its limit of {limit}, or than is free"
        raise Exhausted(message, hint=_SMALLER_PLAN)
    if exit_code:
        raise Internal(f"the sandbox of the plan ended with the exit code {exit_code}")
    result = msgspec.json.decode(output, type=SandboxResult)
    if result.invalid:
        raise Invalid(result.invalid)
    if result.report is None:
        raise Internal(f"the sandbox of the plan failed: {result.failure}")
    return result.report
