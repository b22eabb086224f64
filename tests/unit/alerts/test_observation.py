"""What the leader knows about the problems of all servers, and what it does not."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import pytest
from tests.support.sightings import problem
from tests.support.store.backends import embedded

from decube.access.permissions import Permission
from decube.alerts.observation import Observer, Reporter
from decube.alerts.storage import SERVERS, AlertStorage, Rows, dismiss_server
from decube.alerts.tracking import AlertTracker
from decube.alerts.types import Ledger, ServerReport, Sighting
from decube.doctor.checks.cluster import _find_node_problems
from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable
from decube.model.problems import Problem
from decube.serving.problem_source import ProblemSource
from decube.store.table import StoredRow
from decube.store.types import LeaseId, Put, Txn

if TYPE_CHECKING:
    from decube.keyring.service import Keyring
    from decube.kube.api import Node

EXPIRING = Problem(
    kind="Certificate",
    resource="certificates",
    name="tls.crt",
    severity="warning",
    reason="Expiring",
    message="expires",
    source="certificates",
)


async def check(observer: Observer, rows: Rows, ledger: Ledger) -> tuple[set[str], list[str]]:
    """Fire all problems at once; return their reasons, and the uncertain alerts."""
    observation = await observer.observe([], rows, ledger)
    if not ledger.alerts:
        AlertTracker(0, ManualClock()).update(ledger, observation)
    reasons = {seen.problem.reason for seen in observation.problems.values()}
    return reasons, list(observation.uncertain)


async def test_a_source_is_evaluated_rarely_and_its_failure_resolves_nothing() -> None:
    results: list[list[Problem] | None] = [[EXPIRING], None, []]

    async def find() -> list[Problem]:
        if (result := results.pop(0)) is None:
            raise Unavailable("no quorum")
        return result

    clock, ledger = ManualClock(), Ledger(id="")
    source = ProblemSource(name="shared", find=find, permission=Permission("get", "nodeinfo"))
    observer = Observer("a", [source], 180, clock)
    assert await check(observer, Rows(), ledger) == ({"Expiring"}, [])
    await clock.advance(59)
    assert await check(observer, Rows(), ledger) == ({"Expiring"}, [])
    await clock.advance(1)
    assert await check(observer, Rows(), ledger) == ({"CheckFailed"}, [*ledger.alerts])
    await clock.advance(60)
    assert await check(observer, Rows(), ledger) == (set(), [])


async def test_the_problems_of_a_lost_server_are_unknown_until_it_is_forgotten() -> None:
    observer, ledger = Observer("a", [], 180, ManualClock()), Ledger(id="")
    reports = {"b": ServerReport((EXPIRING,))}
    assert await check(
        observer, Rows(reports=reports, alive={"b": StoredRow(b"", 1, LeaseId(1), b"")}), ledger
    ) == (
        {"Expiring"},
        [],
    )
    assert await check(observer, Rows(reports=reports), ledger) == (
        {"ServerLost"},
        [*ledger.alerts],
    )
    assert await check(observer, Rows(), ledger) == (set(), [])


async def test_a_lost_server_has_the_remedy_that_doctor_gives() -> None:
    """Its mail only offered to forget it, and hid the remedy for its node's volumes."""
    observer, rows = Observer("a", [], 180, ManualClock()), Rows(reports={"b": ServerReport(())})
    (lost,) = (await observer.observe([], rows, Ledger(id=""))).problems.values()
    unknown = {"conditions": [{"type": "Ready", "status": "Unknown"}]}
    (result,) = _find_node_problems(cast("Node", {"metadata": {"name": "b"}, "status": unknown}))
    for remedy in (lost.problem.next_step, result.remedy.replace("NODE", "b")):
        assert "`decube nodes retire b --now`" in remedy
        assert "`decube volumes recover --from b`" in remedy


async def test_a_server_that_is_retired_while_it_runs_leaves_no_report() -> None:
    """It reported once more before it stopped, and then counted as lost."""
    async with embedded() as store:
        storage = AlertStorage(store, cast("Keyring", None))
        reporter = Reporter("b", storage, 40)
        await reporter.publish([], await storage.read())
        before = await storage.read()
        assert [*before.reports] == ["b"]
        await dismiss_server(store, "b")
        for rows in (before, await storage.read()):
            await reporter.publish([EXPIRING], rows)
            assert not (await storage.read()).reports


async def test_a_server_with_a_damaged_report_is_still_expected_and_repairs_it() -> None:
    async with embedded() as store:
        storage = AlertStorage(store, cast("Keyring", None))
        await store.txn(Txn(success=(Put(SERVERS.row("b").key, b"{"),)))
        observer, rows = Observer("a", [], 180, ManualClock()), await storage.read()
        assert await check(observer, rows, Ledger(id="")) == ({"ServerLost"}, [])
        await Reporter("b", storage, 40).publish([], rows)
        assert (await storage.read()).reports == {"b": ServerReport(())}


async def test_nothing_is_resolved_while_the_leader_cannot_read_the_store() -> None:
    """Some sources return no problems then, or those of an old cache."""
    observer, ledger = Observer("a", [], 180, ManualClock()), Ledger(id="")
    AlertTracker(0, ManualClock()).update(
        ledger, await observer.observe([EXPIRING], Rows(), ledger)
    )
    observation = await observer.observe([], Rows(), ledger, is_current=False)
    assert len(observation.uncertain) == 1


@pytest.mark.parametrize(
    ("hidden", "worse"),
    [
        (problem("Node a", "DiskPressure"), problem("Node a", "NodeLost")),
        (
            problem("PersistentVolumeClaim shop/db", "NoRecentBackup"),
            problem("Backup shop/shop", "BackupFailed"),
        ),
    ],
)
async def test_a_problem_that_a_worse_one_hides_is_not_resolved(
    hidden: Sighting, worse: Sighting
) -> None:
    """A volume without a backup was reported as resolved when its backup failed."""
    observer, ledger = Observer("a", [], 180, ManualClock()), Ledger(id="")
    first = await observer.observe([hidden.problem], Rows(), ledger)
    AlertTracker(0, ManualClock()).update(ledger, first)
    assert (await observer.observe([worse.problem], Rows(), ledger)).uncertain == [*first.problems]
    assert not (await observer.observe([], Rows(), ledger)).uncertain
