"""Tokens and certificates of etcd's users, and their settings."""

from __future__ import annotations

import base64
import json
import subprocess
from typing import TYPE_CHECKING

import grpc
import pytest
from tests.support.access.certificates import TestCa
from tests.support.access.tls_node import TlsNode
from tests.support.etcd.users import DENIED, INVALID_TOKEN, check_users, enable_users, etcdctl
from tests.support.node import NodeProcess
from tests.support.pb.etcd.rpc_pb2_grpc import AuthStub, KVStub
from tests.support.peers import etcdctl_of
from tests.support.waiting import wait_until

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

ALICE = pb.AuthenticateRequest(name="alice", password="secret")  # noqa: S106


def read(channel: grpc.Channel, token: str) -> str:
    """Read a key with a token; return the text of the error, if any."""
    try:
        KVStub(channel).Range(pb.RangeRequest(key=b"a/1"), metadata=(("token", token),))
    except grpc.RpcError as error:
        return str(error.details())  # type: ignore[attr-defined]
    return ""


def test_an_unused_token_ends_after_the_set_time(tmp_path: Path) -> None:
    settings = {"DECUBE_ETCD_AUTH_TOKEN_TTL": "1ms"}
    with NodeProcess(tmp_path, **settings) as node:
        node.ensure_started()
        enable_users(node.etcd_address)
        with grpc.insecure_channel(node.etcd_address) as channel:
            root = pb.AuthenticateRequest(name="root", password="root")  # noqa: S106
            token = AuthStub(channel).Authenticate(root).token
            wait_until(lambda: INVALID_TOKEN in read(channel, token), "the token ends")


def test_a_new_password_ends_the_tokens_of_a_user(tmp_path: Path) -> None:
    with NodeProcess(tmp_path, DECUBE_ETCD_BCRYPT_COST="4") as node:
        node.ensure_started()
        enable_users(node.etcd_address)
        with grpc.insecure_channel(node.etcd_address) as channel:
            token = AuthStub(channel).Authenticate(ALICE).token
            assert read(channel, token) == ""
            assert INVALID_TOKEN in read(channel, token + "x")
            change = pb.AuthUserChangePasswordRequest(name="alice", password="new")  # noqa: S106
            root = pb.AuthenticateRequest(name="root", password="root")  # noqa: S106
            metadata = (("token", AuthStub(channel).Authenticate(root).token),)
            AuthStub(channel).UserChangePassword(change, metadata=metadata)
            assert INVALID_TOKEN in read(channel, token)


@pytest.mark.parametrize(
    ("method", "generate"),
    [("RS256", "genpkey -algorithm RSA"), ("ES512", "ecparam -genkey -noout -name secp521r1")],
)
def test_json_web_tokens_have_the_claims_of_etcd(
    tmp_path: Path, method: str, generate: str
) -> None:
    key_file = tmp_path / "token.key"
    subprocess.run(
        ["openssl", *generate.split(), "-out", key_file], check=True, capture_output=True
    )
    token = f"jwt,sign-method={method},priv-key={key_file},ttl=10m"
    with NodeProcess(tmp_path, DECUBE_ETCD_AUTH_TOKEN=token) as node:
        node.ensure_started()
        enable_users(node.etcd_address)
        check_users(node.etcd_address)
        with grpc.insecure_channel(node.etcd_address) as channel:
            issued = AuthStub(channel).Authenticate(ALICE).token
            _, claims, _ = issued.split(".")
            decoded = json.loads(base64.urlsafe_b64decode(claims + "=" * (-len(claims) % 4)))
            assert sorted(decoded) == ["exp", "revision", "username"]
            assert decoded["username"] == "alice"
            assert read(channel, issued) == ""
            etcdctl(node.etcd_address, "role", "add", "other", user="root:root")
            assert "revision of auth store is old" in read(channel, issued)


def test_the_common_name_of_a_certificate_is_a_user(tmp_path: Path) -> None:
    ca = TestCa(tmp_path)
    clients = {name: ca.issue(name) for name in ("root", "alice")}
    settings = {
        "DECUBE_SECURITY_LISTENERS_ETCD_CA_FILE": str(ca.ca_file),
        "DECUBE_SECURITY_LISTENERS_ETCD_CLIENT_AUTH": "request",
    }
    with TlsNode(tmp_path, ca, ca.issue("server"), **settings) as node:
        node.ensure_started()

        def run(name: str, command: str) -> str:
            pair = clients[name]
            trust = [f"--cacert={ca.ca_file}", f"--endpoints=https://{node.etcd_address}"]
            trust += [f"--cert={pair.cert_file}", f"--key={pair.key_file}"]
            done = subprocess.run(
                [etcdctl_of("3.7.1"), *trust, *command.split()],
                capture_output=True,
                text=True,
                check=False,
                timeout=60,
            )
            return done.stdout + done.stderr

        for command in (
            "user add root --no-password",
            "user grant-role root root",
            "role add app",
            "role grant-permission app readwrite a",
            "user add alice --no-password",
            "user grant-role alice app",
            "auth enable",
        ):
            run("root", command)
        assert run("alice", "put a 1") == "OK\n"
        assert DENIED in run("alice", "put b 1")
        assert run("root", "put b 1") == "OK\n"
