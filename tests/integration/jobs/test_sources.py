"""Jobs from Git, with real repositories on loopback, a server and an executor."""

from __future__ import annotations

import json
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.git_host import GitHost
from tests.support.jobs.members import Member, Teams
from tests.support.node import NodeProcess
from tests.support.waiting import wait_until

from decube.client.routes import JOB_SOURCES, JOBS, PROBLEMS, RUNS, SCHEDULES
from decube.kit.errors import Denied, NotFound

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

TOKEN = "glpat-0123456789abcdefghij"  # noqa: S105 - of a test
HELLO = "name: hello\ncommand: [./hello.sh]\n"
NIGHTLY = "schedules:\n  - {name: nightly, job: hello, cron: '0 3 1 1 *'}\n"
FLOW = """name: a-flow
steps:
  - {name: gate, approval: {groups: [system:masters], allow_requester: true}}
  - {name: named, job: hello, needs: [gate]}
  - {name: inline, command: [cat, lib/version], needs: [named]}
"""


def files_of(version: str) -> dict[str, str | bytes | None]:
    return {
        "jobs/hello.yaml": HELLO,
        "jobs/hello.sh": '#!/bin/sh\necho "$(cat "$DECUBE_SCRIPTS/lib/version") $DECUBE_COMMIT"\n',
        "jobs/lib/version": version,
    }


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("sources")
    node = NodeProcess(directory)
    node.environment["DECUBE_JOBS_GIT_ALLOWED_NETWORKS"] = "127.0.0.1/32"
    node.environment["DECUBE_JOBS_GIT_FETCH_MAX_BYTES"] = str(2 << 20)
    with node:
        node.ensure_started()
        teams, executor = Teams(node), ExecutorProcess(directory / "executor", node.rest_address)
        executor.start("--token", teams.executor_token(executor.name))
        try:
            yield teams
        finally:
            executor.stop()


@pytest.fixture
def host(teams: Teams, tmp_path: Path) -> Iterator[GitHost]:
    with GitHost(tmp_path / "host") as host:
        yield host
    for route, field in ((JOB_SOURCES, "jobsources"), (SCHEDULES, "schedules"), (JOBS, "jobs")):
        for item in teams.ada.call("GET", route, query={"namespace": "*"})[field]:
            namespace, _, name = item["name"].rpartition("/")
            teams.ada.call("DELETE", f"{route}/{name}", query={"namespace": namespace})


def add(member: Member, host: GitHost, *options: str, name: str = "ops", code: int = 0) -> str:
    return member.jobs("sources", "add", name, host.url, "--path", "jobs", *options, code=code)


def published(member: Member, namespace: str = "") -> list[Any]:
    query = {"namespace": namespace}
    jobs = member.call("GET", JOBS, query=query)["jobs"]
    return [*jobs, *member.call("GET", SCHEDULES, query=query)["schedules"]]


def names(member: Member, namespace: str = "") -> list[str]:
    return [item["name"] for item in published(member, namespace)]


def problems(member: Member, *reasons: str) -> list[Any]:
    def found() -> list[Any]:
        listed = member.call("GET", PROBLEMS)["problems"]
        return [problem for problem in listed if problem["kind"] == "JobSource"]

    wait_until(lambda: [problem["reason"] for problem in found()] == [*reasons], "the problems")
    return found()


def test_a_run_names_its_commit_and_keeps_its_scripts(teams: Teams, host: GitHost) -> None:
    ada = teams.ada
    first = host.commit(files_of("one") | {"jobs/flow.yml": FLOW, "jobs/times.yaml": NIGHTLY})
    assert add(ada, host).endswith(f"is at commit {first[:12]}: 2 jobs, 1 schedule")
    assert ada.jobs("run", "hello", "--wait") == f"one {first}"
    assert f"Source: ops, jobs/hello.yaml of commit {first}" in ada.jobs("describe", "hello")
    flow = ada.call("POST", RUNS, body={"job": "a-flow"})["run"]["id"]
    wait_until(lambda: ada.call("GET", f"{RUNS}/{flow}")["run"]["awaiting_approval"], "the gate")

    second = host.commit(files_of("two"))
    ada.jobs("sources", "sync", "ops")
    assert ada.jobs("run", "hello", "--wait") == f"two {second}"
    ada.jobs("approve", flow, "gate")
    run = ada.call("GET", f"{RUNS}/{flow}", query={"wait": "30"})["run"]
    assert (run["state"], run["source"], run["commit"]) == ("SUCCEEDED", "ops", first)
    steps = ada.call("GET", RUNS, query={"parent": flow})["runs"]
    assert {step["step"]: (step["commit"], ada.jobs("logs", step["id"])) for step in steps} == {
        "named": (first, f"one {first}"),
        "inline": (first, "one"),
    }


def test_a_bad_commit_changes_nothing_and_is_a_problem(teams: Teams, host: GitHost) -> None:
    ada = teams.ada
    good = host.commit(files_of("one") | {"jobs/times.yaml": NIGHTLY})
    add(ada, host, "--prune")
    before = published(ada)
    required = HELLO + "env_vars: {args: [{name: who, required: true}]}\n"
    cases: list[tuple[dict[str, str | bytes | None], str]] = [
        ({"jobs/z.yaml": "name: [z\n"}, "z.yaml is neither YAML nor JSON"),
        ({"jobs/z.yaml": ""}, "z.yaml is empty"),
        ({"jobs/z.yaml": "name: z\ncomand: [a]\n"}, "z.yaml: unknown field 'comand'"),
        ({"jobs/z.yaml": "name: z\ncommand: [a]\npriority: 101\n"}, "z.yaml, job z: priority"),
        ({"jobs/z.yaml": "name: z\nsteps: [{name: s, job: nope}]\n"}, "job nope does not exist"),
        ({"jobs/z.yaml": "name: bank/z\ncommand: [a]\n"}, "not in the namespace of the source"),
        ({"jobs/z.yaml": HELLO}, "job hello is also in hello.yaml"),
        ({"jobs/hello.yaml": required}, "times.yaml, schedule nightly: "),
        ({"jobs/hello.yaml": None}, "job hello not found"),
        ({"jobs/big": os.urandom(3 << 19)}, "the largest is big"),
        ({"big": os.urandom(3 << 20)}, "jobs.git.fetch_max_bytes"),
        (dict.fromkeys(("jobs/a.yaml", "jobs/hello.yaml", "jobs/times.yaml")), "no file of the"),
    ]
    for files, cause in cases:
        host.git("reset", "--hard", good)
        host.commit(files_of("two") | {"jobs/a.yaml": "name: a\ncommand: [a]\n"} | files)
        assert cause in ada.jobs("sources", "sync", "ops", code=1)
        assert published(ada) == before

    host.git("rm", "-r", "jobs")
    bad = host.commit({})
    ada.jobs("sources", "sync", "ops", code=1)
    (problem,) = problems(ada, "PathNotFound")
    assert problem["message"] == f"commit {bad[:12]} was rejected: there is no directory 'jobs'"
    host.token = TOKEN
    assert "wants a token" in ada.jobs("sources", "sync", "ops", code=1)
    assert published(ada) == before
    assert ada.jobs("run", "hello", "--wait") == f"one {good}"

    host.token = ""
    host.git("reset", "--hard", good)
    ada.jobs("sources", "sync", "ops")
    problems(ada)


def test_what_leaves_the_repository_is_deleted_only_with_prune(teams: Teams, host: GitHost) -> None:
    ada = teams.ada
    host.commit(files_of("one") | {"jobs/times.yaml": NIGHTLY})
    add(ada, host)
    host.commit(
        {"jobs/hello.yaml": None, "jobs/times.yaml": None, "jobs/b.yaml": "name: b\ncommand: [b]"}
    )
    ada.jobs("sources", "sync", "ops")
    assert names(ada) == ["b", "hello", "nightly"]
    assert "schedule/nightly, job/hello" in problems(ada, "LeftRepository")[0]["message"]
    left = ada.call("GET", "/api/v1/schedules/nightly")["schedule"]
    assert (left["paused"], left["next"]) == (True, []), "it kept running"
    ada.jobs("sources", "update", "ops", "--prune")
    assert names(ada) == ["b"]
    ada.jobs("sources", "remove", "ops", "--delete-jobs")
    assert names(ada) == []


def test_a_schedule_that_left_runs_again_only_if_it_returns_or_is_resumed(
    teams: Teams, host: GitHost
) -> None:
    ada, path = teams.ada, "/api/v1/schedules/nightly"

    def runs_after(times: str | None) -> bool:
        host.commit({"jobs/times.yaml": times})
        ada.jobs("sources", "sync", "ops")
        return bool(ada.call("GET", path)["schedule"]["next"])

    host.commit(files_of("one") | {"jobs/times.yaml": NIGHTLY})
    add(ada, host)
    assert [runs_after(times) for times in (None, NIGHTLY, None)] == [False, True, False]
    ada.call("DELETE", f"{JOB_SOURCES}/ops")
    assert ada.call("GET", path)["schedule"]["paused"]
    assert ada.call("POST", f"{path}/resume")["schedule"]["next"]
    ada.call("DELETE", path)
    ada.call("DELETE", "/api/v1/jobs/hello")


def test_a_source_is_removed_while_its_status_changes(teams: Teams, host: GitHost) -> None:
    """The removal once failed with 409 if the leader recorded a sync at the same time."""
    ada, source = teams.ada, f"{JOB_SOURCES}/ops"
    host.commit(files_of("one"))

    def request_sync() -> None:
        with suppress(NotFound):
            ada.call("POST", f"{source}/sync")

    with ThreadPoolExecutor(3) as pool:
        for _ in range(15):
            ada.call("POST", JOB_SOURCES, body={"name": "ops", "url": host.url, "path": "jobs"})
            requests = [pool.submit(request_sync) for _ in range(3)]
            assert ada.call("DELETE", source, query={"delete_jobs": "true"}) == {"deleted": True}
            for request in requests:
                request.result()
    assert names(ada) == []


def test_nobody_takes_a_job_silently(teams: Teams, host: GitHost) -> None:
    ada, typed = teams.ada, json.dumps({"name": "hello", "command": ["true"]})
    commit = host.commit(files_of("one") | {"jobs/times.yaml": NIGHTLY})
    ada.publish("hello")
    assert "--adopt hello" in add(ada, host, code=1)
    ada.jobs("sources", "update", "ops", "--adopt", "hello")

    managed = "is managed by source ops"
    assert managed in ada.jobs("update", "-f", "-", typed=typed, code=5)
    assert managed in ada.jobs("delete", "hello", code=5)
    assert managed in ada.jobs("schedule", "remove", "nightly", code=5)
    assert managed in add(ada, host, "--adopt", "*", name="other", code=1)
    ada.jobs("schedule", "pause", "nightly")
    ada.jobs("sources", "sync", "ops")
    assert published(ada)[1]["paused"]

    ada.jobs("sources", "remove", "other", "ops")
    assert ada.jobs("run", "hello", "--wait") == f"one {commit}"
    ada.jobs("update", "-f", "-", typed=ada.jobs("describe", "hello", "-o", "json"))
    assert "origin" not in published(ada)[0]


def test_a_source_publishes_with_the_rights_of_its_owner(teams: Teams, host: GitHost) -> None:
    tom, ada = teams.add("tom", "admin", "shop"), teams.ada
    host.commit(files_of("one"))
    add(tom, host, "-n", "shop")
    assert (names(tom, "shop"), names(ada)) == (["shop/hello"], [])
    for method, path in (("GET", ""), ("GET", "/ops"), ("POST", "/ops/sync"), ("DELETE", "/ops")):
        with pytest.raises(Denied):
            teams.bea.call(method, JOB_SOURCES + path, query={"namespace": "shop"})

    host.commit({"jobs/hello.yaml": HELLO + "authorized_groups: [dba]", "jobs/t.yaml": NIGHTLY})
    assert "tom may not run job shop/hello" in tom.jobs("sources", "sync", "shop/ops", code=1)
    host.commit({"jobs/t.yaml": None})
    assert ada.cli("access", "revoke", "admin", "--user", "tom", "-n", "shop").returncode == 0
    host.requests.clear()
    assert "tom may not" in teams.sam.jobs("sources", "sync", "shop/ops", code=1)
    assert host.requests == []
    problems(teams.sam, "OwnerDenied")
    problems(teams.bea)
    teams.sam.jobs("sources", "update", "shop/ops")
    assert published(teams.sam, "shop")[0]["authorized_groups"] == ["dba"]


def test_a_token_stays_secret_and_with_its_url(teams: Teams, host: GitHost, tmp_path: Path) -> None:
    ada, file = teams.ada, tmp_path / "token"
    host.commit(files_of("one"))
    host.token = TOKEN
    file.write_text(f"\ufeff{TOKEN}\r\n")
    add(ada, host, "--git-token-file", str(file))
    ada.jobs("sources", "update", "ops", "--ref", "main")
    assert TOKEN not in ada.jobs("sources", "show", "ops", "-o", "json")
    for path in teams.node.directory.rglob("*"):
        assert not path.is_file() or TOKEN.encode() not in path.read_bytes(), path
    errors = ada.jobs("sources", "update", "ops", "--url", f"{host.url}/.git", code=1)
    assert "wants a token" in errors


def test_a_hundred_definitions_are_one_transaction(teams: Teams, host: GitHost) -> None:
    jobs = [{"name": f"job-{number}", "command": ["true"]} for number in range(101)]
    host.commit({"jobs/all.json": json.dumps(jobs)})
    assert "at most 100 jobs and schedules" in add(teams.ada, host, code=1)
    host.commit({"jobs/all.json": json.dumps(jobs[:100]), "jobs/script": "text"})
    teams.ada.jobs("sources", "sync", "ops")
    versions = [job["resource_version"] for job in published(teams.ada)]
    assert (len(versions), len(set(versions))) == (100, 1)
    teams.ada.jobs("sources", "remove", "ops", "--delete-jobs")


def test_an_update_does_not_inherit_the_rights_of_the_owner(teams: Teams, host: GitHost) -> None:
    dora = teams.add("dora", "admin", "shop", "dba")
    first = host.commit(
        files_of("one")
        | {"jobs/hello.yaml": HELLO + "authorized_groups: [dba]", "jobs/t.yaml": NIGHTLY}
    )
    add(dora, host, "-n", "shop")
    host.git("checkout", "-b", "other")
    host.commit({"jobs/lib/version": "two"})
    errors = teams.sam.jobs("sources", "update", "shop/ops", "--ref", "other", code=1)
    assert "sam may not run job shop/hello" in errors
    assert published(dora, "shop")[0]["origin"]["commit"] == first
