"""Saves nftables tables to a file, so that the agent can restore them without the API server.

The Service proxy, host ports and network policies each compute their tables from the API. Until
they can, this module loads the file when the tables are missing, or when another program changes
them. Intact tables stay, because they may be newer than the file. The file is ignored after a
reboot, which ends all pods.
"""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.agent.service_proxy.nft import commit_transaction
from decube.agent.service_proxy.nftables_monitor import watch_nftables_tables
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Unavailable, system_reason
from decube.kit.files import replace_file
from decube.kit.process.boot import read_boot_id
from decube.kit.process.subprocesses import run_program
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable
    from pathlib import Path

    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.kit.clock import Clock

RULES_DIRECTORY: Final = "nftables"
"""The name of the files' directory in the agent's data directory."""
_PAUSE_S: Final = 1.0
"""Before each load and save. A server usually responds first, and changes come in bursts."""
_SAVE_PAUSE_FACTOR: Final = 50
"""Limits the share of CPU time that a large table with constant changes spends on its file."""
_RETRIES: Final = BackoffPolicy(initial_s=1.0, max_s=60.0)
_log = structlog.get_logger("decube.agent")


class NftablesRulesFile:
    """Saves an nftables table's IPv4 and IPv6 rules to a file, and restores them from it."""

    def __init__(
        self, data_directory: Path, table: str, problems: NodeProblemTracker, clock: Clock
    ) -> None:
        self._file = data_directory / RULES_DIRECTORY / f"{table}.nft"
        self._table = table
        self._problems = problems
        self._clock = clock
        self._not_saved = NodeProblemType(
            NETWORK_DEGRADED,
            table.removeprefix("decube_").title().replace("_", "") + "NotSaved",
        )
        self._unsaved: Callable[[], Iterable[str]] | None = None
        self._needs_save = asyncio.Event()
        # Not the elapsed time: a slow disk would postpone the next save for minutes.
        self._save_cpu_s = 0.0
        # One thread keeps the writes in order, and the process waits for it at exit.
        self._writer = ThreadPoolExecutor(1, thread_name_prefix="decube-rules")

    async def enforce_saved_rules_during_startup(
        self, has_desired_state: Awaitable[object], amend: Callable[[str], str] = str
    ) -> None:
        """At startup, restore missing or changed rules from the file, until `has_desired_state`.

        `amend` gets the saved script each time, and returns the one to load.
        """
        restoring = asyncio.create_task(
            self._restore_saved_rules_on_table_change(amend), name="restore-rules"
        )
        try:
            await has_desired_state
        finally:
            await cancel_and_wait(restoring)

    def schedule_save(self, snapshot: Callable[[], Iterable[str]]) -> None:
        """Request that the nftables rules be written to their file in the background.

        `snapshot` returns the rules as an `nft` script. It is called on the event loop.
        """
        self._unsaved = snapshot
        self._needs_save.set()

    async def run_save_loop(self) -> None:
        """Write the nftables rules to their file after calls of `schedule_save`.

        Runs until cancelled, and then writes any unsaved rules.
        """
        try:
            while True:
                await self._needs_save.wait()
                await self._clock.sleep(_PAUSE_S)
                self._needs_save.clear()
                await self._save_rules()
                await self._clock.sleep(self._save_cpu_s * _SAVE_PAUSE_FACTOR)
        finally:
            if self._needs_save.is_set():
                await self._save_rules()

    async def _save_rules(self) -> None:
        if self._unsaved is None:
            return
        writing = self._writer.submit(self._write_rules_file, self._unsaved())
        try:
            # A cancellation would drop a write that has not started, such as the last one.
            await asyncio.shield(asyncio.wrap_future(writing))
        except OSError as error:
            with suppress(OSError):  # Outdated rules could lead to the wrong pods.
                self._file.unlink()
            self._problems.report(
                self._not_saved, f"cannot write {self._file}: {system_reason(error)}"
            )
            self._needs_save.set()
        else:
            self._problems.clear(self._not_saved)

    def _write_rules_file(self, script: Iterable[str]) -> None:
        started_s = time.thread_time()
        self._file.parent.mkdir(mode=0o700, exist_ok=True)
        replace_file(self._file, "".join((_boot_id_header_line(), *script)).encode())
        self._save_cpu_s = time.thread_time() - started_s

    def _read_rules_file(self) -> str:
        """Return the saved `nft` script, or "" if none was saved since the machine booted."""
        with suppress(OSError, ValueError), self._file.open(encoding="utf-8") as file:
            if file.readline() == _boot_id_header_line():
                return file.read()
        return ""

    async def _restore_saved_rules_on_table_change(self, amend: Callable[[str], str]) -> None:
        await self._clock.sleep(_PAUSE_S)
        if not (script := await asyncio.to_thread(self._read_rules_file)):
            return
        backoff, is_modified = Backoff(_RETRIES, clock=self._clock), asyncio.Event()
        while True:
            try:
                with watch_nftables_tables({self._table}, is_modified.set):
                    if self._table not in (await run_program("nft", "list", "tables")).split():
                        is_modified.set()
                    while True:
                        await is_modified.wait()
                        is_modified.clear()
                        await commit_transaction([amend(script)])
                        await self._clock.sleep(_PAUSE_S)
            except Unavailable as error:
                _log.warning("cannot restore rules", file=str(self._file), error=error.message)
                is_modified.set()
                await backoff.pause()


def _boot_id_header_line() -> str:
    return f"# boot {read_boot_id()}\n"
