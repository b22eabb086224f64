"""Jobs in namespaces, as the members of two teams use them: commands, REST and gRPC."""

from __future__ import annotations

import hashlib
import hmac
import json
import urllib.request
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.members import Member, Teams
from tests.support.node import NodeProcess
from tests.support.pb.decube.jobs_pb2_grpc import DeCubeJobServiceStub
from tests.support.waiting import wait_until

from decube.client.routes import JOBS, PROBLEMS, RUNS
from decube.kit.errors import Denied, Invalid
from decube.pb.decube import jobs_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.requires("root")  # for an executor of a team and of global jobs

SHOP, BANK = {"namespace": "shop"}, {"namespace": "bank"}
UNKNOWN_RUN = "1851234567890123456"


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("teams")
    with NodeProcess(directory) as node:
        node.ensure_started()
        teams, executor = Teams(node), ExecutorProcess(directory / "executor", node.rest_address)
        token = teams.executor_token(executor.name, "--namespace", "shop", "--global-jobs")
        executor.start("--token", token)
        try:
            yield teams
        finally:
            executor.stop()


def denial_of(member: Member, method: str, path: str, **request: Any) -> str:  # noqa: ANN401
    with pytest.raises(Denied) as denied:
        member.call(method, path, **request)
    return f"{denied.value.message} {denied.value.details}"


def test_jobs_of_the_same_name_have_their_own_secrets_and_runs(teams: Teams) -> None:
    secret = {"env_vars": {"secrets": [{"name": "KEY"}]}, "labels": {"tier": "web"}}
    script = ["sh", "-c", 'echo "$JOB_NAME ${#KEY}"']
    for member, options, value in (
        (teams.ada, (), "g" * 11),
        (teams.sam, ("-n", "shop"), "s" * 12),
        (teams.bea, ("-n", "bank"), "b" * 13),
    ):
        member.publish("deploy", *options, command=script, **secret)
        member.jobs("secrets", "set", "deploy", "KEY", *options, typed=value)

    assert teams.sam.jobs("run", "-n", "shop", "deploy", "--wait") == "deploy 12"
    assert teams.ada.jobs("run", "deploy", "--wait") == "deploy 11"
    assert teams.ada.jobs("run", "job/shop/deploy", "--wait") == "deploy 12"

    def listed(member: Member, *options: str) -> list[str]:
        runs = json.loads(member.jobs("runs", "-o", "json", *options))["runs"]
        return [run["job"] for run in runs]

    assert listed(teams.sam, "-n", "shop", "-l", "tier=web") == ["shop/deploy"] * 2
    assert listed(teams.sam, "--job", "shop/deploy") == ["shop/deploy"] * 2
    assert listed(teams.sam, "-n", "shop", "-l", "tier=db") == []
    assert listed(teams.ada, "-l", "tier") == ["deploy"]
    assert listed(teams.ada, "-A", "-l", "tier") == ["shop/deploy", "deploy", "shop/deploy"]
    assert "/" not in teams.ada.jobs("list")
    assert {"deploy", "bank/deploy", "shop/deploy"} <= {*teams.ada.jobs("list", "-A").split()}

    exported = teams.sam.jobs("describe", "shop/deploy", "-o", "yaml")
    assert teams.sam.jobs("update", "-f", "-", typed=exported) == "shop/deploy job updated"
    assert "--namespace is bank" in teams.ada.jobs(
        "update", "-f", "-", "-n", "bank", typed=exported, code=2
    )
    assert teams.bea.jobs("delete", "deploy", "-n", "bank") == "job/bank/deploy deleted"
    assert "yes" in teams.sam.jobs("secrets", "list", "shop/deploy")


def test_a_team_reaches_neither_another_team_nor_global_jobs(teams: Teams) -> None:
    teams.ada.publish("everybody")
    teams.sam.publish("private", namespace="shop")
    runs = teams.sam.jobs("run", "shop/private"), teams.ada.jobs("run", "everybody")
    for query in ({}, SHOP, {"namespace": "*"}):
        for route in (JOBS, RUNS, "/api/v1/schedules", "/api/v1/triggers", f"{JOBS}/private"):
            denial_of(teams.bea, "GET", route, query=query)
        denial_of(teams.bea, "POST", RUNS, query=query, body={"job": "shop/private"})
    with pytest.raises(Invalid, match="only a name of the namespace bank"):
        teams.bea.call("POST", RUNS, query=BANK, body={"job": "shop/private"})

    for run in runs:
        for method, below in (
            *(("GET", below) for below in ("", "/log", "/files", "/steps")),
            *(("POST", below) for below in ("/cancel", "/retry", "/steps/a/approve")),
        ):
            unknown = denial_of(teams.bea, method, f"{RUNS}/{UNKNOWN_RUN}{below}")
            denial = denial_of(teams.bea, method, f"{RUNS}/{run}{below}")
            assert denial == unknown.replace(UNKNOWN_RUN, run)
        denial_of(teams.bea, "GET", RUNS, query={"parent": run, **BANK})


def test_edit_runs_and_view_reads(teams: Teams) -> None:
    eve, vic = teams.add("eve", "edit", "shop"), teams.add("vic", "view", "shop")
    teams.sam.publish("shop/report", command=["echo", "done"])
    denial_of(eve, "DELETE", f"{JOBS}/report", query=SHOP)
    denial_of(vic, "POST", RUNS, query=SHOP, body={"job": "report"})
    run = eve.jobs("run", "shop/report")
    assert vic.jobs("logs", run, "--follow") == "done"
    assert "in namespace shop" in denial_of(vic, "POST", f"{RUNS}/{run}/retry")
    assert "use `--namespace shop`" in denial_of(vic, "GET", JOBS)


def test_a_role_allows_one_job(teams: Teams) -> None:
    teams.sam.publish("shop/restart", steps=[{"name": "a", "command": ["echo", "restarted"]}])
    teams.sam.publish("shop/drop")
    ron, other = teams.add("ron"), teams.sam.jobs("run", "shop/drop")
    rule = {
        "apiGroups": ["decube"],
        "resources": ["runs", "runs/log"],
        "resourceNames": ["restart"],
        "verbs": ["create", "get", "list"],
    }
    head = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": "one", **SHOP}}
    role = {**head, "kind": "Role", "rules": [rule]}
    binding = {**head, "kind": "RoleBinding", "roleRef": {"kind": "Role", "name": "one"}}
    binding["subjects"] = [{"kind": "User", "name": "ron"}]  # type: ignore[list-item]
    manifest = "\n---\n".join(map(json.dumps, (role, binding)))
    assert teams.ada.cli("access", "apply", "-f", "-", typed=manifest).returncode == 0

    assert "restarted" in ron.jobs("run", "-n", "shop", "restart", "--wait")
    assert "shop/restart" in ron.jobs("runs", "--job", "shop/restart")
    denial_of(ron, "POST", RUNS, query=SHOP, body={"job": "drop"})
    denial_of(ron, "POST", RUNS, body={"job": "restart"})
    denial_of(ron, "POST", f"{RUNS}/batch", query=SHOP, body={"runs": [{"job": "drop"}]})
    denial_of(ron, "GET", RUNS, query=SHOP)
    denial_of(ron, "GET", f"{RUNS}/{other}/log")


def test_steps_name_only_jobs_of_their_own_namespace(teams: Teams) -> None:
    teams.ada.publish("build", command=["echo", "global"])
    teams.sam.publish("shop/build", command=["echo", "of shop"])
    teams.sam.publish("shop/release", steps=[{"name": "a", "job": "build"}])
    assert "of shop" in teams.sam.jobs("run", "shop/release", "--wait")
    for query, job in ((BANK, "build"), (BANK, "shop/build"), ({}, "shop/build")):
        flow = {"name": "flow", "steps": [{"name": "a", "job": job}]}
        with pytest.raises(Invalid, match="step a"):
            teams.ada.call("POST", JOBS, query=query, body=flow)


def test_only_a_granted_executor_takes_a_run(teams: Teams) -> None:
    teams.bea.publish("bank/waits")
    run = teams.bea.jobs("run", "bank/waits")
    plain, path = Member(teams.node, teams.executor_token("plain")), "/api/v1/executors/plain"
    claim = {"instance": "a", "labels": {"namespace.decube.io/bank": "true"}}
    assert "only a token" in denial_of(plain, "POST", f"{path}/sessions", body=claim)
    session = plain.call("POST", f"{path}/sessions", body={"instance": "a"})["session"]
    poll = {"session": session, "free": 1, "wait_seconds": 0.2}
    assert plain.call("POST", f"{path}/work", body=poll)["assignments"] == []
    plain.call("DELETE", f"{path}/sessions/{session}")
    assert "serves the namespace bank" in teams.bea.jobs("status", run)


def test_logs_can_be_restricted_to_the_authorized_groups(teams: Teams) -> None:
    dba, dev = teams.add("dba", "edit", "shop", "dbas"), teams.add("dev", "edit", "shop")
    job = {"steps": [{"name": "a", "command": ["echo", "rows"]}], "authorized_groups": ["dbas"]}
    teams.sam.publish("shop/dump", **job)

    def step_of_new_run() -> str:
        run = json.loads(dba.jobs("run", "shop/dump", "--wait", "-o", "json"))["id"]
        return str(dba.call("GET", RUNS, query={"parent": run})["runs"][0]["id"])

    earlier = step_of_new_run()
    assert dev.jobs("logs", earlier) == "rows"
    teams.sam.call("PUT", f"{JOBS}/dump", query=SHOP, body={**job, "restrict_logs": True})
    later = step_of_new_run()
    assert "only members of dbas" in denial_of(dev, "GET", f"{RUNS}/{earlier}/log")
    teams.sam.jobs("delete", "shop/dump")
    assert "only members of dbas" in denial_of(dev, "GET", f"{RUNS}/{later}/log")
    assert dba.jobs("logs", later) == "rows"
    with grpc.insecure_channel(teams.node.grpc_address) as channel:
        metadata = (("authorization", f"Bearer {dev.rest.token}"),)
        with pytest.raises(grpc.RpcError, match="only members of dbas"):
            next(
                DeCubeJobServiceStub(channel).ReadLog(
                    pb.ReadLogRequest(id=later), metadata=metadata
                )
            )


def test_schedules_triggers_files_and_problems_stay_in_the_namespace(
    teams: Teams, tmp_path: Path
) -> None:
    sam, parameter = teams.sam, {"name": "data", "type": "file"}
    sam.publish(
        "shop/fails", command=["sh", "-c", "cat $data; false"], env_vars={"args": [parameter]}
    )
    (tmp_path / "data").write_text("uploaded")
    done = sam.cli("jobs", "run", "shop/fails", "--upload", f"data={tmp_path}/data", "--wait")
    assert (done.returncode, done.stdout) == (1, "uploaded")

    def titles(member: Member) -> set[str]:
        return {problem.get("title") for problem in member.call("GET", PROBLEMS)["problems"]}

    wait_until(lambda: "fails" in titles(sam), "the failure is a problem")
    assert "fails" not in titles(teams.bea)

    sam.publish("shop/tick")
    sam.jobs("schedule", "create", "nightly", "shop/tick", "--cron", "0 0 29 2 *")
    run = sam.jobs("schedule", "trigger", "nightly", "-n", "shop")
    assert sam.call("GET", f"{RUNS}/{run}")["run"]["schedule"] == "shop/nightly"
    assert "shop/nightly" in sam.jobs("schedule", "list", "-n", "shop")
    assert "nightly" not in teams.ada.jobs("schedule", "list")
    with pytest.raises(Invalid, match="only a name of the namespace shop"):
        sam.call("PUT", "/api/v1/schedules/nightly", query=SHOP, body={"job": "bank/waits"})

    created = sam.jobs("triggers", "create", "shop/push", "tick", "--scheme=github", "-o", "json")
    trigger = json.loads(created)
    digest = hmac.new(trigger["secret"].encode(), b"{}", hashlib.sha256).hexdigest()
    headers = {"X-Hub-Signature-256": f"sha256={digest}", "Content-Type": "application/json"}
    request = urllib.request.Request(trigger["url"], b"{}", headers)  # noqa: S310 - http
    with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310
        run = json.load(response)["run"]
    assert sam.call("GET", f"{RUNS}/{run}")["run"]["trigger"] == "shop/push"
    assert "shop/nightly" in sam.cli("jobs", "delete", "shop/tick").stderr
    assert sam.jobs("triggers", "remove", "push", "-n", "shop") == "trigger/shop/push deleted"


def test_rpcs_take_qualified_names(teams: Teams) -> None:
    teams.bea.publish("bank/audit")
    with grpc.insecure_channel(teams.node.grpc_address) as channel:

        def call(member: Member, name: str, request: object) -> Any:  # noqa: ANN401 - a message
            metadata = (("authorization", f"Bearer {member.rest.token}"),)
            return getattr(DeCubeJobServiceStub(channel), name)(request, metadata=metadata)

        run = call(teams.bea, "CreateRun", pb.CreateRunRequest(job="bank/audit")).run
        assert (run.namespace, run.job) == ("bank", "bank/audit")
        schedule = pb.Schedule(name="bank/daily", job="audit", cron="0 0 29 2 *")
        for name, request in (
            ("CreateRun", pb.CreateRunRequest(job="bank/audit")),
            ("GetRun", pb.GetRunRequest(id=run.id)),
            ("ListRuns", pb.ListRunsRequest(namespace="bank")),
            ("CancelRun", pb.CancelRunRequest(id=run.id)),
            ("RetryRun", pb.RetryRunRequest(id=run.id)),
            ("CreateSchedule", pb.CreateScheduleRequest(schedule=schedule)),
            ("ListSchedules", pb.ListSchedulesRequest(namespace="bank")),
            ("TriggerSchedule", pb.TriggerScheduleRequest(name="bank/daily")),
            ("CreateTrigger", pb.CreateTriggerRequest(name="bank/hook", job="audit")),
            ("GetTrigger", pb.TriggerRequest(name="bank/hook")),
        ):
            with pytest.raises(grpc.RpcError) as denied:
                call(teams.sam, name, request)
            assert denied.value.code() is grpc.StatusCode.PERMISSION_DENIED, name
            call(teams.bea, name, request)


def test_completion_knows_the_names_of_a_namespace(teams: Teams) -> None:
    parameters = {"args": [{"name": "size", "choices": ["small", "large"]}]}
    teams.bea.publish("bank/complete", env_vars=parameters)
    run = teams.bea.jobs("run", "bank/complete")

    def complete(member: Member, *words: str) -> list[str]:
        lines = member.cli("__complete", "words", "jobs", *words).stdout.splitlines()
        return [line.partition("\t")[0] for line in lines]

    assert complete(teams.bea, "run", "-n", "bank", "com") == ["complete"]
    assert complete(teams.bea, "describe", "bank/com") == ["bank/complete"]
    assert complete(teams.bea, "run", "bank/complete", "") == ["size="]
    assert complete(teams.bea, "run", "-n", "bank", "complete", "size=s") == ["size=small"]
    assert run in complete(teams.bea, "logs", "-n", "bank", "")
    assert complete(teams.ada, "list", "-n", "ba") == ["bank"]
    assert complete(teams.sam, "describe", "bank/") == []


def test_only_the_admin_of_a_team_prunes_its_logs(teams: Teams) -> None:
    query, path = {**SHOP, "older_than_seconds": "86400"}, f"{RUNS}/prune"
    assert teams.sam.call("POST", path, query=query)["runs"] == 0
    for member in (teams.bea, teams.add("pia", "edit", "shop")):
        denial_of(member, "POST", path, query=query)
    for invalid in (SHOP, query | {"namespace": "*"}, query | {"namespace": ""}):
        with pytest.raises(Invalid):
            teams.ada.call("POST", path, query=invalid)
