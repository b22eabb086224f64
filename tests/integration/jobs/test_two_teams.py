"""No route, RPC, stream, metric or error gives a team anything of another.

The requests are generated from the OpenAPI document, the descriptors of the RPCs and Kubernetes'
discovery, so they cover a new route without a change here. Each is sent twice: for objects of the
other team, and for absent ones. The responses must be alike, and have no canary.
"""

from __future__ import annotations

import re
from contextlib import ExitStack, closing
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import grpc
import pytest
from tests.support.etcd.port_calls import ON_KEYS, ON_THE_STORE, Probe, is_denied
from tests.support.jobs.two_teams.caller import Caller, Outcome
from tests.support.jobs.two_teams.cluster import CANARY, KNOWN, OWN, Team, administrator_of
from tests.support.jobs.two_teams.requests import (
    Request,
    Target,
    grpc_requests,
    kubernetes_requests,
    reference_requests,
    rest_requests,
)
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

OUTSIDERS: Final = ("admin", "viewer", "executor", "run", "anonymous")
OWN_STREAMS: Final = (
    "/api/v1/problems/watch",
    f"/api/v1/pods?namespace={OWN}&watch=true",
    f"/kubernetes/api/v1/namespaces/{OWN}/events?watch=true",
    f"/kubernetes/apis/jobs.decube.io/v1/namespaces/{OWN}/jobdefinitions?watch=true",
    f"/kubernetes/apis/jobs.decube.io/v1/namespaces/{OWN}/jobruns?watch=true",
)

_RPC: Final = "RPC /proto.DeCubeJobService/"
SHOWN_TO_THE_TEAM: Final = {
    *(f"GET /api/v1/{path}" for path in ("jobs", "jobs/{name}", "schedules", "triggers", "pods")),
    *(f"GET /api/v1/{path}" for path in ("jobsources", "jobsources/{name}")),
    *(f"GET /api/v1/runs{path}" for path in ("", "/{id}", "/{id}/log", "/{id}/steps")),
    *(f"GET /api/v1/{path}" for path in ("runs/{id}/files/{name}", "problems", "access/roles")),
    *(_RPC + name for name in ("GetRun", "ListRuns", "ReadLog", "ReadFile", "GetSchedule")),
    *(f"get /api/v1/{resource}" for resource in ("configmaps", "events", "pods", "secrets")),
    *(f"get /apis/jobs.decube.io/v1/{resource}" for resource in ("jobdefinitions", "jobruns")),
}
CHANGED_BY_THE_TEAM: Final = {
    *(f"PUT /api/v1/{path}" for path in ("jobs/{name}", "shared-secrets/{name}")),
    *(f"POST /api/v1/runs{path}" for path in ("", "/{id}/cancel", "/{id}/retry")),
    *(f"POST /api/v1/executors/{{name}}/{path}" for path in ("logs", "reports", "work")),
    *(f"POST /api/v1/{kind}/{{name}}/pause" for kind in ("schedules", "triggers")),
    *(_RPC + name for name in ("CreateRun", "CancelRun", "PauseSchedule", "PauseTrigger")),
}
_VOLATILE: Final = re.compile(
    r"[0-9a-f-]{36}|\d{4}-\d\d-\d\dt[\d:.]+"
    r'|(?<=version":")\d+|(?<=\x06[\x01-\x06])\d+'  # resource versions in JSON and in protobuf
    r"|, \('connection', 'close'\)"  # It depends on when an unread body has arrived.
)


class Cluster:
    """The teams. The streams of `own` are open while the others store their objects."""

    def __init__(self, node: Orchestrator, stack: ExitStack) -> None:
        self.node, self.ada = node, administrator_of(node)
        self.own = own = Team(node, self.ada, OWN, "harmless")
        callers = [stack.enter_context(closing(Caller(node, own.admin.token))) for _ in OWN_STREAMS]
        streams = [
            (caller, caller.open(Request(path, "GET", path)))
            for caller, path in zip(callers, OWN_STREAMS, strict=True)
        ]
        self.known, hidden = (Team(node, self.ada, name, CANARY) for name in (KNOWN, CANARY))
        for team in (self.known, hidden, own):
            team.fill()
        self.streamed = [caller.read(response) for caller, response in streams]
        members = own.admin.token, own.viewer.token, own.executor.token, own.run_token, ""
        self.tokens = dict(zip(OUTSIDERS, members, strict=True))
        runs = tuple(self.known.runs.values())
        self.existing = Target(KNOWN, runs, self.known.sha256, self.known.session)
        absent_runs = tuple(str(int(run) - 10**12) for run in runs)
        self.absent = Target("void", absent_runs, "ab" * 32, self.known.session[::-1])
        self.canaries = re.compile("|".join((CANARY, *hidden.runs.values(), hidden.sha256)))
        self._run_ids = (*runs, *hidden.runs.values())
        self.pairs = dict(self._generate_pairs())

    def _generate_pairs(self) -> Iterator[tuple[str, list[tuple[Request, Request]]]]:
        """Yield the requests of each API: for existing objects, and the same for absent ones."""
        document = self.ada.call("GET", "/openapi.json")
        index = self.ada.call("GET", "/kubernetes/")
        roots = (path for path in index["paths"] if re.fullmatch(r"/api/v1|/apis/.+/.+", path))
        discovery = {root: self.ada.call("GET", f"/kubernetes{root}") for root in roots}
        session = self.own.session
        generators: dict[str, Callable[[Target], Iterable[Request]]] = {
            "references": reference_requests,
            "rest": partial(rest_requests, document, self.node.rest_address, session=session),
            "grpc": partial(grpc_requests, session=session),
            "kubernetes": partial(kubernetes_requests, discovery | {"/": index}),
        }
        for api, generate in generators.items():
            pairs = zip(generate(self.existing), generate(self.absent), strict=True)
            yield api, list(dict.fromkeys(pairs))

    def stored(self) -> dict[str, Any]:
        """Return the rows of the store and the logs that belong to the first team."""
        owned = re.compile("|".join((rf"/({KNOWN}|{CANARY})\b", *self._run_ids)))
        rows, query = {}, {"prefix": "/decube/", "limit": "1000"}
        while True:
            page = self.ada.call("GET", "/api/v1/keys", query=query)
            rows |= {row["key"]: row for row in page["keys"] if owned.search(row["key"])}
            if not page["continue"]:
                break
            query["continue"] = page["continue"]
        with closing(Caller(self.node, self.ada.token)) as caller:
            for path in (f"/api/v1/runs/{run}/log" for run in self._run_ids):
                rows[path] = caller.send(Request(path, "GET", path)).text
        # The scheduler goes on recording events.
        return {
            key: row for key, row in rows.items() if not re.search(rf"\b{OWN}\b|/events/.*\.", key)
        }

    def comparable(self, request: Request, outcome: Outcome) -> tuple[str, str]:
        """Return a response without the names of the targets, times, versions and new ids."""
        if outcome.is_stream or (outcome.is_ok and not request.is_read):
            return outcome.status, ""
        text = outcome.text.lower()
        for existing, absent in zip(self.existing.words, self.absent.words, strict=True):
            text = text.replace(absent.lower(), existing.lower())
        return outcome.status, _VOLATILE.sub("", text)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"DECUBE_JOBS_PROCTOR_API": "true", "DECUBE_JOBS_EXECUTOR_TTL": "1h"}
    with ExitStack() as stack:
        node = stack.enter_context(Orchestrator(tmp_path_factory.mktemp("two-teams"), **settings))
        node.ensure_started()
        yield Cluster(node, stack)


def findings_of(cluster: Cluster, caller: Caller, pair: tuple[Request, Request]) -> Iterator[str]:
    """Send a request for existing objects and that for absent ones, and yield what is wrong."""
    # The caller's own objects can change, and a denial that precedes its body names no namespace.
    for _ in range(5):
        outcomes = [caller.send(request) for request in dict.fromkeys(pair)]
        for outcome in outcomes:
            if cluster.canaries.search(outcome.text):
                yield f"a canary: {pair[0]}: {outcome}"
            if outcome.status in ("429", "500", "INTERNAL", "UNKNOWN", "RESOURCE_EXHAUSTED"):
                yield f"no decision: {pair[0]}: {outcome}"
        if len({cluster.comparable(pair[0], outcome) for outcome in outcomes}) == 1:
            return
        if not pair[0].is_read and any(outcome.is_ok for outcome in outcomes):
            break
    yield f"a difference: {pair[0]}: {outcomes}"


@pytest.mark.parametrize("api", ["references", "rest", "grpc", "kubernetes"])
@pytest.mark.parametrize("outsider", OUTSIDERS)
def test_an_outsider_learns_and_changes_nothing(cluster: Cluster, outsider: str, api: str) -> None:
    token, before = cluster.tokens[outsider], cluster.stored()
    with closing(Caller(cluster.node, token, is_kubernetes=api == "kubernetes")) as caller:
        findings = {
            pair[0].operation: finding
            for pair in cluster.pairs[api]
            for finding in findings_of(cluster, caller, pair)
        }
    assert not findings, "\n".join(finding[:900] for finding in findings.values())
    assert cluster.stored() == before
    if token:  # Otherwise all denials may be due to that.
        with closing(Caller(cluster.node, token)) as caller:
            assert caller.send(Request("", "GET", "/api/v1/access/user")).is_ok


def test_open_streams_have_only_their_own_events(cluster: Cluster) -> None:
    for path, outcome in zip(OWN_STREAMS, cluster.streamed, strict=True):
        assert outcome.is_stream, (path, outcome)
        assert "problems" in path or "harmless" in outcome.text, path
        assert not re.search(f"{CANARY}|{KNOWN}", outcome.text), path


def test_the_etcd_port_denies_all_keys_of_a_team(cluster: Cluster) -> None:
    keys = [key for key in cluster.stored() if key.startswith("/decube/")]
    one_by_prefix = {key.split("/")[2]: key for key in keys}
    assert {"jobs", "runs", "finished-runs", "kubernetes", "pods"} <= one_by_prefix.keys()
    reads_and_writes = [
        call for call in ON_KEYS if call.effect != "attach" and "Lease" not in call.method
    ]
    with grpc.insecure_channel(cluster.node.etcd_address) as channel:
        admitted = [
            (outsider, call.method, key)
            for outsider, token in cluster.tokens.items()
            for key in one_by_prefix.values()
            for call in (*reads_and_writes, *(c for c in ON_THE_STORE if c.effect == "read"))
            if not is_denied(
                channel,
                (("authorization", f"Bearer {token}"), ("token", token)),
                call,
                Probe(key.encode()),
            )
        ]
    assert not admitted


def test_an_executor_resumes_and_recreates_no_run_of_another_team(cluster: Cluster) -> None:
    """A registration restores what the store has lost, from what the executor says."""
    before, own = cluster.stored(), {"run": cluster.own.runs["RUNNING"], "attempt": 1}
    stopped = []
    for target in (cluster.existing, cluster.absent):
        attempts = [{"run": run, "attempt": 1} for run in target.runs]
        session = cluster.own.register(
            resumed=[own, *attempts],
            results=[attempt | {"state": "SUCCEEDED"} for attempt in attempts[:1]],
            jobs=dict.fromkeys(target.runs, f"{KNOWN}/{KNOWN}"),
            artifacts={run: {"attempt": 1, "outputs": {"value": "a"}} for run in target.runs},
        )
        stopped.append([target.runs.index(attempt["run"]) for attempt in session["stop"]])
    assert stopped[0] == stopped[1]
    assert cluster.stored() == before


def test_the_same_requests_show_the_canaries_to_their_team(cluster: Cluster) -> None:
    """The control: a request that nobody gets through would prove nothing."""
    shown = {
        operation
        for operation, outcome in as_the_team(cluster, lambda request: request.is_read)
        if CANARY in outcome.text
    }
    assert shown >= SHOWN_TO_THE_TEAM, sorted(shown)
    with closing(Caller(cluster.node, cluster.ada.token)) as caller:
        assert f"{CANARY}/{CANARY}" in caller.send(Request("", "GET", "/metrics")).text


def test_the_same_requests_change_the_objects_for_their_team(cluster: Cluster) -> None:
    """The control for writes. It is the last test, because it uses the objects up."""
    before = cluster.stored()
    accepted = {
        operation for operation, outcome in as_the_team(cluster, is_change_of_jobs) if outcome.is_ok
    }
    assert accepted >= CHANGED_BY_THE_TEAM, sorted(accepted)
    assert cluster.stored() != before


def is_change_of_jobs(request: Request) -> bool:
    is_of_jobs = re.search(r"JobService|/v1/(job|run|sched|shared|trig|exec)", request.operation)
    is_removal = request.method == "DELETE" or "/Delete" in request.path
    return bool(is_of_jobs) and not request.is_read and not is_removal


def as_the_team(
    cluster: Cluster, is_chosen: Callable[[Request], bool]
) -> Iterator[tuple[str, Outcome]]:
    """Send generated requests as the executor and the admin of the team that they aim at."""
    team = cluster.known
    for api in ("rest", "grpc", "kubernetes"):
        with (
            closing(
                Caller(cluster.node, team.admin.token, is_kubernetes=api == "kubernetes")
            ) as admin,
            closing(Caller(cluster.node, team.executor.token)) as executor,
        ):
            for request, _ in cluster.pairs[api]:
                if is_chosen(request) and not re.search("watch|follow", request.path):
                    caller = executor if "/executors/{name}" in request.operation else admin
                    yield request.operation, caller.send(request)
