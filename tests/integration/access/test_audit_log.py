"""What the audit log has of requests over REST and gRPC."""

from __future__ import annotations

import json
import urllib.request
from typing import TYPE_CHECKING, Any

import grpc
import pytest
from google.protobuf.field_mask_pb2 import FieldMask
from tests.integration.access.test_control import ACCESS, PODS, call
from tests.support.node import NodeProcess
from tests.support.pb.decube.decube_pb2_grpc import DeCubeServiceStub
from tests.support.waiting import wait_until

from decube.pb.decube import decube_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

LEVEL = "DECUBE_ACCESS_AUDIT_LEVEL"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    with NodeProcess(tmp_path, **{LEVEL: "request-response"}) as process:
        yield process


def protect(node: NodeProcess) -> str:
    """Turn access control on; return the administrator's token."""
    node.ensure_started()
    token: str = call(node, f"{ACCESS}/init", body={"user": "ada"})[1]["token"]
    assert call(node, ACCESS, token, {"is_on": True}, method="PUT")[0] == 200
    return token


def entries(node: NodeProcess) -> list[dict[str, Any]]:
    """Stop the server, and return its audit log."""
    assert node.stop() == 0
    lines = (node.directory / "data" / "audit.log").read_text().splitlines()
    return [json.loads(line) for line in lines]


def test_entries_have_the_bodies_of_rest(node: NodeProcess) -> None:
    """The level `request-response` was accepted, and no entry had a body."""
    ada = protect(node)
    pod = {"name": "a", "labels": {"app": "web"}, "annotations": {"db-password": "hunter2"}}
    assert call(node, PODS, ada, pod)[0] == 201
    assert call(node, PODS, ada, pod)[0] == 409
    assert call(node, f"{PODS}/a", ada)[0] == 200
    assert call(node, PODS, "", {"name": "b"})[0] == 401
    created, repeated, read, rejected = entries(node)[1:]
    masked = pod | {"annotations": {"db-password": "********"}}
    assert (created["request_body"], repeated["request_body"]) == (masked, masked)
    assert created["response_body"]["pod"]["labels"] == {"app": "web"}
    assert repeated["response_body"]["error"]["code"] == "already_exists"
    assert read["response_body"]["pod"]["name"] == "a"
    assert "request_body" not in read
    assert {"request_body", "response_body"}.isdisjoint(rejected)


def test_entries_have_the_messages_of_grpc_as_json(node: NodeProcess) -> None:
    """Calls had no bodies, whatever the level."""
    metadata = (("authorization", f"Bearer {protect(node)}"),)
    pod = pb.Pod(name="a", node_name="n1", annotations={"secret": "hunter2"})
    with grpc.insecure_channel(node.grpc_address) as channel:
        calls = DeCubeServiceStub(channel)
        assert calls.CreatePod(pb.CreatePodRequest(pod=pod), metadata=metadata).success
        # JSON has no form for this mask, and the call must end as without a log.
        odd = pb.UpdatePodRequest(pod=pod, update_mask=FieldMask(paths=["nodeName"]))
        assert calls.UpdatePod(odd, metadata=metadata).error_code == "invalid"
        large = pb.CreatePodRequest(pod=pb.Pod(name="b", annotations={"a": "x" * 20_000}))
        assert calls.CreatePod(large, metadata=metadata).success
        with pytest.raises(grpc.RpcError):
            calls.CreatePod(large)
    created, updated, sized, rejected = entries(node)[1:]
    masked = {"pod": {"name": "a", "node_name": "n1", "annotations": {"secret": "********"}}}
    assert created["request_body"] == masked
    assert created["response_body"]["success"] is True
    assert updated["request_body"] == {"bytes": odd.ByteSize()}
    assert sized["request_body"] == {"bytes": large.ByteSize()}
    assert "request_body" not in rejected


def test_new_tokens_are_in_no_entry(tmp_path: Path) -> None:
    """Also while access control is off, when the log can be on already."""
    file = tmp_path / "a.log"
    options = {LEVEL: "request-response", "DECUBE_ACCESS_AUDIT_OUTPUT": str(file)}
    with NodeProcess(tmp_path, **options) as node:
        node.ensure_started()
        early = call(node, f"{ACCESS}/tokens", body={"name": "bob"})[1]["token"]
        ada = protect(node)
        late = call(node, f"{ACCESS}/tokens", ada, {"name": "eve"})[1]["token"]
        assert call(node, f"{ACCESS}/signed-tokens", ada, {})[0] == 201
        assert node.stop() == 0
    text = file.read_text()
    lines = [json.loads(line) for line in text.splitlines()]
    found = [line["resource"] for line in lines]
    assert found == ["tokens", "tokens", "access", "tokens", "signedtokens"]
    assert not any("response_body" in line for line in lines if line["resource"] != "access")
    for token in (early, ada, late):
        assert token.split("_", 2)[2] not in text


def test_the_level_request_has_no_responses(tmp_path: Path) -> None:
    """Only the requested bodies are kept."""
    with NodeProcess(tmp_path, **{LEVEL: "request"}) as node:
        ada = protect(node)
        assert call(node, PODS, ada, {"name": "a"})[0] == 201
        last = entries(node)[-1]
    assert (last["request_body"], "response_body" in last) == ({"name": "a"}, False)


def test_a_watch_has_an_entry_at_its_start_and_one_at_its_end(node: NodeProcess) -> None:
    """A running watch was not in the log until it ended."""
    ada = protect(node)
    watch = urllib.request.Request(f"http://{node.rest_address}{PODS}?watch=true")
    watch.add_header("Authorization", f"Bearer {ada}")
    with urllib.request.urlopen(watch, timeout=30) as watched:  # noqa: S310 - http
        assert json.loads(watched.readline())["type"] == "BOOKMARK"
        assert call(node, f"{PODS}/a", ada)[0] == 404
    _, started, read, ended = entries(node)
    assert [entry["event"] for entry in (started, read, ended)] == [
        "stream started",
        "request",
        "request",
    ]
    assert started["request_id"] == ended["request_id"]
    assert (started["verb"], started["status"]) == ("watch", 200)
    assert ended["duration_ms"] > started["duration_ms"]
    assert "response_body" not in ended


def test_entries_name_what_was_created_and_granted(node: NodeProcess) -> None:
    """Nothing said for whom a token was, or who got a role."""
    ada = protect(node)
    token = call(node, f"{ACCESS}/tokens", ada, {"name": "bob"})[1]
    for method in ("PUT", "DELETE"):
        call(node, f"{ACCESS}/grants?role=view&user=bob", ada, method=method)
    call(node, f"{ACCESS}/namespaces/web/grants?role=edit&group=ops", ada, method="PUT")
    signed = call(node, f"{ACCESS}/signed-tokens", ada, {"name": "web", "kind": "service"})[1]
    call(node, PODS, ada, {"name": "a"})
    lease = call(node, "/api/v1/leases", ada, {"holder": "a", "ttl_seconds": 60})[1]["lease"]["id"]
    call(node, "/api/v1/jobs", ada, {"name": "hello", "command": ["true"]})
    run = call(node, "/api/v1/runs", ada, {"job": "hello"})[1]["run"]["id"]
    assert [(entry["verb"], entry["name"]) for entry in entries(node)[1:]] == [
        ("create", f"{token['info']['id']} user/bob"),
        ("create", "view user/bob"),
        ("delete", "view user/bob"),
        ("create", "edit group/ops"),
        ("create", f"{signed['info']['id']} user/system:service:web"),
        ("create", "a"),
        ("create", lease),
        ("create", "hello"),
        ("create", run),
    ]


def test_malformed_calls_have_entries(node: NodeProcess) -> None:
    """They got a response before the caller was known, and left no entry."""
    metadata = (("authorization", f"Bearer {protect(node)}"),)
    with grpc.insecure_channel(node.grpc_address) as channel:
        get_pod = channel.unary_unary("/proto.DeCubeService/GetPod")
        with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
            get_pod(b"\xff", timeout=30)
        with pytest.raises(grpc.RpcError, match="INVALID_ARGUMENT"):
            get_pod(b"\xff", metadata=metadata, timeout=30)
    found = [(each["user"], each["status"]) for each in entries(node)[1:]]
    assert found == [("system:anonymous", 401), ("ada", 400)]


def test_a_deletion_that_found_nothing_has_that_reason(tmp_path: Path) -> None:
    """It looked like the one that deleted the pod, so the log named the wrong user."""
    with NodeProcess(tmp_path) as node:
        ada = protect(node)
        metadata = (("authorization", f"Bearer {ada}"),)
        for name in ("a", "b"):
            assert call(node, PODS, ada, {"name": name})[0] == 201
        for _ in range(2):
            assert call(node, f"{PODS}/a", ada, method="DELETE")[0] == 200
        with grpc.insecure_channel(node.grpc_address) as channel:
            calls = DeCubeServiceStub(channel)
            stale = pb.DeletePodRequest(name="b", resource_version="1")
            assert calls.DeletePod(stale, metadata=metadata).error_code == "conflict"
            for _ in range(2):
                calls.DeletePod(pb.DeletePodRequest(name="b"), metadata=metadata)
        deletions = [entry for entry in entries(node) if entry["verb"] == "delete"]
    reasons = [entry.get("reason", "") for entry in deletions]
    assert reasons[:2] == ["", "it did not exist"]
    assert reasons[2]
    assert reasons[3:] == ["", "it did not exist"]


def test_health_reports_an_audit_log_that_cannot_be_written(tmp_path: Path) -> None:
    """Only the server's log had it."""
    folder = tmp_path / "audit"
    folder.mkdir()
    with NodeProcess(tmp_path, DECUBE_ACCESS_AUDIT_OUTPUT=str(folder / "a.log")) as node:
        node.ensure_started()
        moved = folder.rename(tmp_path / "moved")
        assert call(node, PODS)[0] == 200
        wait_until(lambda: "audit log" in str(call(node, "/health")), "health reports it", 15)
        assert call(node, "/health")[0] == 200
        moved.rename(folder)
        wait_until(lambda: call(node, "/health")[1]["status"] == "healthy", "it is written again")


def test_a_dry_run_of_a_restore_is_marked(tmp_path: Path) -> None:
    """Without bodies, its entry was the same as that of a restore."""
    with NodeProcess(tmp_path) as node:
        ada = protect(node)
        assert call(node, "/api/v1/snapshots", ada, {"name": "a"})[0] == 201
        for dry_run in (True, False):
            assert call(node, "/api/v1/snapshots/a/restore", ada, {"dry_run": dry_run})[0] == 200
        restores = [entry for entry in entries(node) if entry.get("subresource") == "restore"]
    assert [entry.get("reason") for entry in restores] == ["dry run", None]
