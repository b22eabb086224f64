"""The steps of workflows over REST and gRPC, with access control and the audit log."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from tests.support.access.principals import owner_of
from tests.support.jobs.workflows import step
from tests.support.pb.decube.jobs_pb2_grpc import DeCubeJobServiceStub
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.client.routes import ACCESS, JOBS, TOKENS
from decube.kit.errors import Conflict, Denied, Invalid
from decube.pb.decube import jobs_pb2 as pb

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

RUNS = "/api/v1/runs"
GATES = {
    "name": "gates",
    "steps": [
        step("first", approval={"groups": ["release"], "message": "Go?"}),
        step("second", "first", approval={"groups": ["release"], "parameters": [{"name": "n"}]}),
    ],
}


def user(node: NodeProcess, name: str, *groups: str) -> RestClient:
    owner, client = owner_of(node), RestClient(node.rest_address, 30)
    client.token = owner.call("POST", TOKENS, body={"name": name, "groups": groups})["token"]
    owner.call("PUT", f"{ACCESS}/grants", query={"role": "edit", "user": name})
    return client


def wait_for(client: RestClient, run: str, *states: str) -> Any:  # noqa: ANN401 - JSON
    def read() -> Any:  # noqa: ANN401 - JSON
        return client.call("GET", f"{RUNS}/{run}/steps")

    wait_until(lambda: tuple(each["state"] for each in read()["steps"]) == states, str(states))
    return read()


def test_steps_are_approved_rejected_and_retried(node: NodeProcess) -> None:
    node.ensure_started()
    admin = RestClient(node.rest_address, 30)
    admin.token = owner_of(node).call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"]
    admin.call("PUT", ACCESS, body={"is_on": True})
    with pytest.raises(Invalid, match="parallel"):
        owner_of(node).call(
            "POST", JOBS, body={**GATES, "steps": [step("a", fan_out={"parallel": 1})]}
        )
    warnings = owner_of(node).call("POST", JOBS, body=GATES)["warnings"]
    assert warnings[0].startswith("approval first guards nothing")
    assert owner_of(node).call("GET", f"{JOBS}/gates")["warnings"] == warnings
    ann, bob, eve = user(node, "ann", "release"), user(node, "bob", "release"), user(node, "eve")
    late = step("late", approval={"groups": ["release"], "timeout_seconds": 1})
    owner_of(node).call("POST", JOBS, body={"name": "hurried", "steps": [late]})
    ignored = ann.call("POST", RUNS, body={"job": "hurried"})["run"]["id"]
    run = ann.call("POST", RUNS, body={"job": "gates"})["run"]["id"]
    waiting = wait_for(ann, run, "AWAITING_APPROVAL", "WAITING")
    assert (waiting["run"]["is_workflow"], waiting["steps"][0]["approval"]["message"]) == (
        True,
        "Go?",
    )
    for client in (ann, eve):
        with pytest.raises(Denied):
            client.call("POST", f"{RUNS}/{run}/steps/first/approve")
    bob.call("POST", f"{RUNS}/{run}/steps/first/approve", body={"comment": "fine"})
    with pytest.raises(Conflict, match="approved by bob"):
        bob.call("POST", f"{RUNS}/{run}/steps/first/reject")
    wait_for(ann, run, "SUCCEEDED", "AWAITING_APPROVAL")

    with grpc.insecure_channel(node.grpc_address) as channel:

        def call(client: RestClient, name: str, request: object) -> Any:  # noqa: ANN401 - messages
            metadata = (("authorization", f"Bearer {client.token}"),)
            return getattr(DeCubeJobServiceStub(channel), name)(request, 30, metadata)

        call(bob, "RejectStep", pb.DecideStepRequest(id=run, step="second"))
        failed = call(ann, "GetRun", pb.GetRunRequest(id=run, wait_seconds=30)).run
        assert (failed.state, failed.reason) == ("FAILED", "step second failed: rejected by bob")
        retry = call(ann, "RetryRun", pb.RetryRunRequest(id=run, from_failed=True)).run.id
        wait_for(ann, retry, "SUCCEEDED", "AWAITING_APPROVAL")
        first = call(eve, "ListRunSteps", pb.ListRunStepsRequest(id=retry)).steps[0]
        assert (first.reused_from, first.approval.comment) == (run, "fine")
        decision = pb.DecideStepRequest(id=retry, step="second", values={"n": "01"})
        second = call(bob, "ApproveStep", decision).steps[1].approval
        assert (second.parameters[0].type, dict(second.values)) == ("string", {"n": "01"})
    assert ann.call("GET", f"{RUNS}/{retry}", query={"wait": "30"})["run"]["exit_code"] == 0
    wait_for(ann, ignored, "TIMED_OUT")

    node.stop()
    lines = (node.directory / "data" / "audit.log").read_text().splitlines()
    entries = [json.loads(line) for line in lines if "runs/approve" in line]
    assert [(entry["user"], entry["name"], entry["status"]) for entry in entries[:3]] == [
        ("ann", f"{run}/first", 403),
        ("eve", f"{run}/first", 403),
        ("bob", f"{run}/first", 200),
    ]
    assert [entry["name"] for entry in entries[3:]] == [f"{retry}/second"]
    entries = [json.loads(line) for line in lines if "system:workflows" in line]
    assert [(entry["resource"], entry["name"], entry["reason"]) for entry in entries] == [
        ("runs/reject", f"{ignored}/late", "nobody decided within 1 seconds")
    ]
