"""Histories that etcd's own robustness tests record and validate.

A history contains the requests and responses of all clients of a store, from its first revision,
while the store has faults. The program `robustness` of tools/peers runs the clients. It then
compares the history and the store's log with etcd's model and watch guarantees. See
docs/internals/verification.md.
"""

from __future__ import annotations

import asyncio
import json
import random  # noqa: TID251 - the times of faults, with a recorded seed
import shutil
import subprocess
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from tests.support.network.tcp_proxy import TcpProxy
from tests.support.node import EtcdProcess, NodeProcess, ServerProcess
from tests.support.peers import peer
from tests.support.store.faults import FAULTS, Scene
from tests.support.tools import require
from tools.ports import free_port
from tools.servers import DECUBE

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

END_SECONDS_MAX = 60.0
VERDICT_SECONDS_MAX = 400.0
VIOLATION = 1


@dataclass(frozen=True)
class Target:
    """A store to test: its process, its port, and the options for `validate` to read its log."""

    server: ServerProcess
    etcd_address: str
    data: Path
    log_arguments: Callable[[Path], list[str]]
    own_faults: Mapping[str, Callable[[], None]] = field(default_factory=dict)


@dataclass(frozen=True)
class Plan:
    """The kinds of requests, the faults of the store, and the seed for their times."""

    mix: str
    faults: tuple[str, ...] = ()
    seed: int = 0
    seconds: float = 0.7
    # Time limit for the last events of the watch for all keys. The program gives up at 30 s.
    settle_s: int = 25


@dataclass(frozen=True)
class Verdict:
    """The results of etcd's validators. `details` is readable text."""

    violated: bool
    linearization: str = ""
    watch: str = ""
    serializable: str = ""
    details: str = ""


@dataclass
class Totals:
    """Sums over several histories."""

    histories: int = 0
    faults: dict[str, int] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)

    def add(self, plan: Plan, summary: dict[str, Any]) -> None:
        """Add a history."""
        self.histories += 1
        for fault in plan.faults:
            self.faults[fault] = self.faults.get(fault, 0) + 1
        for name in ("operations", "unknown", "watches", "events", "progress_notifications"):
            self.counts[name] = self.counts.get(name, 0) + summary[name]


def decube_target(directory: Path) -> Target:
    """Return `decube up`."""
    settings = {"DECUBE_ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL": "100ms"}
    node = NodeProcess(directory, **settings)
    return Target(node, node.etcd_address, directory / "data", log_dump(directory / "data"))


def etcd_target(directory: Path) -> Target:
    """Return a real etcd, which the validators must accept."""
    etcd = EtcdProcess(directory, "--watch-progress-notify-interval=100ms")
    data = directory / "etcd"
    return Target(etcd, etcd.etcd_address, data, lambda _: [f"-etcd-data={data}"])


def faulty_target(directory: Path, defect: str = "", engine: str = "log") -> Target:
    """Return the build for tests, which supports faults of its disk and built-in defects.

    With the engine `disk` it keeps even the shortest values in files.
    """
    program = require("store under test")
    address, data = f"127.0.0.1:{free_port()}", directory / "data"
    data.mkdir()
    server = ServerProcess(
        [str(program), address, str(data)],
        f"http://{address}/readyz",
        directory / "log",
    )
    server.environment = {"DECUBE_STORE_ENGINE": engine}
    if defect:
        server.environment["DECUBE_DEFECT"] = defect
    return Target(server, address, data, log_dump(data))


def disk_target(directory: Path) -> Target:
    """Return the same build with the engine `disk`."""
    return faulty_target(directory, engine="disk")


def log_dump(data: Path) -> Callable[[Path], list[str]]:
    """Return a function that writes DeCube's log for the validators and returns their option."""

    def dump(report: Path) -> list[str]:
        operations = report / "operations.jsonl"
        command = [str(DECUBE), "store", "dump-log", f"--data-dir={data}", "-o", "json"]
        with operations.open("wb") as output:
            subprocess.run(command, stdout=output, check=True, timeout=END_SECONDS_MAX)
        return [f"-operations={operations}"]

    return dump


async def make_history(target: Target, plan: Plan, report: Path) -> dict[str, Any]:
    """Run the plan with a new store and stop it; return statistics of the history."""
    dice = random.Random(plan.seed)  # noqa: S311 - guards no secret
    target.server.ensure_started()
    async with TcpProxy(target.etcd_address) as proxy:
        scene = Scene(target.server, proxy, target.data / "trouble", dice)
        traffic = await asyncio.create_subprocess_exec(
            peer("robustness"), "traffic",
            f"-endpoint={proxy.address}", f"-mix={plan.mix}", f"-report={report}",
            f"-settle={plan.settle_s}s",
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )  # fmt: skip
        try:
            assert traffic.stdout is not None
            async with asyncio.timeout(END_SECONDS_MAX):
                await traffic.stdout.readline()
            for fault in plan.faults:
                await asyncio.sleep(plan.seconds * dice.uniform(0.6, 1.4))
                own = target.own_faults.get(fault)
                await (asyncio.to_thread(own) if own else FAULTS[fault](scene))
            await asyncio.sleep(plan.seconds * dice.uniform(0.6, 1.4))
            async with asyncio.timeout(END_SECONDS_MAX):
                # The clients stop at the end of their input.
                output, errors = await traffic.communicate(b"")
        finally:
            if traffic.returncode is None:
                traffic.kill()
                await traffic.wait()
    assert traffic.returncode == 0, f"{plan}: {errors.decode()}\n{target.server.last_output()}"
    target.server.stop()
    summary: dict[str, Any] = json.loads(output)
    return summary


async def validate(target: Target, report: Path) -> Verdict:
    """Validate a history with the log of the store, which must be stopped."""
    arguments = await asyncio.to_thread(target.log_arguments, report)
    validation = await asyncio.create_subprocess_exec(
        peer("robustness"), "validate", f"-report={report}", *arguments,
        stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    )  # fmt: skip
    try:
        async with asyncio.timeout(VERDICT_SECONDS_MAX):
            output, errors = await validation.communicate()
    finally:
        if validation.returncode is None:
            validation.kill()
            await validation.wait()
    assert validation.returncode in {0, VIOLATION}, f"{report}: {errors.decode()}"
    result = json.loads(output.splitlines()[-1])
    return Verdict(
        violated=validation.returncode == VIOLATION,
        linearization=result["linearization"],
        watch=result["watch"],
        serializable=result["serializable"],
        details=errors.decode()[-4000:],
    )


class Trials:
    """Makes and validates histories of new stores. Files of accepted histories are removed."""

    def __init__(self, directory: Path, servers: list[ServerProcess]) -> None:
        self._directory = directory
        self._servers = servers

    async def run(
        self, make: Callable[[Path], Target], plan: Plan
    ) -> tuple[dict[str, Any], Verdict]:
        """Return statistics of a history, and the verdict."""
        directory = self._directory / str(len(self._servers))
        directory.mkdir()
        target = make(directory)
        self._servers.append(target.server)
        summary = await make_history(target, plan, directory / "report")
        verdict = await validate(target, directory / "report")
        if not verdict.violated:
            shutil.rmtree(directory)
        return summary, verdict
