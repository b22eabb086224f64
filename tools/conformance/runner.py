"""Runs specs in a lab, in several processes of `e2e.test`, with a time limit for each spec.

Ginkgo can limit only a whole suite. So each process gets a fixed share of the specs, and is
interrupted when one of them takes too long. A new process then runs those that had not started. A
spec that has started never runs again.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import re
import signal
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from tools.conformance.schedule import SLOW_PROCESSES_MAX, plan_schedule
from tools.conformance.specs import E2E_TEST, focus_on
from tools.ginkgo import read_report

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path
    from typing import BinaryIO

    from tools.conformance.lab import Lab
    from tools.conformance.schedule import Share
    from tools.ginkgo import Spec

_CLEANUP_S_MAX: Final = 120.0
_LINE_BYTES_MAX: Final = 64 << 20
_SPEC_END: Final = re.compile(r"(?:•|S) (\[[A-Z]+\] )?\[[\d.]+ seconds\]".encode())
"""The line with which Ginkgo ends a spec. It has a state unless the spec has passed."""
_PROGRESS_INTERVAL_SPECS: Final = 25


class Result(NamedTuple):
    """How a spec ended. `state` is Ginkgo's, or `not run`."""

    name: str
    state: str
    reason: str
    duration_s: float
    log: Path

    @property
    def is_passed(self) -> bool:
        """Whether it ran and passed."""
        return self.state == "passed"


class Limits(NamedTuple):
    """How many specs run at a time, not counting the slow ones, and for how long each may."""

    processes: int
    spec_s: float


class SpecRunner:
    """One run of some specs. It writes the output of its processes to `logs`."""

    def __init__(self, names: Sequence[str], limits: Limits, logs: Path) -> None:
        self._names = names
        self._limits = limits
        self._logs = logs
        self._results: dict[str, Result] = {}
        self._process_numbers = itertools.count(1)
        self._ended = self._not_passed = 0

    @property
    def results(self) -> list[Result]:
        """A result for each spec, also after a run that was cancelled."""
        return [
            self._results.get(name, Result(name, "not run", "", 0, self._logs))
            for name in self._names
        ]

    async def run(self, lab: Lab, serial_lab: Lab) -> None:
        """Run the specs. `lab` also runs serial ones, after all others."""
        schedule = plan_schedule(self._names, self._limits.processes)
        serial = iter(schedule.serial)
        async with asyncio.TaskGroup() as labs:
            if serial_lab is not lab:
                labs.create_task(self._run_shares(serial_lab, serial))
            async with asyncio.TaskGroup() as processes:
                for shares, count in (
                    (iter(schedule.slow), SLOW_PROCESSES_MAX),
                    (iter(schedule.others), self._limits.processes),
                ):
                    for _ in range(count):
                        processes.create_task(self._run_shares(lab, shares))
            await self._run_shares(lab, serial)

    async def _run_shares(self, lab: Lab, shares: Iterator[Share]) -> None:
        """Run one share at a time. Other tasks take theirs from the same iterator."""
        for share in shares:
            while waiting := [name for name in share if name not in self._results]:
                await self._run_process(lab, waiting)

    async def _run_process(self, lab: Lab, names: Sequence[str]) -> None:
        """Run one process, and record a result for at least one of its specs."""
        log = self._logs / f"process-{next(self._process_numbers)}.log"
        report = log.with_suffix(".json")
        command = lab.control.command(*_e2e_command(names, report), directory=self._logs)
        # Cancelled while it starts a process, asyncio would kill only nsenter, and not its child.
        starting = asyncio.create_task(_start(command))
        interruption = "the run was interrupted"
        with log.open("wb", buffering=0) as output:
            try:
                process = await asyncio.shield(starting)
                await self._copy_output(_output_of(process), output)
            except TimeoutError:
                interruption = f"it took more than {self._limits.spec_s:g} s"
            finally:
                await _interrupt(await starting, output)
                is_recorded = self._record(report, interruption)
        if not is_recorded:
            reason = "its process ended without reporting a spec"
            self._results |= {name: Result(name, "not run", reason, 0, log) for name in names}

    async def _copy_output(self, lines: asyncio.StreamReader, output: BinaryIO) -> None:
        """Copy until the process ends. Raises `TimeoutError` if a spec takes too long."""
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(self._limits.spec_s) as timeout:
            async for line in lines:
                output.write(line)
                if end := _SPEC_END.match(line):
                    timeout.reschedule(loop.time() + self._limits.spec_s)
                    self._report_progress(is_passed=not end[1])

    def _report_progress(self, *, is_passed: bool) -> None:
        self._ended += 1
        self._not_passed += not is_passed
        if not is_passed or self._ended % _PROGRESS_INTERVAL_SPECS == 0:
            counts = f"{self._ended} of {len(self._names)} specs have ended"
            print(f"{counts}, {self._not_passed} without passing", flush=True)

    def _record(self, report: Path, interruption: str) -> bool:
        """Record the specs that a process has started, and return whether there are any."""
        try:
            started = [spec for spec in read_report(report.read_bytes()) if spec.is_started]
        except FileNotFoundError, msgspec.DecodeError:  # A signal can cut the report short.
            return False
        report.unlink()  # It lists thousands of other specs too.
        for spec in started:
            reason = interruption if spec.state == "interrupted" else spec.reason
            duration_s, log = spec.run_time / 1e9, self._write_spec_log(spec)
            self._results[spec.name] = Result(spec.name, spec.state, reason, duration_s, log)
        return bool(started)

    def _write_spec_log(self, spec: Spec) -> Path:
        log = self._logs / f"spec-{self._names.index(spec.name) + 1}.log"
        log.write_text(f"{spec.name}\n{spec.captured_ginkgo_writer_output}{spec.failure.message}\n")
        return log


def _e2e_command(names: Sequence[str], report: Path) -> list[str]:
    return [
        str(E2E_TEST),
        f"--ginkgo.focus={focus_on(names)}",
        f"--ginkgo.json-report={report}",
        "--ginkgo.timeout=24h",
        "--ginkgo.grace-period=10s",
        "--ginkgo.no-color",
        "--ginkgo.silence-skips",
        "--ginkgo.v",
        "--provider=skeleton",
        f"--e2e-output-dir={report.parent}",
    ]


async def _start(command: list[str]) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        start_new_session=True,
        limit=_LINE_BYTES_MAX,
    )


def _output_of(process: asyncio.subprocess.Process) -> asyncio.StreamReader:
    assert process.stdout is not None  # noqa: S101 - it is a pipe
    return process.stdout


async def _interrupt(process: asyncio.subprocess.Process, output: BinaryIO) -> None:
    """End a process, if it still runs. After SIGINT, it cleans up and writes its report."""
    lines = _output_of(process)
    for number in (signal.SIGINT, signal.SIGKILL):
        if lines.at_eof():
            break
        with suppress(ProcessLookupError, TimeoutError):
            os.killpg(process.pid, number)
            output.write(await asyncio.wait_for(lines.read(), _CLEANUP_S_MAX))
    await process.wait()
