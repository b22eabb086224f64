"""The file of an nftables table has the latest rules after the agent has stopped."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from tests.support.waiting import WAIT_S_MAX, wait_until, wait_until_asleep

from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.service_proxy.saved_rules import RULES_DIRECTORY, NftablesRulesFile
from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


async def test_the_last_save_survives_repeated_cancellation(tmp_path: Path) -> None:
    """Nested tasks are cancelled twice, which dropped a save that waited for its thread."""
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    clock, may_finish = ManualClock(), threading.Event()
    saved = NftablesRulesFile(tmp_path, "table", NodeProblemTracker(), clock)

    def slow_script() -> Iterator[str]:
        may_finish.wait(WAIT_S_MAX)
        yield "old rules"

    saving = asyncio.create_task(saved.run_save_loop())
    saved.schedule_save(slow_script)
    await wait_until_asleep(clock)
    await clock.advance(1)
    saved.schedule_save(lambda: ["new rules"])
    saving.cancel()
    await asyncio.sleep(0)
    await cancel_and_wait(saving)
    may_finish.set()
    file = tmp_path / RULES_DIRECTORY / "table.nft"
    wait_until(lambda: file.exists() and "new rules" in file.read_text(), "they are saved")
