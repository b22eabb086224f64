"""Reports the problems of workloads, jobs and etcd, which only a running server can evaluate."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.client.routes import PROBLEMS
from decube.doctor.findings import Check, Result, ok_unless, result_of
from decube.model.problems import (
    EARLIER_LOCATION_FAILED,
    LEADER_LACKS_PART,
    MAINTENANCE_FAILED,
    NO_LEADER,
    PACKAGE_REPLACED,
    SECRET_SKIPPED,
    Problem,
    ProblemList,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.client.rest import RestClient
    from decube.doctor.target import Target

WORKLOADS_CHECK: Final = "cluster/workloads"
WORKLOAD_SOURCES: Final = (
    *("kubernetes", "images", "schedules", "runs", "executors", "jobsources", "issuers", "roles"),
    *("backups", "copies", "location", "alerts", "machine-plans", "applications"),
)
"""Other checks apply the rules of the other sources, and of nodes, also without a server."""
_SERVER_REASONS: Final = (
    SECRET_SKIPPED,
    EARLIER_LOCATION_FAILED,
    LEADER_LACKS_PART,
    MAINTENANCE_FAILED,
    NO_LEADER,
    PACKAGE_REPLACED,
    *("LocationShared", "SnapshotsLeft"),
)
"""The server's own problems that no other check can see."""
_READ_MAX: Final = 1000
_SHOWN_MAX: Final = 20


def check_workloads(target: Target) -> Iterator[Result]:
    """Report failing applications as warnings: the cluster itself may work."""
    if target.api is None:
        return
    results = results_for_problems(
        replace(problem, severity="warning")
        for problem in list_problems(target.api.client()).problems
        if (problem.source in WORKLOAD_SOURCES or problem.reason in _SERVER_REASONS)
        and not is_about_node(problem)
        and (problem.source, problem.namespace) != ("copies", "")  # `backups/location` has it
    )
    yield from ok_unless(abbreviate(results), "no workload, schedule or run needs attention")


def results_for_problems(problems: Iterable[Problem]) -> list[Result]:
    """Return a result for each problem, but only one warning for all checks that failed alike."""
    results = []
    failed: dict[tuple[str, str], list[str]] = {}
    for problem in problems:
        if is_failed_check(problem):
            failed.setdefault((problem.message, problem.next_step), []).append(problem.name)
        else:
            message = f"{problem.subject}: {problem.message}"
            results.append(Result(problem.severity, message, problem.next_step))
    return results + [
        Result("warning", f"Check {', '.join(names)}: {message}", next_step)
        for (message, next_step), names in failed.items()
    ]


def abbreviate(results: list[Result]) -> list[Result]:
    """Return the first results, and a warning if there are more."""
    if len(results) <= _SHOWN_MAX:
        return results
    return [*results[:_SHOWN_MAX], Result("warning", "there are more", "the web page lists them")]


def is_about_node(problem: Problem) -> bool:
    """Return whether `cluster/nodes` reports a problem."""
    return (problem.kind, problem.group) == ("Node", "")


def is_failed_check(problem: Problem) -> bool:
    """Return whether a problem only says that the server could not examine an area."""
    return (problem.kind, problem.resource) == ("Check", "problems")


def check_external_etcd(client: RestClient) -> Iterator[Result]:
    """Report an etcd that does not serve the server's reads."""
    for problem in list_problems(client).problems:
        if problem.source == "store":
            yield result_of(problem)


def list_problems(client: RestClient, **query: str) -> ProblemList:
    """Return the problems that a server shows to a client. Raises `DecubeError`."""
    listed = client.call("GET", PROBLEMS, query={"limit": str(_READ_MAX), **query})
    return msgspec.convert(listed, ProblemList)


CHECKS: Final = (Check(WORKLOADS_CHECK, check_workloads),)
