"""etcd's users and roles survive the loss of a process, of a server and of a data directory."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from tests.support.cli import Cli
from tests.support.etcd.users import DENIED, check_users, enable_users, etcdctl
from tests.support.node import NodeProcess
from tests.support.replication.replicas import Replicas, wait_until
from tests.support.users import logged_in, turn_on_access_control

if TYPE_CHECKING:
    from pathlib import Path


def test_users_survive_a_kill_and_are_in_snapshots(tmp_path: Path) -> None:
    (first := tmp_path / "first").mkdir()
    (second := tmp_path / "second").mkdir()
    location = str(tmp_path / "snapshots")
    with NodeProcess(first, DECUBE_SNAPSHOT_LOCATION=location) as node:
        node.ensure_started()
        enable_users(node.etcd_address)
        check_users(node.etcd_address)
        node.kill()
        node.ensure_started()
        check_users(node.etcd_address)
        cli = Cli(
            {"DECUBE_ADDRESS": f"http://{node.rest_address}"},
            reason="it only prepares the snapshot for `restore --from`",
        )
        created = cli("snapshots", "create")
        assert created.returncode == 0, created.stderr
    with NodeProcess(second) as node:
        target = node.environment["DECUBE_NODE_DATA_DIR"]
        owner = Cli(reason="`restore --from` works on the server's files")
        restored = owner("snapshots", "restore", "--from", location, "--data-dir", target)
        assert restored.returncode == 0, restored.stderr
        node.ensure_started()
        check_users(node.etcd_address)


async def test_a_standby_knows_the_users_and_keeps_them_when_it_is_promoted(
    tmp_path: Path,
) -> None:
    async with Replicas(tmp_path) as two:
        a, b = two["a"], two["b"]
        await asyncio.to_thread(enable_users, a.etcd_address)
        await asyncio.to_thread(check_users, b.etcd_address)
        # The primary has answered so far. These writes reach the standby after the users.
        await wait_until(lambda: b.state()["revision"] == a.state()["revision"], b.last_output)
        # The standby's own server needs no user, neither here nor at the primary.
        created = Cli(
            {"DECUBE_ADDRESS": f"http://{b.rest_address}"},
            reason="it is about the standby's own calls",
        )
        done = await asyncio.to_thread(created, "leases", "list")
        assert done.returncode == 0, done.stderr
        a.kill()
        await asyncio.to_thread(b.promote)
        await asyncio.to_thread(check_users, b.etcd_address)
        listed = await asyncio.to_thread(etcdctl, b.etcd_address, "user", "list", user="root:root")
        assert listed == "alice\nroot\n"


def test_a_restore_in_place_keeps_users_and_passwords(tmp_path: Path) -> None:
    """The snapshot's users replaced the current ones, so a changed password was valid again."""
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        turn_on_access_control(node)
        address, cli = node.etcd_address, logged_in(node, "admin")
        enable_users(address)
        etcdctl(address, "user", "add", "bob:old", user="root:root")
        lease = etcdctl(address, "lease", "grant", "600", user="root:root").split()[1]
        etcdctl(address, "put", "a/kept", "before", f"--lease={lease}", user="root:root")
        assert cli("snapshots", "create", "with-bob").returncode == 0
        etcdctl(address, "user", "delete", "bob", user="root:root")
        etcdctl(address, "put", "a/kept", "after", user="root:root")

        restored = cli("snapshots", "restore", "with-bob", "--yes")
        assert restored.returncode == 0, restored.stderr
        assert etcdctl(address, "user", "list", user="root:root") == "alice\nroot\n"
        assert etcdctl(address, "get", "a/kept", user="alice:secret") == "a/kept\nbefore\n"
        assert "a/kept" in etcdctl(
            address, "lease", "timetolive", lease, "--keys", user="root:root"
        )
        check_users(address)


def test_a_restore_on_a_new_machine_applies_the_removals_of_the_newest_snapshot(
    tmp_path: Path,
) -> None:
    """Deleted users, changed passwords and revoked permissions were valid again."""
    (first := tmp_path / "first").mkdir()
    (second := tmp_path / "second").mkdir()
    location = str(tmp_path / "snapshots")
    before = (
        "user add bob:old",
        "user add carol:old",
        "role grant-permission app readwrite c/ --prefix=true",
    )
    after = (
        "user delete bob",
        "user delete carol",
        "user add carol:new",
        "user add mallory:new",
        "role revoke-permission app c/ --prefix=true",
        "role grant-permission app read c/open e",
    )
    with NodeProcess(first, DECUBE_SNAPSHOT_LOCATION=location) as node:
        node.ensure_started()
        enable_users(node.etcd_address)
        for name, commands in (("before", before), ("after", after)):
            for command in commands:
                assert "Error" not in etcdctl(node.etcd_address, *command.split(), user="root:root")
            cli = Cli(
                {"DECUBE_ADDRESS": node.rest_address},
                reason="it only prepares the snapshot for `restore --from`",
            )
            created = cli("snapshots", "create", name)
            assert created.returncode == 0, created.stderr
    with NodeProcess(second) as node:
        target, address = node.environment["DECUBE_NODE_DATA_DIR"], node.etcd_address
        owner = Cli(reason="`restore --from` works on the server's files")
        done = owner("snapshots", "restore", "--from", f"{location}/before", "--data-dir", target)
        assert "etcd-user/bob: was deleted since" in done.stderr + done.stdout
        node.ensure_started()
        check_users(address)
        assert etcdctl(address, "user", "list", user="root:root") == "alice\ncarol\nroot\n"
        for password in ("old", "new"):
            assert "authentication failed" in etcdctl(address, "get", "a", user=f"carol:{password}")
        assert etcdctl(address, "get", "c/open", user="alice:secret") == ""
        for command in ("put c/open v", "get c/closed", "get d"):
            assert DENIED in etcdctl(address, *command.split(), user="alice:secret")
