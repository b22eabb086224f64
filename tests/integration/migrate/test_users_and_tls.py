"""Stores with users, and with TLS."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.etcd.migration import EVERYTHING, Stages, fill, migrate
from tests.support.peers import PATIENT_ETCDCTL, peer
from tests.support.store.backends import embedded

from decube.kit.errors import Exhausted, Invalid
from decube.store.embedded import EtcdListenerOptions
from decube.store.embedded.options import ListenerTls
from decube.store.migration.migration import Migration
from decube.store.migration.options import MigrationOptions
from decube.store.migration.source import PrefixMapping
from decube.store.migration.target import Target
from decube.store.remote import Credentials, RemoteOptions, RemoteStore, TlsOptions

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

PASSWORDS = {"root": "root's own", "ada": "ada's own", "cn": ""}


def etcdctl(address: str, *command: str, user: str = "") -> str:
    """Run etcdctl as a user, and return its output."""
    login = [f"--user={user}:{PASSWORDS[user]}"] if user else []
    line = [peer("etcdctl"), *PATIENT_ETCDCTL, f"--endpoints={address}", *login, *command]
    return subprocess.run(line, check=True, capture_output=True, text=True, timeout=90).stdout


async def test_users_and_roles_move(fresh_etcd: Callable[[], str]) -> None:
    source, target = fresh_etcd(), fresh_etcd()
    await fill(source, 300)
    for command in (
        ("user", "add", f"root:{PASSWORDS['root']}"),
        ("role", "add", "reader"),
        ("role", "grant-permission", "reader", "read", "key-0001", "--prefix"),
        ("user", "add", f"ada:{PASSWORDS['ada']}"),
        ("user", "grant-role", "ada", "reader"),
        ("user", "add", "cn", "--no-password"),
        ("auth", "enable"),
    ):
        etcdctl(source, *command)
    root = Credentials(username="root", password=PASSWORDS["root"])
    stores = [
        RemoteStore(RemoteOptions(endpoints=(address,), credentials=root))
        for address in (source, target)
    ]
    try:
        incomplete = MigrationOptions(prefixes=PrefixMapping(), passwords={"root": ""})
        with pytest.raises(Invalid, match="does not reveal the passwords of its users: ada, cn"):
            await Migration(*stores, incomplete, Stages()).run()
        wrong = MigrationOptions(
            prefixes=PrefixMapping(), passwords=PASSWORDS | {"ada": "an old one"}
        )
        with pytest.raises(Invalid, match="does not accept the password of ada"):
            await Migration(*stores, wrong, Stages()).run()
        # The target has the user with an old password.
        etcdctl(target, "user", "add", "ada:an old one")
        options = MigrationOptions(prefixes=PrefixMapping(), passwords=PASSWORDS)
        await Migration(*stores, options, Stages()).run()
    finally:
        for store in stores:
            await store.close()
    found = etcdctl(target, "get", "key-0001", "--prefix", "--keys-only", user="ada")
    assert len(found.split()) == 100
    with pytest.raises(subprocess.CalledProcessError):
        etcdctl(target, "get", "key-000200", user="ada")
    for command in (
        ("user", "list"),
        ("role", "list"),
        ("role", "get", "reader"),
        ("user", "get", "cn"),
        ("user", "get", "root"),
    ):
        assert etcdctl(target, *command, user="root") == etcdctl(source, *command, user="root")


async def test_the_target_gets_the_users_as_they_are_at_the_switch(
    fresh_etcd: Callable[[], str],
) -> None:
    """The command copied those of its start, and kept what the source had removed."""
    source, target = fresh_etcd(), fresh_etcd()
    # The target has them from a switch that was undone.
    for address in (source, target):
        etcdctl(address, "role", "add", "reader")
        etcdctl(address, "role", "add", "old")
        etcdctl(address, "role", "grant-permission", "reader", "read", "a")
        etcdctl(address, "user", "add", f"ada:{PASSWORDS['ada']}")
        etcdctl(address, "user", "grant-role", "ada", "reader")
        etcdctl(address, "user", "grant-role", "ada", "old")
        etcdctl(address, "user", "add", "bob:another one")

    class Changing(Stages):
        async def wait_for_confirmation(self) -> None:
            etcdctl(source, "role", "revoke-permission", "reader", "a")
            etcdctl(source, "role", "grant-permission", "reader", "read", "b")
            etcdctl(source, "role", "delete", "old")
            etcdctl(source, "user", "revoke-role", "ada", "reader")
            etcdctl(source, "user", "delete", "bob")
            etcdctl(source, "user", "add", "cn", "--no-password")

    incomplete = MigrationOptions(
        prefixes=PrefixMapping(), passwords={"ada": PASSWORDS["ada"], "bob": ""}
    )
    with pytest.raises(Invalid, match="does not reveal the passwords of its users: cn"):
        await migrate(source, target, incomplete, Changing())
    await migrate(source, target, MigrationOptions(prefixes=PrefixMapping(), passwords=PASSWORDS))
    for command in (
        ("user", "list"),
        ("role", "list"),
        ("role", "get", "reader"),
        ("user", "get", "ada"),
    ):
        assert etcdctl(target, *command) == etcdctl(source, *command)


async def test_the_revision_rises_exactly_over_tls(tmp_path: Path) -> None:
    ca = TestCa(tmp_path)
    pair = ca.issue("server")
    tls = ListenerTls(
        cert_file=pair.cert_file,
        key_file=pair.key_file,
        ca_file=ca.ca_file,
        client_auth="require",
    )
    client = TlsOptions(ca_file=ca.ca_file, cert_file=pair.cert_file, key_file=pair.key_file)
    async with embedded() as served:
        listener = await served.serve_etcd(EtcdListenerOptions(address="127.0.0.1:0", tls=tls))
        store = RemoteStore(RemoteOptions(endpoints=(listener.address,), tls=client))
        try:
            target = Target(store)
            await target.raise_revision(5000)
            assert (await store.status()).revision == 5001
        finally:
            await store.close()
            await listener.stop()


async def test_a_target_that_rejects_the_puts_says_why(fresh_etcd: Callable[..., str]) -> None:
    store = RemoteStore(RemoteOptions(endpoints=(fresh_etcd("--quota-backend-bytes=1"),)))
    try:
        with pytest.raises(Exhausted):
            await Target(store).raise_revision(3000)
    finally:
        await store.close()


async def test_the_target_gets_the_revision_of_a_much_older_source(
    fresh_etcd: Callable[[], str],
) -> None:
    source, target = fresh_etcd(), fresh_etcd()
    await fill(source, 100)
    store = RemoteStore(RemoteOptions(endpoints=(source,)))
    await Target(store).raise_revision(3000)
    await store.close()
    switched = (await migrate(source, target, EVERYTHING)).stages["switched"]
    assert switched["target_revision"] == switched["source_revision"] + 1


async def test_roles_move_without_users(fresh_etcd: Callable[[], str]) -> None:
    source, target = fresh_etcd(), fresh_etcd()
    etcdctl(source, "role", "add", "reader")
    etcdctl(source, "role", "grant-permission", "reader", "read", "/public")
    etcdctl(target, "user", "add", "ada:prepared")
    await migrate(source, target, MigrationOptions(prefixes=PrefixMapping(), passwords={}))
    assert "/public" in etcdctl(target, "role", "get", "reader")
    assert etcdctl(target, "user", "list") == "ada\n"
