"""`decube backups location`: one command chooses the location of all servers."""

from __future__ import annotations

import json
import shutil
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.clouds.s3 import BUCKET, s3_server
from tests.support.no_metadata import NO_METADATA
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until
from tools.servers import EtcdProcess

from decube.client.rest import RestClient
from decube.client.routes import BACKUP_LOCATION, CLUSTER_SECRET
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

URL = f"s3://{BUCKET}/prod"
SECRET = "b7Qx1mZk9TtW4cVn2LpR8sHd6JfY3gEa"  # noqa: S105 - of a test


class Administrator:
    """Runs commands on the laptop of a `cluster-admin`, with some variables."""

    def __init__(self, server: Orchestrator, variables: Mapping[str, str] = NO_METADATA) -> None:
        self.cli = logged_in(server, "cluster-admin").with_variables(**variables)

    def run(self, *arguments: object) -> Any:  # noqa: ANN401 - decoded JSON
        done = self.cli(*map(str, arguments), "-o", "json")
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def location(self, *arguments: object) -> Any:  # noqa: ANN401 - decoded JSON
        return self.run("backups", "location", *arguments)

    def error(self, *arguments: object) -> str:
        done = self.cli("backups", "location", *map(str, arguments))
        assert done.returncode != 0, done.stdout
        return " ".join(done.stderr.split())


def start(stack: ExitStack, directory: Path, **settings: str) -> Orchestrator:
    directory.mkdir(exist_ok=True)
    server = stack.enter_context(Orchestrator(directory, **NO_METADATA, **settings))
    server.ensure_started()
    return server


def test_a_bucket_and_the_saved_secret_are_enough(tmp_path: Path) -> None:
    """A bucket needed root, an editor and a restart, and earlier backups turned `Missing`."""
    secret = tmp_path / "cluster-secret.key"
    with restic_on_path(tmp_path), s3_server() as s3, ExitStack() as stack:
        audit = tmp_path / "audit.log"
        server = start(stack, tmp_path / "old", DECUBE_ACCESS_AUDIT_OUTPUT=str(audit))
        admin, backups = Administrator(server, s3.environment), Backups(server)
        admin.run("snapshots", "create", "before")
        local = backups.run("create")["id"]

        assert "--save-secret" in admin.error("set", URL)
        assert "no credentials" in Administrator(server).error("set", URL, "--dry-run")
        assert "nothing was changed" in admin.error("set", "s3://other", "--save-secret", secret)
        assert admin.location("show")["origin"] == "default"
        result = admin.location("set", URL, "--save-secret", secret)
        assert (result["encryption"], result["is_secret_saved"]) == ("cluster-secret", True)
        assert s3.object_keys()[-1] == f"prod/snapshots/{result['newest_snapshot']}/manifest.json"

        remote = backups.run("create")
        assert (remote["location"], remote["server"]) == (URL, "")
        assert backups.phases() == {local: "Succeeded", remote["id"]: "Succeeded"}
        backups.run("verify", local)
        wait_until(
            lambda: admin.location("show")["newest_snapshot"] != result["newest_snapshot"],
            "a snapshot after the backup",
            60,
        )
        admin.run("snapshots", "restore", "before", "--yes")
        assert admin.location("show")["url"] == URL
        admin.run("snapshots", "create")
        server.kill()
        key = s3.environment["AWS_SECRET_ACCESS_KEY"].encode()
        assert not [f for f in tmp_path.rglob("*") if f.is_file() and key in f.read_bytes()]
        assert b'"clustersecret"' in audit.read_bytes()

        (tmp_path / "new").mkdir()
        restore = ("snapshots", "restore", "--from", URL, "--secret-file", secret)
        admin.run(*restore, "--data-dir", tmp_path / "new" / "data")
        restored = start(stack, tmp_path / "new")
        shown = Administrator(restored).location("show")
        assert (shown["url"], shown["is_secret_saved"]) == (URL, True)
        assert shown["foreign_snapshots"] > 0
        Backups(restored).run("verify", remote["id"])


@pytest.mark.slow  # two starts of a server
def test_a_restored_copy_with_its_own_setting_leaves_the_location(tmp_path: Path) -> None:
    production, rehearsal, secret = (tmp_path / name for name in ("prod", "rehearsal", "secret"))
    for directory in (production, tmp_path / "copy"):
        directory.mkdir()
    with ExitStack() as stack:
        admin = Administrator(start(stack, tmp_path / "original"))
        admin.location("set", production, "--save-secret", secret)
        restore = ("snapshots", "restore", "--from", production, "--secret-file", secret)
        admin.run(*restore, "--data-dir", tmp_path / "copy" / "data")
        copy = start(stack, tmp_path / "copy", DECUBE_SNAPSHOT_LOCATION=str(rehearsal))
        shown = Administrator(copy).location("show")
        assert (shown["url"], shown["earlier"][0]["name"]) == (str(rehearsal), str(production))


@pytest.mark.slow  # It waits for two rounds of the problem list.
def test_a_secret_is_a_problem_until_it_is_saved_also_after_a_rotation(tmp_path: Path) -> None:
    with ExitStack() as stack:
        server = start(stack, tmp_path, DECUBE_ORCHESTRATOR_DEFAULT_BACKUPS="always")
        admin, file = Administrator(server), tmp_path / "saved"

        def is_unsaved() -> bool:
            return "has not been saved" in admin.cli("status").stdout

        wait_until(is_unsaved, "the problem", 60)
        admin.run("cluster-secret", "save", file)
        assert admin.location("show")["is_secret_saved"]
        admin.run("keyring", "rotate", "cluster-secret")
        assert not admin.location("show")["is_secret_saved"]
        saved = admin.run("cluster-secret", "save", file)
        assert len(saved["ids"]) == 2
        wait_until(lambda: not is_unsaved(), "the end of the problem", 60)


@pytest.mark.slow  # three starts of a server, and several intervals
def test_a_clone_expires_nothing_of_its_original(tmp_path: Path) -> None:
    (location := tmp_path / "location").mkdir()
    settings = {
        "DECUBE_SNAPSHOT_LOCATION": str(location),
        "DECUBE_SNAPSHOT_INTERVAL": "1s",
        "DECUBE_SNAPSHOT_RETENTION_COUNT": "1",
    }

    def snapshots() -> set[str]:
        return {file.parent.name for file in location.glob("snapshots/*/manifest.json")}

    def write_until_replaced(server: Orchestrator) -> None:
        before, seen = snapshots(), set[str]()

        def is_replaced() -> bool:
            Administrator(server).cli("pods", "create", f"pod-{len(seen)}")
            seen.update(snapshots() - before)
            return bool(seen - snapshots())

        wait_until(is_replaced, "a snapshot that expires", 60)

    with ExitStack() as stack:
        write_until_replaced(start(stack, tmp_path / "original", **settings))
    original = snapshots()
    sockets = shutil.ignore_patterns("*.sock")
    shutil.copytree(tmp_path / "original" / "data", tmp_path / "clone" / "data", ignore=sockets)
    with ExitStack() as stack:
        clone = start(stack, tmp_path / "clone", **settings)
        write_until_replaced(clone)
        assert original <= snapshots()
        assert Administrator(clone).location("adopt", "--yes")["foreign_snapshots"] == 0
        clone.kubectl("create", "configmap", "later")
        wait_until(lambda: not original & snapshots(), "the end of the original's snapshots", 60)


@pytest.mark.slow  # two servers, and two rotations
def test_all_servers_test_and_follow_the_location(tmp_path: Path) -> None:
    first_url, second_url = tmp_path / "first", tmp_path / "second"
    with restic_on_path(tmp_path), EtcdProcess(tmp_path) as etcd, ExitStack() as stack:
        etcd.ensure_started()
        settings = {
            "DECUBE_STORE_BACKEND": "etcd",
            "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
            "DECUBE_STORE_LEADER_TTL": "5s",
            "DECUBE_CLUSTER_SECRET": SECRET,
        }
        a = start(stack, tmp_path / "a", **settings, DECUBE_NODE_ID="a")
        admin = Administrator(a)
        assert "sudo install -d" in admin.error("set", first_url)
        first_url.mkdir()
        admin.location("set", first_url)
        old = Backups(a).run("create")["id"]
        admin.run("keyring", "rotate", "secrets")

        b = start(stack, tmp_path / "b", **settings, DECUBE_NODE_ID="b")
        assert Administrator(b).location("show")["url"] == str(first_url)
        second_url.mkdir()
        wait_until(
            lambda: admin.location("set", second_url, "--dry-run")["tested_by"] == ["a", "b"],
            "the second server",
        )
        assert not list(second_url.rglob("probe-*"))
        Administrator(b).location("set", second_url)
        a.kill()
        backups = Backups(b)
        new = backups.run("create")
        assert new["location"] == str(second_url)
        assert backups.phases() == {old: "Succeeded", new["id"]: "Succeeded"}
        backups.run("verify", old)
        backups.text("delete", old, "--yes")
        assert not list(first_url.glob("backups/default/objects/snapshots/*"))
        assert str(first_url) not in str(Administrator(b).location("remove", first_url, "--yes"))


@pytest.mark.slow  # a server of its own
def test_an_open_server_gives_strangers_neither_its_secret_nor_its_snapshots(
    tmp_path: Path,
) -> None:
    with ExitStack() as stack:
        server = start(stack, tmp_path, DECUBE_ACCESS_INSECURE_OPEN_ROUTES="true")
        stranger = RestClient(server.rest_address, 30)
        with pytest.raises(Unauthenticated):
            stranger.call("POST", f"{CLUSTER_SECRET}/export")
        with pytest.raises(Unauthenticated):
            stranger.call("PUT", BACKUP_LOCATION, body={"url": str(tmp_path)})


@pytest.mark.slow  # a server of its own
def test_the_audit_log_says_what_a_restore_writes(tmp_path: Path) -> None:
    """It named neither the backup nor the target, nor `--overwrite`."""
    audit = tmp_path / "audit.log"
    with restic_on_path(tmp_path), ExitStack() as stack:
        backups = Backups(start(stack, tmp_path / "a", DECUBE_ACCESS_AUDIT_OUTPUT=str(audit)))
        backup = backups.run("create")["id"]
        backups.run("restore", backup, "--overwrite", "--yes")
        reason = f'"reason":"backup {backup} to default with overwrite"'
        wait_until(lambda: reason in audit.read_text(), "the entry is written")
