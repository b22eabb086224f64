"""Knowing the digest of an upload, or the id of a run, is no permission to use it."""

from __future__ import annotations

import hashlib
import hmac
import json
from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.support.access.principals import owner_of, user_with_rules
from tests.support.jobs.plain_http import NO_CAS
from tests.support.waiting import wait_until

from decube.client.rest import RestClient, Upload
from decube.client.routes import ACCESS, JOBS, RUNS, TOKENS, TRIGGERS
from decube.kit.errors import DecubeError, Denied, Invalid, NotFound

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

CONTENT = b"salaries"
DIGEST = hashlib.sha256(CONTENT).hexdigest()
JOB = {"name": "show", "command": ["true"], "env_vars": {"args": [{"name": "a", "type": "file"}]}}


@pytest.fixture
def admin(node: NodeProcess) -> RestClient:
    node.ensure_started()
    client = RestClient(node.rest_address, 30)
    client.token = owner_of(node).call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"]
    client.call("PUT", ACCESS, body={"is_on": True})
    client.call("POST", JOBS, body=JOB)
    return client


def user(admin: RestClient, name: str, *readable: str) -> RestClient:
    verbs = {"create": ("runs", "runs/files"), "get": ("jobs", *readable)}
    rules = [{"apiGroups": ["decube"], "verbs": [verb], "resources": verbs[verb]} for verb in verbs]
    return user_with_rules(admin, name, rules)


def upload(client: RestClient) -> None:
    content = Upload([CONTENT], len(CONTENT), "application/octet-stream")
    client.upload(f"/api/v1/uploads/{DIGEST}/content", content)


def run_with_file(client: RestClient) -> str:
    body = {"job": "show", "arguments": {"a": f"sha256:{DIGEST}"}}
    return str(client.call("POST", RUNS, body=body)["run"]["id"])


def test_the_upload_of_another_user_is_like_one_that_does_not_exist(admin: RestClient) -> None:
    """Each run shows its digests, so whoever could run a job that prints a file read them all."""
    ann, eve = user(admin, "ann"), user(admin, "eve")
    with pytest.raises(Invalid) as absent:
        run_with_file(eve)
    upload(ann)
    run_with_file(ann)
    with pytest.raises(Invalid) as foreign:
        run_with_file(eve)
    assert foreign.value.message == absent.value.message
    upload(eve)
    run_with_file(eve)


def test_a_retry_gets_the_files_of_a_run_that_its_user_may_read(admin: RestClient) -> None:
    upload(ann := user(admin, "ann"))
    run = run_with_file(ann)
    admin.call("POST", f"{RUNS}/{run}/cancel")
    eve = user(admin, "eve")
    for client, run_id in ((eve, run), (eve, "1" * 19), (user(admin, "kim", "runs"), run)):
        with pytest.raises(Denied):
            client.call("POST", f"{RUNS}/{run_id}/retry")
    for client in (ann, user(admin, "bob", "runs", "runs/files")):
        client.call("POST", f"{RUNS}/{run}/retry")


def test_an_upload_of_an_earlier_release_is_for_administrators(
    admin: RestClient, node: NodeProcess
) -> None:
    folder = node.directory / "data" / "job-files" / "uploads"
    folder.mkdir(parents=True)
    (folder / DIGEST).write_bytes(CONTENT)
    bob = user(admin, "bob", "runs", "runs/files")
    with pytest.raises(Invalid, match="was not uploaded"):
        run_with_file(bob)
    run = run_with_file(admin)
    admin.call("POST", f"{RUNS}/{run}/cancel")
    bob.call("POST", f"{RUNS}/{run}/retry")


def test_a_webhook_cannot_name_the_uploads_of_its_owner(
    admin: RestClient, node: NodeProcess
) -> None:
    """That worked once a parameter of its job had become a file."""
    upload(admin)
    admin.call("PUT", f"{JOBS}/show", body=JOB | {"env_vars": {"args": [{"name": "a"}]}})
    trigger = {"name": "ci", "job": "show", "scheme": "github", "from_payload": {"a": "file"}}
    secret = admin.call("POST", TRIGGERS, body=trigger)["secret"]
    admin.call("PUT", f"{JOBS}/show", body=JOB)
    body = json.dumps({"file": f"sha256:{DIGEST}"}).encode()
    signature = hmac.digest(secret.encode(), body, "sha256").hex()
    headers = {"content-type": "application/json", "x-hub-signature-256": f"sha256={signature}"}
    url = f"http://{node.rest_address}{TRIGGERS}/ci/deliveries"
    httpx2.post(url, content=body, headers=headers, timeout=30, verify=NO_CAS)
    assert admin.call("GET", RUNS)["runs"] == []
    assert "no schedule or trigger can give" in json.dumps(admin.call("GET", f"{TRIGGERS}/ci"))


def test_results_that_can_have_secrets_are_for_those_who_may_run_the_job(admin: RestClient) -> None:
    """`view` downloaded the dump of a database, also with `restrict_logs`."""
    secret = {"command": ["true"], "env_vars": {"secrets": [{"name": "KEY"}]}}
    jobs: dict[str, dict[str, object]] = {
        "plain": {"command": ["true"]},
        "secret": secret,
        "of-group": secret | {"authorized_groups": ["dba"]},
        "restricted": {"command": ["true"], "authorized_groups": ["dba"], "restrict_logs": True},
        "with-secret": {"steps": [{"name": "dump", "job": "secret"}]},
        "with-restricted": {"steps": [{"name": "dump", "job": "restricted"}]},
    }
    runs = {}
    for name, job in jobs.items():
        admin.call("POST", JOBS, body={"name": name, **job})
        runs[name] = admin.call("POST", RUNS, body={"job": name})["run"]["id"]

    def readable_with(role: str, *groups: str) -> list[str]:
        client, name = RestClient(admin.address, 30), "-".join((role, *groups))
        client.token = admin.call("POST", TOKENS, body={"name": name, "groups": groups})["token"]
        admin.call("PUT", f"{ACCESS}/grants", query={"role": role, "user": name})
        wait_until(lambda: error_of(client, runs["plain"]) is NotFound, "the role applies")
        return [job for job, run in runs.items() if error_of(client, run) is not Denied]

    def error_of(client: RestClient, run: str) -> type[DecubeError]:
        with pytest.raises((Denied, NotFound)) as raised:
            client.call("GET", f"{RUNS}/{run}/files/dump.sql")
        return raised.type

    assert readable_with("view") == ["plain"]
    assert readable_with("view", "dba") == ["plain", "restricted", "with-restricted"]
    assert readable_with("edit") == ["plain", "secret", "with-secret"]
    assert readable_with("edit", "dba") == list(jobs)
