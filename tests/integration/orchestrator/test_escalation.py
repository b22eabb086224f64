"""Nodes and users of a namespace cannot get more identity than they have."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.unit.apiserver.handlers.test_node_join import KEY, request_of

if TYPE_CHECKING:
    from collections.abc import Iterator

NODE = ("--as=system:node:one", "--as-group=system:nodes")
TOKENS, CERTIFICATES = "/decube/v1/node-tokens", "/decube/v1/node-certificates"
PODS = "/api/v1/namespaces/default/pods"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("escalation")) as found:
        found.ensure_started()
        found.kubectl("create", "clusterrolebinding", "bob", "--clusterrole=edit", "--user=bob")
        found.kubectl("create", "clusterrole", "nodes", "--verb=*", "--resource=nodes")
        found.kubectl("create", "clusterrolebinding", "nodes", "--clusterrole=nodes", "--user=bob")
        role = "--clusterrole=cluster-admin"
        found.kubectl("create", "clusterrolebinding", "ada", role, "--user=ada")
        yield found


def post(server: Orchestrator, path: str, body: object, *user: str, is_ok: bool = True) -> str:
    arguments = (*user, "create", "--raw", path, "-f", "-")
    return server.kubectl(*arguments, given=json.dumps(body), is_ok=is_ok)


def test_only_administrators_create_join_tokens(server: Orchestrator) -> None:
    """The permission to create a Node was enough, and every node has it."""
    for user in (NODE, ("--as=bob",)):
        assert "needs the role cluster-admin" in post(server, TOKENS, {}, *user, is_ok=False)
    assert json.loads(post(server, TOKENS, {}, "--as=ada"))["token"]


def test_only_administrators_write_the_secret_of_a_join_token(server: Orchestrator) -> None:
    """An editor of `kube-system` could store the hash of a token of their own choice."""
    token_id = json.loads(post(server, TOKENS, {}))["token"].partition(".")[0]
    editor = ("--as=bob", "--namespace=kube-system")
    for command in (
        ("create", "secret", "generic", "node-token-mine", "--type=decube.io/node-token"),
        ("patch", "secret", f"node-token-{token_id}", "-p", '{"stringData":{"hash":"mine"}}'),
    ):
        assert "needs the role cluster-admin" in server.kubectl(*editor, *command, is_ok=False)
    server.kubectl(*editor, "create", "secret", "generic", "other")


def test_a_node_gets_a_certificate_only_for_itself(server: Orchestrator) -> None:
    request = request_of(KEY)
    assert "CERTIFICATE" in post(server, CERTIFICATES, {"node": "one", "request": request}, *NODE)
    rejected = post(server, CERTIFICATES, {"node": "two", "request": request}, *NODE, is_ok=False)
    assert 'cannot get a certificate of node "two"' in rejected


def test_a_user_gets_no_certificate_of_a_kubelet(server: Orchestrator) -> None:
    body = {"node": "two", "request": request_of(KEY), "addresses": []}
    user = f"--token={server.kubectl('create', 'token', 'default').strip()}"
    rejected = post(server, "/decube/v1/kubelet-certificates", body, user, is_ok=False)
    assert "needs the role cluster-admin" in rejected


@pytest.mark.parametrize(
    "path",
    [
        "/metrics",
        "/api/v1/nodes/one/proxy/pods",
        f"{PODS}/other:80/proxy/",
        f"{PODS}/missing/log",
        f"{PODS}?fieldSelector=metadata.name!%3Dx%5C,spec.nodeName%3Done",
    ],
)
def test_a_node_does_not_reach_other_pods(server: Orchestrator, path: str) -> None:
    """A node could use every subresource of a name that no pod has, such as one with a port."""
    assert "Forbidden" in server.kubectl(*NODE, "get", "--raw", path, is_ok=False)


def test_the_name_of_a_node_without_its_group_is_not_an_agent(server: Orchestrator) -> None:
    """Such a user received the exec and log requests for the node's pods."""
    path = "/decube/v1/agents/one/tasks"
    rejected = server.kubectl("--as=system:node:one", "get", "--raw", path, is_ok=False)
    assert "is not the agent" in rejected
