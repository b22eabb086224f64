"""A backup script without a token keeps working in guarded mode, and gains nothing else."""

from __future__ import annotations

from typing import TYPE_CHECKING

import grpc
import pyrage
import pytest
from tests.support.cli import InnerCli
from tests.support.node import NodeProcess

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import JOBS, SNAPSHOTS
from decube.kit.errors import Unauthenticated
from decube.pb.decube import decube_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

JOB = {"name": "a", "command": ["true"]}


def guard(server: NodeProcess) -> RestClient:
    """Publish a job, and return the owner's client."""
    owner = with_local_token(RestClient(server.rest_address, 30))
    owner.call("POST", JOBS, body=JOB)
    return owner


def cli_of(server: NodeProcess) -> InnerCli:
    home = str(server.directory / "config")
    return InnerCli({"DECUBE_ADDRESS": server.rest_address, "XDG_CONFIG_HOME": home})


def create_over_grpc(server: NodeProcess) -> str:
    service = next(
        service.full_name
        for service in pb.DESCRIPTOR.services_by_name.values()
        if "CreateSnapshot" in service.methods_by_name
    )
    with grpc.insecure_channel(server.grpc_address) as channel:
        response = channel.unary_unary(f"/{service}/CreateSnapshot")(b"", timeout=30)
    return pb.CreateSnapshotResponse.FromString(response).snapshot.id


def test_a_script_without_a_token(tmp_path: Path) -> None:
    """It got 401 as soon as the store had a job."""
    with NodeProcess(tmp_path, DECUBE_SNAPSHOT_ANONYMOUS_COUNT_MAX="2") as server:
        server.ensure_started()
        script, cli = RestClient(server.rest_address, 30), cli_of(server)
        assert "anonymous" not in script.call("POST", SNAPSHOTS)["snapshot"]
        owner = guard(server)
        own = cli("snapshots", "create", "nightly", "-o", "name").stdout.strip()

        created = script.call("POST", SNAPSHOTS, body={"name": "nightly"})["snapshot"]
        path = f"{SNAPSHOTS}/{created['id']}"
        assert created["anonymous"] is True
        assert script.call("POST", f"{path}/verify")["valid"] is True
        for method, suffix in (("GET", "/archive"), ("POST", "/restore"), ("DELETE", "")):
            with pytest.raises(Unauthenticated):
                script.call(method, path + suffix)
        assert script.call("GET", f"{SNAPSHOTS}/{create_over_grpc(server)}")["snapshot"][
            "anonymous"
        ]

        with pytest.raises(Unauthenticated, match="allows 2 anonymous ones"):
            script.call("POST", SNAPSHOTS)
        with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
            create_over_grpc(server)
        assert "AnonymousBackupRejected" in str(owner.call("GET", "/api/v1/problems"))
        assert cli("snapshots", "get", "nightly", "-o", "name").stdout.strip() == own
        offline = ("--from", f"{tmp_path}/data/nightly", "--data-dir", str(tmp_path / "new"))
        assert own in cli("snapshots", "restore", *offline, "--dry-run").stdout
        assert cli("snapshots", "create").returncode == 0


def test_a_script_outlasts_the_limit(tmp_path: Path) -> None:
    """It got 401 for ever after its 30th night."""
    settings = {
        "DECUBE_SNAPSHOT_ANONYMOUS_COUNT_MAX": "2",
        "DECUBE_SNAPSHOT_ANONYMOUS_RETENTION": "1ms",
    }
    with NodeProcess(tmp_path, **settings) as server:
        server.ensure_started()
        guard(server).call("POST", SNAPSHOTS, body={"name": "own"})
        script = RestClient(server.rest_address, 30)
        for night in "1234":
            script.call("POST", SNAPSHOTS, body={"name": night})
        names = [snapshot["name"] for snapshot in script.call("GET", SNAPSHOTS)["snapshots"]]
        assert names == ["4", "3", "own"]


def test_the_size_of_anonymous_snapshots_is_limited(tmp_path: Path) -> None:
    with NodeProcess(tmp_path, DECUBE_SNAPSHOT_ANONYMOUS_BYTES_MAX="1") as server:
        server.ensure_started()
        owner = guard(server)
        with pytest.raises(Unauthenticated, match="anonymous_bytes_max"):
            RestClient(server.rest_address, 30).call("POST", SNAPSHOTS)
        assert owner.call("POST", SNAPSHOTS)["success"]


def test_a_snapshot_without_its_key_is_not_valid(tmp_path: Path) -> None:
    """A script trusted `valid`. The error must not tell a stranger where the keys are."""
    identity = tmp_path / "other.key"
    identity.write_text(str(pyrage.x25519.Identity.generate()))
    settings = {
        "DECUBE_SNAPSHOT_ENCRYPTION_RECIPIENTS": str(pyrage.x25519.Identity.generate().to_public()),
        "DECUBE_SNAPSHOT_ENCRYPTION_IDENTITY_FILE": str(identity),
    }
    with NodeProcess(tmp_path, **settings) as server:
        server.ensure_started()
        guard(server).call("POST", SNAPSHOTS, body={"name": "a"})
        result = RestClient(server.rest_address, 30).call("POST", f"{SNAPSHOTS}/a/verify")
        assert (result["valid"], result["errors"]) == (False, [result["key_error"]])
        assert "other.key" not in str(result)
        verified = cli_of(server)("snapshots", "verify", "a")
        assert (verified.returncode, "other.key" in verified.stderr) == (11, True)
        assert "damaged" not in verified.stdout + cli_of(server)("snapshots", "list").stdout
