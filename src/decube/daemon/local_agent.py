"""Runs the agent of a server's own machine."""

from __future__ import annotations

import asyncio
import signal
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.process.interpreter import python_command
from decube.kit.process.subprocesses import parent_death_signal

if TYPE_CHECKING:
    from pathlib import Path

_log = structlog.get_logger("decube.kubernetes")
_AGENT_BACKOFF: Final = BackoffPolicy(initial_s=1.0, max_s=30.0)


async def run_agent(kubeconfig: Path, directory: Path, public_ip: str) -> None:
    """Run this machine's agent as a child process until cancelled. Its containers survive."""
    command = python_command(sys.argv[0], "agent", "--kubeconfig", str(kubeconfig))
    backoff = Backoff(_AGENT_BACKOFF)
    while True:
        process = await asyncio.create_subprocess_exec(
            *command,
            "--data-dir",
            str(directory),
            *(("--public-ip", public_ip) if public_ip else ()),
            stdin=asyncio.subprocess.DEVNULL,
            # The next server starts its own.
            preexec_fn=parent_death_signal(signal.SIGTERM),
        )
        try:
            code = await process.wait()
        except asyncio.CancelledError:
            with suppress(ProcessLookupError):
                process.terminate()
            await process.wait()
            raise
        _log.error("the agent has ended and starts again", exit_code=code)
        await backoff.pause()
