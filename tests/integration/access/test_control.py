"""Access control of a running server, over REST and gRPC."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import TYPE_CHECKING, Any

import grpc
import pytest
import yaml
from tests.support.access.oidc_issuer import oidc_issuer
from tests.support.node import NodeProcess
from tests.support.pb.decube.decube_pb2_grpc import DeCubeServiceStub
from tests.support.waiting import wait_until

from decube.access.authentication.bearer_tokens.service import BearerTokens
from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.access.state import write_state
from decube.access.users import ADMINISTRATORS
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.model.access_state import AccessState
from decube.objects.codec import UnreadableRows
from decube.pb.decube import decube_pb2 as pb
from decube.store.remote import RemoteOptions, RemoteStore

if TYPE_CHECKING:
    from pathlib import Path

PODS = "/api/v1/pods"
ACCESS = "/api/v1/access"


ISSUERS = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "AuthenticationConfiguration",
    "jwt": [],
}


def call(
    node: NodeProcess, path: str, token: str = "", body: object = None, *, method: str | None = None
) -> tuple[int, Any]:
    """Call REST; return the status and the JSON."""
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(
        f"http://{node.rest_address}{path}", data=data, headers=headers, method=method
    )
    try:
        with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 - http
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


async def protect(node: NodeProcess) -> tuple[str, str]:
    """Turn access control on; return the tokens of an administrator and of another user."""
    store = await RemoteStore.connect(RemoteOptions(endpoints=(node.etcd_address,)))
    tokens = BearerTokens(store, UnreadableRows(), clock=SystemClock(), ids=RandomIds())
    administrator = await tokens.create(TokenSpec(user="ada", groups=(ADMINISTRATORS,)))
    other = await tokens.create(TokenSpec(user="bob"))
    await write_state(store, AccessState(is_on=True, by="ada"))
    await store.close()
    wait_until(lambda: call(node, PODS)[0] == 401, "access control is on")
    wait_until(lambda: call(node, PODS, administrator.text)[0] == 200, "tokens are known")
    return administrator.text, other.text


async def test_each_api_knows_its_users(node: NodeProcess) -> None:
    node.ensure_started()
    administrator, other = await protect(node)
    assert call(node, PODS, administrator, {"name": "a"})[0] == 201
    assert call(node, PODS, "decube_wrong")[0] == 401
    # The first responses can be from before this server knows the built-in roles.
    wait_until(
        lambda: call(node, f"{PODS}/a", other)[1]["error"]["details"].get("role") == "view",
        "the refusal names a role",
    )
    assert call(node, f"{PODS}/a", other)[0] == 403
    assert call(node, "/health")[0] == 200

    with grpc.insecure_channel(node.grpc_address) as channel:
        pods = DeCubeServiceStub(channel)
        for token, code in (
            ("", grpc.StatusCode.UNAUTHENTICATED),
            (other, grpc.StatusCode.PERMISSION_DENIED),
        ):
            metadata = (("authorization", f"Bearer {token}"),) if token else ()
            with pytest.raises(grpc.RpcError) as error:
                pods.GetPod(pb.GetPodRequest(name="a"), metadata=metadata)
            assert error.value.code() is code
        metadata = (("authorization", f"Bearer {administrator}"),)
        assert pods.GetPod(pb.GetPodRequest(name="a"), metadata=metadata).found

    assert node.stop() == 0
    log = (node.directory / "data" / "audit.log").read_text().splitlines()
    entries = [json.loads(line) for line in log]
    assert {entry["user"] for entry in entries} == {"ada", "bob", "system:anonymous"}
    assert administrator not in "".join(log)


async def test_users_of_a_configured_issuer_are_accepted(tmp_path: Path) -> None:
    with oidc_issuer(tmp_path) as issuer:
        file = tmp_path / "authentication.yaml"
        file.write_text(
            yaml.safe_dump(
                ISSUERS
                | {
                    "jwt": [
                        {
                            "issuer": {
                                "url": issuer.url,
                                "audiences": ["decube"],
                                "certificateAuthority": issuer.ca_pem,
                            },
                            "claimMappings": {"username": {"claim": "sub", "prefix": ""}},
                        }
                    ],
                }
            )
        )
        with NodeProcess(tmp_path, DECUBE_ACCESS_AUTHENTICATION_FILE=str(file)) as node:
            node.ensure_started()
            await protect(node)
            token = issuer.token(SystemClock().now(), sub="grace")
            wait_until(lambda: call(node, PODS, token)[0] == 403, "the issuer's keys are known")
            assert "grace may not" in call(node, PODS, token)[1]["error"]["message"]


async def test_a_server_that_cannot_start_access_control_rejects_everybody(tmp_path: Path) -> None:
    """It stayed open, and could create administrators at its primary."""
    file = tmp_path / "issuers.yaml"
    file.write_text(yaml.safe_dump(ISSUERS))
    with NodeProcess(tmp_path, DECUBE_ACCESS_AUTHENTICATION_FILE=str(file)) as node:
        node.ensure_started()
        file.write_text("kind: nonsense")
        store = await RemoteStore.connect(RemoteOptions(endpoints=(node.etcd_address,)))
        await write_state(store, AccessState(is_on=True, by="ada"))
        await store.close()
        wait_until(lambda: call(node, PODS)[0] == 503, "requests are refused")
        assert call(node, PODS, body={"name": "a"})[0] == 503
        file.write_text(yaml.safe_dump(ISSUERS))
        wait_until(lambda: call(node, PODS)[0] == 401, "access control starts later")


def test_wrong_settings_do_not_turn_access_control_on(tmp_path: Path) -> None:
    """With a wrong audit policy, the request failed and access control was on without a log."""
    policy = tmp_path / "policy.yaml"
    policy.write_text("rules:\n- level: Metdata\n")
    with NodeProcess(tmp_path, DECUBE_ACCESS_AUDIT_POLICY_FILE=str(policy)) as node:
        node.ensure_started()
        token = call(node, f"{ACCESS}/init", body={"user": "ada"})[1]["token"]
        status, rejected = call(node, ACCESS, token, {"is_on": True}, method="PUT")
        assert (status, str(policy) in rejected["error"]["message"]) == (400, True)
        assert call(node, PODS)[0] == 200


def test_the_audit_log_names_rejections_by_the_handler(node: NodeProcess) -> None:
    """Rejected escalations counted as allowed."""
    node.ensure_started()
    ada = call(node, f"{ACCESS}/init", body={"user": "ada"})[1]["token"]
    assert call(node, ACCESS, ada, {"is_on": True}, method="PUT")[0] == 200
    rule = {"verbs": ["create"], "apiGroups": ["decube"], "resources": ["tokens"]}
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "rules": [rule]}
    assert call(node, f"{ACCESS}/clusterroles/maker", ada, role, method="PUT")[0] < 300
    assert call(node, f"{ACCESS}/grants?role=maker&user=eve", ada, method="PUT")[0] < 300
    eve = call(node, f"{ACCESS}/tokens", ada, {"name": "eve"})[1]["token"]
    expected = {"name": "mallory", "groups": [ADMINISTRATORS]}
    status, rejected = call(node, f"{ACCESS}/tokens", eve, expected)
    assert (status, "impersonate" in rejected["error"]["message"]) == (403, True)
    assert node.stop() == 0
    lines = (node.directory / "data" / "audit.log").read_text().splitlines()
    entry = next(logged for logged in map(json.loads, lines) if logged["user"] == "eve")
    assert (entry["result"], entry["reason"]) == ("refused", rejected["error"]["message"])
