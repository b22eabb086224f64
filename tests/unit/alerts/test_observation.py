"""What the leader knows about the problems of all servers, and what it does not."""

from __future__ import annotations

from decube.access.permissions import Permission
from decube.alerts.observation import Observer
from decube.alerts.storage import Rows
from decube.alerts.tracking import AlertTracker
from decube.alerts.types import Ledger, ServerReport
from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable
from decube.model.problems import Problem
from decube.serving.problem_source import ProblemSource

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
    assert await check(observer, Rows(reports=reports, leases={"b": 1}), ledger) == (
        {"Expiring"},
        [],
    )
    assert await check(observer, Rows(reports=reports), ledger) == (
        {"ServerLost"},
        [*ledger.alerts],
    )
    assert await check(observer, Rows(), ledger) == (set(), [])
