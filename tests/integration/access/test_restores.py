"""Tokens, roles and the state of access control after a restore."""

from __future__ import annotations

import asyncio
import itertools
import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.node import NodeProcess
from tests.support.store.backends import remote
from tests.support.users import with_token

from decube.access.state import KEPT_FILE as FILE
from decube.kit.errors import Exhausted
from decube.store.types import Delete, KeyRange, Put, Txn

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.remote import RemoteStore


def token_of(cli: Cli, user: str) -> str:
    tokens = json.loads(cli("access", "tokens", "list", "-o", "json").stdout)["tokens"]
    return next(token["id"] for token in tokens if token["user"] == user)


def test_a_restore_in_place_keeps_access_control(node: NodeProcess, decube: Cli) -> None:
    """A restore brought revoked tokens back, and turned access control off."""
    node.ensure_started()
    decube("pods", "create", "a")
    decube("snapshots", "create", "open")
    assert decube("access", "init", "--yes").returncode == 0
    old = decube("access", "tokens", "create", "bob", "--group", "system:masters").stdout.strip()
    assert decube("snapshots", "create", "protected").returncode == 0
    decube("access", "tokens", "revoke", token_of(decube, "bob"))
    decube("access", "grant", "view", "--user", "eve")
    bob = with_token(node, old)

    for snapshot in ("open", "protected"):
        decube("pods", "create", f"after-{snapshot}")
        restored = decube("snapshots", "restore", snapshot, "--yes")
        assert restored.returncode == 0, restored.stderr
        assert decube("pods", "list", "-o", "name").stdout == "pod/a\n"
        assert bob("pods", "list").returncode == 10
        assert decube("access", "can-i", "list", "pods", "--as", "eve").returncode == 0
        assert not (node.directory / "data" / FILE).exists()


async def fill(store: RemoteStore) -> None:
    for number in itertools.count():
        value = b"v" * (200_000 if number < 18 else 1000)
        await store.txn(Txn(success=(Put(b"x%d" % number, value),)))


async def test_a_restore_that_fills_the_quota_keeps_access_control(tmp_path: Path) -> None:
    """The tokens could not be written back, so everybody was locked out."""
    quota = {"DECUBE_ETCD_QUOTA_BACKEND_BYTES": "4MB", "DECUBE_SNAPSHOT_ENABLED": "false"}
    with NodeProcess(tmp_path, **quota) as node:
        node.ensure_started()
        decube = Cli(
            {
                "DECUBE_ADDRESS": node.rest_address,
                "DECUBE_ENDPOINTS": node.etcd_address,
                "XDG_CONFIG_HOME": str(tmp_path / "config"),
            },
            reason="the test begins before access control is on",
        )
        async with remote(node.etcd_address) as store:
            with pytest.raises(Exhausted):
                await fill(store)
            assert decube("snapshots", "create", "full").returncode == 0
            deleted = await store.txn(Txn(success=(Delete(KeyRange.prefix(b"x")),)))
            await store.compact(deleted.revision)
            while (await store.status()).db_size_bytes > 1_000_000:  # noqa: ASYNC110 - no event
                await asyncio.sleep(0.01)
        assert decube("kv", "alarm", "disarm").returncode == 0
        assert decube("access", "init", "--yes").returncode == 0
        restored = decube("snapshots", "restore", "full", "--yes")
        assert restored.returncode == 0, restored.stderr
        assert decube("pods", "create", "a").returncode == 9, "the restored data fills the quota"
        assert decube("access", "tokens", "list").returncode == 0
        assert decube("kv", "get", "/decube/access/control").returncode == 11


def test_a_restore_on_a_new_machine_lists_its_tokens(
    node: NodeProcess, decube: Cli, tmp_path: Path
) -> None:
    node.ensure_started()
    assert decube("access", "init", "--yes").returncode == 0
    assert decube("snapshots", "create").returncode == 0
    source = ("snapshots", "restore", "--from", str(node.directory / "data" / "snapshots"))
    node.kill()

    listed = decube(*source, "--data-dir", str(tmp_path / "with"))
    assert "of admin" in listed.stdout, listed.stderr
    assert "--end-tokens" in listed.stderr
    ended = decube(*source, "--data-dir", str(tmp_path / "without"), "--end-tokens", "-o", "json")
    assert json.loads(ended.stdout)["revoked_tokens"] == 1

    for name, code in (("with", 0), ("without", 10)):
        node.environment = {**node.environment, "DECUBE_NODE_DATA_DIR": str(tmp_path / name)}
        node.start()
        node.wait_until_ready()
        assert decube("pods", "list").returncode == code, name
        node.kill()


@pytest.mark.requires("root", "setpriv")
def test_a_restore_needs_permission_to_read_later_revocations(
    node: NodeProcess, decube: Cli, tmp_path: Path
) -> None:
    """A newer snapshot of another user was skipped, and its revoked tokens were valid again."""
    node.ensure_started()
    assert decube("access", "tokens", "create", "ada").returncode == 0
    assert decube("snapshots", "create").returncode == 0
    assert decube("access", "tokens", "revoke", token_of(decube, "ada")).returncode == 0
    assert decube("snapshots", "create").returncode == 0
    older, newer = sorted((node.directory / "data").rglob("manifest.json"))

    def restore(manifest: Path, *options: str) -> subprocess.CompletedProcess[str]:
        dropped = "-dac_override,-dac_read_search"
        command = ["setpriv", f"--bounding-set={dropped}", f"--inh-caps={dropped}", Cli.program()]
        command += ["snapshots", "restore", f"--from={manifest.parent}", "--dry-run", *options]
        command += [f"--data-dir={tmp_path / 'new'}"]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)

    newer.chmod(0)
    done = restore(older)
    assert done.returncode == 11, done.stdout + done.stderr
    assert f"cannot read {newer}" in done.stderr
    assert restore(older, "--ignore-later").returncode == 0
    newer.chmod(0o600)
    older.chmod(0)
    assert restore(newer).returncode == 0


def test_a_snapshot_with_access_control_fills_another_server(
    node: NodeProcess, decube: Cli, tmp_path: Path
) -> None:
    """Its own protection would reject the keys that follow it."""
    node.ensure_started()
    decube("pods", "create", "a")
    assert decube("access", "init", "--yes").returncode == 0
    token = decube("access", "tokens", "create", "bob", "--group", "system:masters").stdout.strip()
    assert decube("snapshots", "create").returncode == 0
    source = ("snapshots", "restore", "--from", str(node.directory / "data" / "snapshots"))
    (tmp_path / "other").mkdir()
    with NodeProcess(tmp_path / "other") as other:
        other.ensure_started()
        filled = decube(*source, "--to-endpoint", other.etcd_address)
        assert filled.returncode == 0, filled.stderr
        assert decube("kv", "get", "/decube/x", "--endpoints", other.etcd_address).returncode != 0
        bob = with_token(other, token)
        assert bob("pods", "list", "-o", "name").stdout == "pod/a\n"


def test_a_restore_to_a_point_in_time_keeps_later_revocations(
    node: NodeProcess, decube: Cli, tmp_path: Path
) -> None:
    """The log showed that a token was revoked after that point, but it was valid again."""
    node.ensure_started()
    for user in ("ada", "bob"):
        assert decube("access", "tokens", "create", user).returncode == 0
    created = json.loads(decube("snapshots", "create", "-o", "json").stdout)
    assert decube("access", "tokens", "revoke", "--user", "bob").returncode == 0
    assert decube("access", "tokens", "create", "intruder").returncode == 0
    node.kill()

    old = str(node.directory / "data")
    point = ("--log-dir", old, "--to-revision", created["etcd_revision"])
    target = ("--data-dir", str(tmp_path / "new"), "-o", "json")
    restored = decube("snapshots", "restore", "--from", old, *point, *target)
    assert [token["user"] for token in json.loads(restored.stdout)["tokens"]] == ["ada"]
    assert "of bob: stays revoked" in restored.stderr
