"""Reports the problems of workloads and jobs, which only a running server can evaluate."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.routes import PROBLEMS
from decube.doctor.findings import Check, Result, ok_unless
from decube.kit.errors import Unimplemented
from decube.model.problems import LEADER_LACKS_PART, MAINTENANCE_FAILED, NO_LEADER, ProblemList

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.doctor.target import Target

WORKLOADS_CHECK: Final = "cluster/workloads"
_SOURCES: Final = ("kubernetes", "schedules", "runs", "issuers")
"""Other checks apply the rules of the other sources, and of nodes, also without a server."""
_SERVER_REASONS: Final = (LEADER_LACKS_PART, MAINTENANCE_FAILED, NO_LEADER)
"""The server's own problems that no other check can see."""
_READ_MAX: Final = 1000
_SHOWN_MAX: Final = 20


def check_workloads(target: Target) -> Iterator[Result]:
    """Report failing applications as warnings: the cluster itself may work."""
    if target.api is None:
        return
    try:
        listed = target.api.client().call("GET", PROBLEMS, query={"limit": str(_READ_MAX)})
    except Unimplemented:
        yield Result("skipped", "the running server is too old to list its problems")
        return
    results = [
        Result("warning", f"{problem.subject}: {problem.message}", problem.next_step)
        for problem in msgspec.convert(listed, ProblemList).problems
        if (problem.source in _SOURCES or problem.reason in _SERVER_REASONS)
        and (problem.kind, problem.group) != ("Node", "")
    ]
    if len(results) > _SHOWN_MAX:
        results[_SHOWN_MAX:] = [Result("warning", "there are more", "the web page lists them")]
    yield from ok_unless(results, "no workload, schedule or run needs attention")


CHECKS: Final = (Check(WORKLOADS_CHECK, check_workloads),)
