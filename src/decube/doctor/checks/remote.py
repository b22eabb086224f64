"""Checks of a cluster from another machine, as the user who has logged in.

The server judges, and lists only what that user may read. So each check also says what it could
not examine. This module needs nothing that the client package lacks.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final

from decube.client.kubernetes.errors import error_from_response
from decube.client.routes import ACCESS, KUBERNETES_MOUNT, USER
from decube.client.servers import read_connection_details
from decube.doctor.checks.problems import (
    WORKLOAD_SOURCES,
    WORKLOADS_CHECK,
    abbreviate,
    is_about_node,
    is_failed_check,
    list_problems,
    results_for_problems,
)
from decube.doctor.findings import Check, Result, join_names, ok_unless
from decube.kit.errors import Denied, Invalid, Unauthenticated, Unavailable, Unimplemented
from decube.kit.text import count_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.client.rest import RestClient
    from decube.doctor.target import Target
    from decube.model.problems import ProblemList

_ATTEMPTS_MAX: Final = 5
_PAUSE_S: Final = 1.0


def check_server(client: RestClient) -> Iterator[Result]:
    """Report a server that is unhealthy, and the problems of its store."""
    reason = client.health({}).get("reason")
    if reason:
        remedy = "`decube status` shows more to an administrator"
        yield Result("error", f"{client.urls[0]} is unhealthy: {reason}", remedy)
    _require_known_user(client)
    listed = _read_problems(client)
    results = results_for_problems(
        problem for problem in listed.problems if problem.source not in WORKLOAD_SOURCES
    )
    yield from results if reason else ok_unless(results, f"{client.urls[0]} is healthy")
    yield from _report_hidden(listed.hidden_sources)


def _report_hidden(sources: list[str]) -> Iterator[Result]:
    if hidden := ", ".join(sources):
        yield Result("skipped", f"you may not see the problems of these areas: {hidden}")


def check_nodes(client: RestClient) -> Iterator[Result]:
    """Report the nodes in which the server finds a problem, and drained ones."""
    if not _has_orchestrator(client):
        return
    if (nodes := _list_if_allowed(client, "/api/v1/nodes")) is None:
        yield Result("skipped", "you may not list nodes, so they were not examined")
    elif not nodes:
        remedy = "`decube nodes token create` prints the command that adds a machine"
        yield Result("warning", "there is no node, so pods stay pending", remedy)
    else:
        results = results_for_problems(_read_problems(client, resource="nodes").problems)
        results += _report_drained_nodes(client)
        fine = f"{count_of(len(nodes), 'node')}, none needs attention"
        yield from ok_unless(abbreviate(results), fine)


def _report_drained_nodes(client: RestClient) -> Iterator[Result]:
    nodes = _list_if_allowed(client, "/api/v1/nodes", fieldSelector="spec.unschedulable=true")
    if names := [node["metadata"]["name"] for node in nodes or ()]:
        message = f"{join_names(names)}: drained, and gets no new pods"
        yield Result("warning", message, f"decube drain --undo {names[0]}")


def check_workloads(client: RestClient) -> Iterator[Result]:
    """Report the applications, jobs and backups that need attention."""
    _require_known_user(client)
    listed = _read_problems(client)
    results = abbreviate(
        results_for_problems(
            problem
            for problem in listed.problems
            if problem.source in WORKLOAD_SOURCES and not is_about_node(problem)
        )
    )
    hidden = [source for source in listed.hidden_sources if source in WORKLOAD_SOURCES]
    examined = "nothing that you may see" if hidden else "no workload, schedule or run"
    yield from _report_workloads(client, results, f"{examined} needs attention")
    yield from _report_hidden(hidden)


def _report_workloads(client: RestClient, results: list[Result], fine: str) -> Iterator[Result]:
    """Yield the results, and say which namespaces the user may not read."""
    if not _has_orchestrator(client) or _may_list_deployments(client):
        yield from ok_unless(results, fine)
        return
    bound = client.call("GET", f"{ACCESS}/rules", query={"by_namespace": "true"})["namespaces"]
    if namespaces := [name for name in bound if _may_list_deployments(client, name)]:
        yield from ok_unless(results, fine)
        examined = f"only {join_names(namespaces)} {'was' if len(namespaces) == 1 else 'were'}"
        yield Result("skipped", f"{examined} examined: you may not read other namespaces")
    else:
        yield from results
        yield Result("skipped", "you may list workloads in no namespace, so none was examined")


def _read_problems(client: RestClient, **query: str) -> ProblemList:
    """Return the server's problems. If it is busy, its first response lacks some areas."""
    for _ in range(_ATTEMPTS_MAX - 1):
        listed = list_problems(client, **query)
        if not any(map(is_failed_check, listed.problems)):
            return listed
        time.sleep(_PAUSE_S)  # noqa: TID251 - a check has its own thread
    return list_problems(client, **query)


def _require_known_user(client: RestClient) -> None:
    """Raise `Unauthenticated` also if access control is off, where a bad token hides problems."""
    is_anonymous = client.call("GET", USER)["method"] == "anonymous"
    if is_anonymous and client.call("GET", ACCESS).get("is_guarded"):
        raise Unauthenticated("the token is missing, wrong, expired or revoked")


def _has_orchestrator(client: RestClient) -> bool:
    try:
        read_connection_details(client)
    except Unimplemented:
        return False
    return True


def _may_list_deployments(client: RestClient, namespace: str = "") -> bool:
    scope = f"/namespaces/{namespace}" if namespace else ""
    return _list_if_allowed(client, f"/apis/apps/v1{scope}/deployments", limit="1") is not None


def _list_if_allowed(client: RestClient, path: str, **query: str) -> list[Any] | None:
    """Return the names and labels of Kubernetes objects, or None if the user may not list them."""
    accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
    api = client.with_headers({"Accept": accept})
    api.decode_error = error_from_response
    try:
        return list(api.call("GET", KUBERNETES_MOUNT + path, query=query)["items"] or ())
    except Denied:
        return None


def _as_user(name: str, check: Callable[[RestClient], Iterator[Result]]) -> Check:
    """Return a check with its own client, which fails if the login does not work."""

    def run(target: Target) -> Iterator[Result]:
        if target.login is None:
            return
        try:
            yield from check(target.login())
        except Unavailable as error:
            remedy = str(error.details.get("hint", "run `sudo decube doctor` on a server"))
            yield Result("error", f"not examined: {error.message}", remedy)
        except (Unauthenticated, Invalid) as error:
            remedy = "log in again; `decube access tokens create` prints the command"
            yield Result("error", f"not examined: {error.message}", remedy)

    return Check(name, run)


CHECKS: Final = (
    _as_user("cluster/server", check_server),
    _as_user("cluster/nodes", check_nodes),
    _as_user(WORKLOADS_CHECK, check_workloads),
)
