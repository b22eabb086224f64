"""Triggers on real servers: their commands and calls, access control, and several servers."""

from __future__ import annotations

import hmac
import json
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import grpc
import httpx2
import pytest
from google.protobuf.field_mask_pb2 import FieldMask
from tests.support.jobs.fleet import Fleet
from tests.support.jobs.plain_http import NO_CAS
from tests.support.pb.decube.jobs_pb2_grpc import DeCubeJobServiceStub
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, JOBS, TRIGGERS
from decube.pb.decube import jobs_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess

JOB = {
    "name": "deploy",
    "command": ["sh", "-c", 'printf %s "$version"'],
    "env_vars": {"args": [{"name": "version"}]},
}
TRIGGER = {"name": "ci", "job": "deploy", "scheme": "github", "from_payload": {"version": "after"}}


def deliver(server: NodeProcess, secret: str, **payload: str) -> httpx2.Response:
    """Send a webhook as GitHub does."""
    body = json.dumps(payload).encode()
    signature = hmac.digest(secret.encode(), body, "sha256").hex()
    headers = {"content-type": "application/json", "x-hub-signature-256": f"sha256={signature}"}
    url = f"http://{server.rest_address}{TRIGGERS}/ci/deliveries"
    return httpx2.post(url, content=body, headers=headers, timeout=30, verify=NO_CAS)


def test_commands_and_calls_manage_a_trigger(node: NodeProcess) -> None:
    node.ensure_started()
    owner = RestClient(node.rest_address, 30)
    owner.token = turn_on_access_control(node)
    owner.call("POST", JOBS, body=JOB)
    cli = logged_in(node, "edit")

    def triggers(*words: str) -> str:
        done = cli("jobs", "triggers", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    strict = {**JOB, "name": "strict", "env_vars": {"args": [{"name": "tag", "required": True}]}}
    owner.call("POST", JOBS, body=strict)
    assert "--from-payload tag=PATH" in cli("jobs", "triggers", "create", "ci", "strict").stderr
    options = ("--from-payload", "version=after", "--if", "ref=main", "--if", "ref=v*")
    _, url, secret = triggers("create", "ci", "deploy", "--scheme=github", *options).splitlines()
    assert url == f"url: http://{node.rest_address}{TRIGGERS}/ci/deliveries"
    secret = secret.removeprefix("secret: ")
    started = deliver(node, secret, ref="v1", after="abc")
    run = owner.call("GET", f"/api/v1/runs/{started.json()['run']}")["run"]
    assert (started.status_code, run["trigger"], run["arguments"]) == (
        201,
        "ci",
        {"version": "abc"},
    )
    assert f"trigger:{'':8}ci\n" in cli("jobs", "status", run["id"]).stdout
    assert deliver(node, secret, ref="other").status_code == 200
    described = triggers("describe", "ci")
    assert "ignored: ref is 'other', not main or v*" in described
    assert run["id"] in described
    assert cli("snapshots", "create", "early").returncode == 0

    metadata = (("authorization", f"Bearer {owner.token}"),)
    with grpc.insecure_channel(node.grpc_address) as channel:
        calls = DeCubeJobServiceStub(channel)
        mask = FieldMask(paths=["conditions"])
        update = pb.UpdateTriggerRequest(trigger=pb.Trigger(name="ci"), update_mask=mask)
        updated = calls.UpdateTrigger(update, metadata=metadata).trigger
        assert (updated.from_payload, updated.conditions) == ({"version": "after"}, [])
        rotation = pb.RotateTriggerSecretRequest(name="ci")
        rotated = calls.RotateTriggerSecret(rotation, metadata=metadata).secret
        condition = pb.PayloadCondition(path="ref", patterns=["main"])
        creation = pb.CreateTriggerRequest(name="other", job="deploy", conditions=[condition])
        assert calls.CreateTrigger(creation, metadata=metadata).trigger.conditions == [condition]
    assert deliver(node, secret, ref="other").status_code == 401
    assert deliver(node, rotated, ref="other").status_code == 201
    assert rotated not in triggers("list", "-o", "json") + node.log.read_text()
    assert logged_in(node, "admin")("snapshots", "restore", "early", "--yes").returncode == 0
    assert "has no secret" in deliver(node, secret, ref="v2").text
    secret = json.loads(triggers("rotate", "ci", "-o", "json"))["secret"]
    assert deliver(node, secret, ref="other").json()["result"] == "duplicate"
    without_parameters = {"name": "deploy", "command": ["true"]}
    (warning,) = owner.call("PUT", f"{JOBS}/deploy", body=without_parameters)["warnings"]
    assert warning.startswith("trigger ci cannot start job deploy: job deploy has no parameter")
    assert triggers("remove", "ci") == "trigger/ci deleted\n"
    assert deliver(node, rotated).status_code == 404


def test_deliveries_are_audited_and_end_with_the_role_of_their_user(node: NodeProcess) -> None:
    audit = node.directory / "audit.log"
    node.environment = {**node.environment, "DECUBE_ACCESS_AUDIT_OUTPUT": str(audit)}
    node.ensure_started()
    admin = with_local_token(RestClient(node.rest_address, 30))
    admin.call("POST", JOBS, body=JOB)
    admin.token = admin.call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"]
    admin.call("PUT", ACCESS, body={"is_on": True})
    bob, grant = RestClient(node.rest_address, 30), {"role": "edit", "user": "bob"}
    bob.token = admin.call("POST", f"{ACCESS}/tokens", body={"name": "bob"})["token"]
    admin.call("PUT", f"{ACCESS}/grants", query=grant)
    secret = bob.call("POST", TRIGGERS, body=TRIGGER)["secret"]

    assert deliver(node, secret, after="1").status_code == 201
    assert deliver(node, "wrong", after="2").status_code == 401
    admin.call("DELETE", f"{ACCESS}/grants", query=grant)
    assert deliver(node, secret, after="3").status_code == 403

    def audited() -> list[tuple[str, str, int]]:
        lines = [line for line in audit.read_text().splitlines() if "deliveries" in line]
        return [(entry["user"], entry["name"], entry["status"]) for entry in map(json.loads, lines)]

    expected = [("bob", "ci", 201), ("system:anonymous", "ci", 401), ("bob", "ci", 403)]
    wait_until(lambda: len(audited()) == len(expected), "the audit entries were written")
    assert audited() == expected


@pytest.mark.slow
def test_three_servers_start_one_run_for_each_delivery(tmp_path: Path) -> None:
    with Fleet(tmp_path, servers=3) as fleet, ThreadPoolExecutor(9) as pool:
        fleet.request("POST", "jobs", JOB)
        secret = fleet.request("POST", "triggers", TRIGGER)["secret"]
        fleet.add_executor(fleet.servers[1].rest_address)
        versions = [f"$(exit {number}); '" for number in range(20)]
        sent = [
            pool.submit(deliver, server, secret, after=version)
            for version in versions
            for server in 2 * fleet.servers
        ]
        statuses = sorted(response.result().status_code for response in sent)
        assert statuses == 100 * [200] + 20 * [201]
        fleet.servers[0].kill()
        assert deliver(fleet.servers[2], secret, after=versions[0]).json()["result"] == "duplicate"

        def succeeded() -> list[str]:
            runs = fleet.request("GET", "runs?state=SUCCEEDED")["runs"]
            return sorted(run["arguments"]["version"] for run in runs)

        wait_until(lambda: succeeded() == sorted(versions), "each delivery has had its run")
