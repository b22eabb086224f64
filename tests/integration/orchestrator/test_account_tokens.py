"""Tokens of service accounts, with kubectl and plain HTTPS."""

from __future__ import annotations

import base64
import http.client
import json
import ssl
from typing import TYPE_CHECKING, Any

import pytest
from joserfc import jwt
from joserfc.jwk import KeySet
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "bound"},
    "spec": {"serviceAccountName": "robot", "containers": [{"name": "a", "image": "a"}]},
}
SECRET = {
    "apiVersion": "v1",
    "kind": "Secret",
    "metadata": {
        "name": "lasting",
        "annotations": {"kubernetes.io/service-account.name": "robot"},
    },
    "type": "kubernetes.io/service-account-token",
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        accounts = ("get", "serviceaccounts", "-o", "name")
        wait_until(lambda: "default" in opened.kubectl(*accounts), "the first objects exist")
        opened.kubectl("create", "serviceaccount", "robot")
        opened.kubectl(
            "create", "clusterrolebinding", "robot", "--clusterrole=view",
            "--serviceaccount=default:robot",
        )  # fmt: skip
        yield opened


def call(server: Orchestrator, token: str, path: str) -> tuple[int, dict[str, Any]]:
    """Send a request with a token, as a program in a pod does."""
    ca = server.kubeconfig.with_name("ca.crt")
    host, port = server.kubernetes_address.split(":")
    context = ssl.create_default_context(cafile=str(ca))
    connection = http.client.HTTPSConnection(host, int(port), context=context, timeout=20)
    try:
        connection.request("GET", path, headers={"Authorization": f"Bearer {token}"})
        response = connection.getresponse()
        return response.status, json.loads(response.read())
    finally:
        connection.close()


def key_set(server: Orchestrator, token: str) -> KeySet:
    """Return the keys that verify tokens."""
    return KeySet.import_key_set(call(server, token, "/openid/v1/jwks")[1])


def review(server: Orchestrator, token: str, *audiences: str) -> dict[str, Any]:
    spec = {"token": token, "audiences": audiences}
    item = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec}
    options = ("--validate=false", "-o", "json")
    response = server.kubectl("create", "-f-", *options, given=json.dumps(item))
    status: dict[str, Any] = json.loads(response)["status"]
    return status


def test_a_token_identifies_its_account(server: Orchestrator) -> None:
    token = server.kubectl("create", "token", "robot").strip()
    assert call(server, token, "/api")[0] == 200
    status = review(server, token)
    assert status["user"]["username"] == "system:serviceaccount:default:robot"
    assert status["user"]["groups"] == [
        "system:serviceaccounts",
        "system:serviceaccounts:default",
        "system:authenticated",
    ]
    code, rejection = call(server, token[:-4] + "AAAA", "/api")
    assert (code, rejection["reason"]) == (401, "Unauthorized")


def test_a_token_for_others_is_rejected(server: Orchestrator) -> None:
    token = server.kubectl("create", "token", "robot", "--audience=vault").strip()
    assert call(server, token, "/api")[0] == 401
    assert review(server, token, "vault", "other")["audiences"] == ["vault"]
    assert not review(server, token, "other").get("authenticated")


def test_a_token_of_a_pod_ends_with_it(server: Orchestrator) -> None:
    server.kubectl("create", "-f-", given=json.dumps(POD))
    bound = ("--bound-object-kind=Pod", "--bound-object-name=bound")
    token = server.kubectl("create", "token", "robot", *bound).strip()
    extra = review(server, token)["user"]["extra"]
    assert extra["authentication.kubernetes.io/pod-name"] == ["bound"]
    server.kubectl("delete", "pod", "bound", "--now")
    wait_until(lambda: call(server, token, "/api")[0] == 401, "the token is refused")


def test_a_secret_gets_a_token_that_ends_with_it(server: Orchestrator) -> None:
    server.kubectl("create", "-f-", given=json.dumps(SECRET))

    def data() -> dict[str, str]:
        found = json.loads(server.kubectl("get", "secret", "lasting", "-o", "json"))
        return found.get("data", {})

    wait_until(lambda: "token" in data(), "the Secret has a token")
    cluster_ca = server.kubeconfig.with_name("ca.crt").read_text()
    assert base64.b64decode(data()["ca.crt"]).decode() == cluster_ca
    token = base64.b64decode(data()["token"]).decode()
    claims = jwt.decode(token, key_set(server, token), algorithms=["ES256"]).claims
    assert claims["kubernetes.io/serviceaccount/service-account.name"] == "robot"
    label = ("label", "secret", "lasting")
    server.kubectl(*label, "kubernetes.io/legacy-token-invalid-since=2026-01-01")
    wait_until(lambda: call(server, token, "/api")[0] == 401, "the label invalidates the token")
    server.kubectl(*label, "kubernetes.io/legacy-token-invalid-since-")
    wait_until(lambda: call(server, token, "/api")[0] == 200, "the token is valid again")
    server.kubectl("delete", "secret", "lasting")
    wait_until(lambda: call(server, token, "/api")[0] == 401, "the token is refused")


def test_others_can_check_a_token(server: Orchestrator) -> None:
    token = server.kubectl("create", "token", "robot", "--duration=10m").strip()
    _, about = call(server, token, "/.well-known/openid-configuration")
    assert about["jwks_uri"] == f"https://{server.kubernetes_address}/openid/v1/jwks"
    claims = jwt.decode(token, key_set(server, token), algorithms=["ES256"]).claims
    assert claims["iss"] == about["issuer"]
    assert claims["exp"] - claims["iat"] == 600
    assert "d" not in call(server, token, "/openid/v1/jwks")[1]["keys"][0]


def test_a_token_needs_an_account_and_a_sensible_duration(server: Orchestrator) -> None:
    rejection = server.kubectl("create", "token", "nobody", is_ok=False)
    assert 'serviceaccounts "nobody" not found' in rejection
    rejection = server.kubectl("create", "token", "robot", "--duration=1m", is_ok=False)
    assert "may not specify a duration less than 10 minutes" in rejection
