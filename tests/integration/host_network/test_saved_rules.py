"""Saved nftables tables return only in the boot that has saved them."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.integration.host_network.test_reconciler import until
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.network.shell import shell

from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.service_proxy.saved_rules import NftablesRulesFile
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.process.boot import read_boot_id
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.requires("nft")


async def save_at_stop(rules: NftablesRulesFile, script: str) -> None:
    saving = asyncio.create_task(rules.run_save_loop())
    await asyncio.sleep(0)
    rules.schedule_save(lambda: [script])
    await cancel_and_wait(saving)


def test_only_missing_tables_of_this_boot_are_restored(tmp_path: Path) -> None:
    async def scenario() -> None:
        problems, clock, never = NodeProblemTracker(), ManualClock(), asyncio.Event()
        names = ("old", "intact", "absent")
        tables = {name: NftablesRulesFile(tmp_path, name, problems, clock) for name in names}
        for name, rules in tables.items():
            await save_at_stop(rules, f"add table ip {name}\nadd chain ip {name} from_{name}\n")
        old = tmp_path / "nftables" / "old.nft"
        old.write_text(old.read_text().replace(read_boot_id(), "another"))
        shell("nft add table ip intact")
        tasks = [
            asyncio.create_task(each.enforce_saved_rules_during_startup(never.wait()))
            for each in tables.values()
        ]
        await until(lambda: clock.sleepers == len(tasks))
        for _ in range(2):  # The second round comes after all first ones.
            await clock.advance(1.0)
            # The pause after a commit. A change during the commit could concern any table.
            await until(lambda: clock.sleepers)
            listing = shell("nft list ruleset; nft delete table ip absent")
            assert "from_absent" in listing
        await cancel_and_wait(*tasks)
        assert "from_old" not in listing
        assert "from_intact" not in listing

    with closing(LoopbackOnly()) as network, network.entered():
        asyncio.run(scenario())


async def test_a_file_that_cannot_be_written_is_a_problem_of_the_node(tmp_path: Path) -> None:
    problems = NodeProblemTracker()
    rules = NftablesRulesFile(tmp_path, "decube_host_ports", problems, SystemClock())
    (tmp_path / "nftables").touch()
    await save_at_stop(rules, "")
    assert [problem.reason for problem in problems.messages] == ["HostPortsNotSaved"]
    (tmp_path / "nftables").unlink()
    await save_at_stop(rules, "")
    assert not problems.messages
