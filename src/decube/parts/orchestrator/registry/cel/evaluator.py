"""Starts the process that evaluates rules, and asks it."""

from __future__ import annotations

import asyncio
import select
import subprocess
import sys
import weakref
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.registry.cel.protocol import FAULTS, RESULTS, receive, send

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.cel.protocol import (
        Evaluation,
        Fault,
        Request,
        Result,
        TypeCheck,
    )

_WORKER: Final = "decube.parts.orchestrator.registry.cel.worker"
_WAIT_S: Final = 60.0
"""The longest time for an answer. The process has a shorter limit, in processor time."""


class CelEvaluator:
    """One process, from its first use. Requests wait for each other."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._lock = asyncio.Lock()

    async def ask(self, request: Request) -> tuple[Fault, ...]:
        """Return the broken rules. Raises `StatusError` if they need too much."""
        async with self._lock:
            return FAULTS.decode(await asyncio.to_thread(self._ask, request))

    async def evaluate(self, evaluation: Evaluation) -> tuple[Result, ...]:
        """Return the values of expressions. Raises `StatusError` if they need too much."""
        async with self._lock:
            return RESULTS.decode(await asyncio.to_thread(self._ask, evaluation))

    async def check_types(self, check: TypeCheck) -> tuple[Result, ...]:
        """Return why expressions do not suit the types. Raises `StatusError` if they need too much."""
        async with self._lock:
            return RESULTS.decode(await asyncio.to_thread(self._ask, check))

    def _ask(self, request: Request | Evaluation | TypeCheck) -> bytes:
        for _ in range(2):
            process = self._running()
            if process.stdin is None or process.stdout is None:
                break
            try:
                send(process.stdin, request)
                if select.select([process.stdout], [], [], _WAIT_S)[0]:
                    text = receive(process.stdout)
                    if text:
                        return text
            except BrokenPipeError:
                pass
            self._process = None
            if _end(process) != 0:  # an idle process ends with 0: ask another one
                break
        raise StatusError("Forbidden", "the rules in CEL need too much time or memory")

    def _running(self) -> subprocess.Popen[bytes]:
        if self._process is None:
            command = [sys.executable, "-m", _WORKER]
            pipe = subprocess.PIPE
            self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe)  # noqa: S603 - own code
            weakref.finalize(self, _end, self._process)
        return self._process


def _end(process: subprocess.Popen[bytes]) -> int:
    """End a process, and return its exit code."""
    try:
        return process.wait(timeout=0.1)
    except subprocess.TimeoutExpired:
        process.kill()
        return process.wait()
    finally:
        for stream in (process.stdin, process.stdout):
            if stream is not None:
                with suppress(BrokenPipeError):  # it ended before it read a request
                    stream.close()
