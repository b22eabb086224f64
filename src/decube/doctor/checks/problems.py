"""Reports the problems of workloads, jobs and etcd, which only a running server can evaluate."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.routes import PROBLEMS
from decube.doctor.findings import Check, Result, ok_unless, result_of
from decube.kit.errors import Denied, Unauthenticated, Unavailable, Unimplemented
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
    from collections.abc import Iterable, Iterator, Sequence

    from decube.client.rest import RestClient
    from decube.doctor.target import Target

WORKLOADS_CHECK: Final = "cluster/workloads"
_SOURCES: Final = (
    *("kubernetes", "images", "schedules", "runs", "executors", "jobsources", "issuers", "roles"),
    *("backups", "alerts", "machine-plans"),
)
"""Other checks apply the rules of the other sources, and of nodes, also without a server."""
_SERVER_REASONS: Final = (
    SECRET_SKIPPED,
    EARLIER_LOCATION_FAILED,
    LEADER_LACKS_PART,
    MAINTENANCE_FAILED,
    NO_LEADER,
    PACKAGE_REPLACED,
)
"""The server's own problems that no other check can see."""
_READ_MAX: Final = 1000
_SHOWN_MAX: Final = 20


def check_workloads(target: Target) -> Iterator[Result]:
    """Report failing applications as warnings: the cluster itself may work."""
    if target.api is None:
        return
    try:
        problems = _list_problems(target.api.client())
    except Unimplemented:
        yield Result("skipped", "the running server is too old to list its problems")
        return
    results = warnings_for_problems(
        problem
        for problem in problems
        if (problem.source in _SOURCES or problem.reason in _SERVER_REASONS)
        and (problem.kind, problem.group) != ("Node", "")
    )
    if len(results) > _SHOWN_MAX:
        results[_SHOWN_MAX:] = [Result("warning", "there are more", "the web page lists them")]
    yield from ok_unless(results, "no workload, schedule or run needs attention")


def warnings_for_problems(problems: Iterable[Problem]) -> list[Result]:
    """Return a warning for each problem, but only one for all checks that failed alike."""
    results = []
    failed: dict[tuple[str, str], list[str]] = {}
    for problem in problems:
        if (problem.kind, problem.resource) == ("Check", "problems"):
            failed.setdefault((problem.message, problem.next_step), []).append(problem.name)
        else:
            message = f"{problem.subject}: {problem.message}"
            results.append(Result("warning", message, problem.next_step))
    return results + [
        Result("warning", f"Check {', '.join(names)}: {message}", next_step)
        for (message, next_step), names in failed.items()
    ]


def check_external_etcd(client: RestClient) -> Iterator[Result]:
    """Report an etcd that does not serve the server's reads."""
    with suppress(Unimplemented):
        for problem in _list_problems(client):
            if problem.source == "store":
                yield result_of(problem)


def check_server_of_login(client: RestClient) -> Iterator[Result]:
    """Report the problems of a server on another machine, and of its store."""
    try:
        reason = client.health({}).get("reason")
    except Unavailable:
        return  # `network/servers` reports it.
    results = []
    with suppress(Denied, Unauthenticated, Unimplemented):
        problems = _list_problems(client)
        results = [result_of(problem) for problem in problems if problem.source not in _SOURCES]
    if reason and not results:  # The list has only what this user may read.
        remedy = "`decube status` shows more to an administrator"
        results = [Result("error", f"the server is unhealthy: {reason}", remedy)]
    yield from ok_unless(results, f"{client.address} is healthy")


def _list_problems(client: RestClient) -> Sequence[Problem]:
    listed = client.call("GET", PROBLEMS, query={"limit": str(_READ_MAX)})
    return msgspec.convert(listed, ProblemList).problems


CHECKS: Final = (Check(WORKLOADS_CHECK, check_workloads),)
