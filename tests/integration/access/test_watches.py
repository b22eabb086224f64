"""A watch is a long request: it ends when its user may not read any more."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

PODS = "/api/v1/pods"
ACCESS = "/api/v1/access"


def request_of(
    node: NodeProcess, path: str, token: str = "", body: object = None, method: str = "GET"
) -> urllib.request.Request:
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    data = None if body is None else json.dumps(body).encode()
    url = f"http://{node.rest_address}{path}"
    return urllib.request.Request(url, data=data, headers=headers, method=method)


def call(
    node: NodeProcess, path: str, token: str = "", body: object = None, method: str = "POST"
) -> Any:  # noqa: ANN401 - what JSON holds
    request = request_of(node, path, token, body, method)
    with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 - http
        return json.loads(response.read() or b"null")


def test_a_watch_ends_with_the_permission_of_its_user(node: NodeProcess) -> None:
    """Watches of revoked tokens, and of anonymous users, did not end."""
    node.ensure_started()
    watch = request_of(node, f"{PODS}?watch=true")
    with urllib.request.urlopen(watch, timeout=30) as early:  # noqa: S310 - http
        assert json.loads(early.readline())["type"] == "BOOKMARK"
        ada = call(node, f"{ACCESS}/init", body={"user": "ada"})["token"]
        call(node, ACCESS, ada, {"is_on": True}, "PUT")
        call(node, PODS, ada, {"name": "a"})
        last = json.loads(early.readline())
        assert "access control was turned on" in last["error"]["message"]
        assert early.read() == b""

    bob = call(node, f"{ACCESS}/tokens", ada, {"name": "bob"})
    call(node, f"{ACCESS}/grants?role=view&user=bob", ada, method="PUT")
    with urllib.request.urlopen(  # noqa: S310 - http
        request_of(node, f"{PODS}?watch=true", bob["token"]), timeout=30
    ) as watched:
        assert json.loads(watched.readline())["pod"]["name"] == "a"
        assert json.loads(watched.readline())["type"] == "BOOKMARK"
        call(node, PODS, ada, {"name": "b"})
        assert json.loads(watched.readline())["pod"]["name"] == "b"
        call(node, f"{ACCESS}/tokens/{bob['info']['id']}", ada, method="DELETE")
        call(node, PODS, ada, {"name": "c"})
        last = json.loads(watched.readline())
        assert (last["type"], last["error"]["code"]) == ("ERROR", "unauthenticated")
        assert watched.read() == b""


def test_an_idle_stream_ends_with_its_token(node: NodeProcess) -> None:
    """It stayed open until the next bookmark, for up to 40 seconds."""
    node.ensure_started()
    ada = call(node, f"{ACCESS}/init", body={"user": "ada"})["token"]
    call(node, ACCESS, ada, {"is_on": True}, "PUT")
    call(node, "/api/v1/jobs", ada, {"name": "a", "command": ["true"], "requires": {"a": "b"}})
    run = call(node, "/api/v1/runs", ada, {"job": "a"})["run"]["id"]
    call(node, f"/api/v1/runs/{run}/log?attempt=1&offset=0", ada, method="PUT")
    bob = call(node, f"{ACCESS}/tokens", ada, {"name": "bob"})
    call(node, f"{ACCESS}/grants?role=view&user=bob", ada, method="PUT")
    signed = call(node, f"{ACCESS}/signed-tokens", bob["token"], {})["token"]
    watch = request_of(node, f"{PODS}?watch=true", signed)
    follow = request_of(node, f"/api/v1/runs/{run}/log?follow=true", signed)
    follow.add_header("Accept", "text/event-stream")
    with (
        urllib.request.urlopen(watch, timeout=20) as watched,  # noqa: S310 - http
        urllib.request.urlopen(follow, timeout=20) as followed,  # noqa: S310 - http
    ):
        assert json.loads(watched.readline())["type"] == "BOOKMARK"
        call(node, f"{ACCESS}/tokens/{bob['info']['id']}", ada, method="DELETE")
        assert json.loads(watched.readline())["error"]["code"] == "unauthenticated"
        assert b"event: failure" in followed.read()
        assert watched.read() == b""

    assert node.stop() == 0
    log = (node.directory / "data" / "audit.log").read_text().splitlines()
    ended = [entry for entry in map(json.loads, log) if entry["result"] == "refused"]
    assert [entry["user"] for entry in ended] == ["bob", "bob"]


def test_a_list_needs_no_permission_to_watch(node: NodeProcess) -> None:
    """`watch=false` was rejected like a watch."""
    node.ensure_started()
    ada = call(node, f"{ACCESS}/init", body={"user": "ada"})["token"]
    call(node, ACCESS, ada, {"is_on": True}, "PUT")
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
    role["rules"] = [{"verbs": ["list"], "apiGroups": [""], "resources": ["pods"]}]  # type: ignore[assignment]
    call(node, f"{ACCESS}/clusterroles/lister", ada, role, "PUT")
    bob = call(node, f"{ACCESS}/tokens", ada, {"name": "bob"})["token"]
    call(node, f"{ACCESS}/grants?role=lister&user=bob", ada, method="PUT")
    assert call(node, f"{PODS}?watch=false", bob, method="GET")["pods"] == []
    with pytest.raises(urllib.error.HTTPError, match="403"):
        call(node, f"{PODS}?watch=yes", bob, method="GET")
