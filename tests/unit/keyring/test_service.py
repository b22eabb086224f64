"""One cluster secret unlocks all keys: creation, import, rotation and loss."""

from __future__ import annotations

import asyncio
import codecs
import json
from typing import TYPE_CHECKING

import pytest
from tests.support.access.keyring import keyring_of
from tests.support.store.backends import embedded

from decube.config.load import load
from decube.config.secret_file import SecretLines
from decube.keyring import row as rows
from decube.keyring.keys import JOBS, KUBERNETES, SecretMissing, key_id
from decube.keyring.service import KEPT_FILE, Keyring, KeyringOptions
from decube.keyring.snapshots import SnapshotKeys
from decube.keyring.sources import (
    IDENTITY_FILE,
    JOBS_FILE,
    SECRET_FILE,
    SecretSources,
    write_secrets,
)
from decube.keyring.values import list_encrypted_values
from decube.kit.crypto.encryption import Encryption
from decube.kit.errors import Invalid
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.store.protocol import Store

ORCHESTRATOR = KeyringOptions(needs_identity=True)
SHARED = KeyringOptions(needs_identity=True, is_shared=True)
A, B, OLD, NEW = "a" * 40, "b" * 40, "the old secret", "n" * 40
SECRETS = b"/decube/kubernetes/core/secrets/default/"


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


async def started(
    store: Store, directory: Path, options: KeyringOptions = ORCHESTRATOR, **variables: str
) -> Keyring:
    named = {f"DECUBE_CLUSTER_{name.upper()}": value for name, value in variables.items()}
    keyring = keyring_of(store, directory, options, **named)
    await keyring.apply()
    return keyring


def write(file: Path, content: str | bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content.encode() if isinstance(content, str) else content)


async def put_secret(store: Store, name: str, identity: str) -> None:
    key = SECRETS + name.encode()
    text = Encryption([identity], KUBERNETES).encrypt(b"{}", "secret", key)
    await store.txn(Txn(success=(Put(key, b'{"encrypted":"%b"}' % text.encode()),)))


async def put_json(store: Store, key: str, spec: object) -> None:
    await store.txn(Txn(success=(Put(key.encode(), json.dumps({"spec": spec}).encode()),)))


async def stored_row(store: Store) -> bytes:
    row = await rows.read_keyring_row(store)
    assert row is not None
    return row.value


async def test_a_plain_store_has_no_keyring_and_needs_no_secret(
    store: Store, tmp_path: Path
) -> None:
    write(tmp_path / "a" / JOBS_FILE, A)  # every earlier version created one
    before = (await store.status()).revision
    for name in ("a", "b"):
        await started(store, tmp_path / name, KeyringOptions())
    assert (await store.status()).revision == before
    assert (tmp_path / "b" / SECRET_FILE).stat().st_mode & 0o777 == 0o600


async def test_servers_that_start_together_agree(store: Store, tmp_path: Path) -> None:
    """Each server created its own keys, and could not read the Secrets of the others."""
    servers = await asyncio.gather(
        *(started(store, tmp_path / name, SHARED, secret=OLD) for name in "abc")
    )
    assert len({server.stored for server in servers}) == 1
    assert servers[0].identity().encode() not in await stored_row(store)


async def test_another_secret_is_named_and_changes_nothing(store: Store, tmp_path: Path) -> None:
    await started(store, tmp_path / "a", secret=OLD)
    before = await stored_row(store)
    for variables in ({}, {"secret": NEW}):
        with pytest.raises(SecretMissing, match=f"with the id {rows.secret_id(OLD)}") as missing:
            await started(store, tmp_path / "b", ORCHESTRATOR, **variables)
        assert OLD not in f"{missing.value.message} {missing.value.hint}"
    assert await stored_row(store) == before
    assert not (tmp_path / "b" / SECRET_FILE).exists()


async def test_the_saved_copy_of_a_secret_with_white_space_fits(
    store: Store, tmp_path: Path
) -> None:
    """A variable ended with a line break, so the output of `cluster-secret show` was useless."""
    first = await started(store, tmp_path / "a", secret=f"{A}\n")
    write(tmp_path / "b" / SECRET_FILE, f"{A}\n\n")
    assert (await started(store, tmp_path / "b")).stored == first.stored


async def test_key_files_are_imported_and_then_not_needed(store: Store, tmp_path: Path) -> None:
    write(tmp_path / IDENTITY_FILE, f"{A}\n")
    write(tmp_path / JOBS_FILE, f"# keys\n{B}\n{NEW}\n")
    await put_secret(store, "db", A)
    await started(store, tmp_path)
    (tmp_path / IDENTITY_FILE).unlink()
    (tmp_path / JOBS_FILE).unlink()
    keyring = await started(store, tmp_path)
    assert (keyring.identity(), keyring.stored.jobs) == (A, (B, NEW))


async def test_servers_that_share_a_key_file_share_the_secret(store: Store, tmp_path: Path) -> None:
    for name, own in (("a", B), ("b", NEW)):
        write(tmp_path / name / IDENTITY_FILE, A)
        write(tmp_path / name / JOBS_FILE, own)
        await started(store, tmp_path / name, SHARED)
    assert (tmp_path / "a" / SECRET_FILE).read_text() == (tmp_path / "b" / SECRET_FILE).read_text()


async def test_different_keys_of_upgraded_servers_are_all_kept(
    store: Store, tmp_path: Path
) -> None:
    for name, key in (("a", A), ("b", B)):
        write(tmp_path / name / IDENTITY_FILE, key)
        await put_secret(store, name, key)
    first = await started(store, tmp_path / "a", SHARED, secret=OLD)
    second = await started(store, tmp_path / "b", SHARED, secret=OLD)
    await first.refresh()
    assert first.stored.kubernetes == second.stored.kubernetes == (A, B)
    used = {value.key_id for value in await list_encrypted_values(store)}
    assert used == {key_id(A, KUBERNETES)}, "so the caches of running servers get all Secrets"


@pytest.mark.parametrize("options", [ORCHESTRATOR, SHARED, KeyringOptions()])
async def test_values_without_their_key_file_prevent_the_start(
    store: Store, tmp_path: Path, options: KeyringOptions
) -> None:
    """After a restore, the server silently created a new key and could not read its Secrets."""
    await put_secret(store, "db", A)
    needs = f"Secret default/db.*{IDENTITY_FILE} with the key {key_id(A, KUBERNETES)}"
    with pytest.raises(SecretMissing, match=needs):
        await started(store, tmp_path, options)
    assert await rows.read_keyring_row(store) is None


@pytest.mark.parametrize(
    "content",
    [
        codecs.BOM_UTF8 + f"{A}\r\n".encode(),
        f"{A} \t\r\n\r\n".encode("utf-16"),
        f"\n{A}".encode("utf-16-le"),
    ],
)
async def test_files_may_have_any_form_of_text(
    store: Store, tmp_path: Path, content: bytes
) -> None:
    for name in (SECRET_FILE, IDENTITY_FILE, JOBS_FILE):
        write(tmp_path / name, content)
    await started(store, tmp_path)
    keys = rows.decode(await stored_row(store)).decrypt(A)
    assert keys.kubernetes == keys.jobs == (A,)


async def test_a_byte_order_mark_that_was_part_of_a_key_stays(store: Store, tmp_path: Path) -> None:
    write(tmp_path / IDENTITY_FILE, f"\ufeff{A}\r\n{B}\r\n")
    await put_secret(store, "db", f"\ufeff{A}\n{B}")
    for _ in range(2):
        assert (await started(store, tmp_path)).stored.kubernetes == (f"\ufeff{A}\n{B}",)


@pytest.mark.parametrize("content", [b"", b"# nothing\n", b"caf\xe9 " * 9, b"x" * 70_000])
async def test_an_unusable_secret_file_is_named(
    store: Store, tmp_path: Path, content: bytes
) -> None:
    write(tmp_path / "own", content)
    with pytest.raises(Invalid, match=r"cluster\.secret_file: .*own"):
        await started(store, tmp_path, secret_file=str(tmp_path / "own"))


async def test_a_secret_that_starts_like_a_comment_can_be_saved(
    store: Store, tmp_path: Path
) -> None:
    generated = "#7Hq!x"
    keys = (await started(store, tmp_path, secret=generated)).stored
    write(tmp_path / SECRET_FILE, f"{generated}\n")
    assert (await started(store, tmp_path)).stored == keys
    write_secrets(tmp_path / SECRET_FILE, SecretLines((NEW, generated)))
    assert (await started(store, tmp_path)).stored == keys


async def test_a_snapshot_continues_as_soon_as_a_rotation_is_applied(
    store: Store, tmp_path: Path
) -> None:
    """It polled the secret files instead."""
    write_secrets(tmp_path / SECRET_FILE, SecretLines((A,)))
    keyring = await started(store, tmp_path)
    write_secrets(tmp_path / SECRET_FILE, SecretLines((B, A)))
    waiting = asyncio.create_task(SnapshotKeys(keyring).wait_for_rotation())
    await asyncio.sleep(0)
    assert not waiting.done()
    await keyring.refresh()
    await asyncio.sleep(0)
    assert waiting.done()
    assert rows.decode(await stored_row(store)).decrypt(B) == keyring.stored


async def test_a_rotation_in_three_rounds_never_locks_a_server_out(
    store: Store, tmp_path: Path
) -> None:
    servers = {name: await started(store, tmp_path / name, SHARED, secret=OLD) for name in "ab"}
    keys = servers["a"].stored
    for secret, previous in ((OLD, NEW), (NEW, OLD), (NEW, "")):
        for name in servers:
            servers[name] = await started(
                store, tmp_path / name, SHARED, secret=secret, previous_secret=previous
            )
            before = await stored_row(store)
            for server in servers.values():
                await server.refresh()
            assert await stored_row(store) == before, "running servers do not rotate it back"
    assert rows.decode(await stored_row(store)).decrypt(NEW) == keys


@pytest.mark.parametrize("has_keyring", [True, False])
async def test_keys_survive_a_crash_during_a_restore(
    store: Store, tmp_path: Path, *, has_keyring: bool
) -> None:
    keys = (await started(store, tmp_path, secret=OLD)).stored
    older = Put(rows.KEY, await stored_row(store)) if has_keyring else Delete(KeyRange(rows.KEY))
    rotated = await started(store, tmp_path, secret=NEW, previous_secret=OLD)
    async with rotated.preserve_keys_during_restore():
        await store.txn(Txn(success=(older,)))
    assert (await started(store, tmp_path, secret=NEW)).stored == keys
    assert rows.decode(await stored_row(store)).decrypt(NEW) == keys
    assert not (tmp_path / KEPT_FILE).exists()


async def test_a_running_server_repairs_the_row_and_its_file(store: Store, tmp_path: Path) -> None:
    keyring = await started(store, tmp_path)
    for damage in (Delete(KeyRange(rows.KEY)), Put(rows.KEY, b"\xff")):
        await store.txn(Txn(success=(damage,)))
        (tmp_path / SECRET_FILE).unlink()
        await keyring.refresh()
        assert (await started(store, tmp_path)).stored == keyring.stored


async def test_a_standby_writes_nothing(store: Store, tmp_path: Path) -> None:
    standby = KeyringOptions(needs_identity=True, is_standby=lambda: True)
    keyring = await started(store, tmp_path, standby)
    with pytest.raises(Invalid, match="standby has no cluster secret"):
        await keyring.ensure_jobs_key()
    assert await rows.read_keyring_row(store) is None
    assert not (tmp_path / SECRET_FILE).exists()


async def test_a_lost_secret_takes_only_the_encrypted_values_with_it(
    store: Store, tmp_path: Path
) -> None:
    lost = await started(store, tmp_path / "lost", secret=OLD)
    await put_secret(store, "db", lost.identity())
    text = lost.jobs.encrypt(b"horse", "any", b"")
    readable = Encryption([A], JOBS).encrypt(b"horse", "any", b"")
    write(tmp_path / JOBS_FILE, A)
    await put_json(store, "/decube/job-secrets/j", {"values": {"LOST": text, "KEPT": readable}})
    await put_json(store, "/decube/schedules/s", {"job": "j", "arguments": {"secret": text}})
    await put_json(store, "/decube/finished-runs/1", {"job": "j", "secret_arguments": text})
    await put_json(store, "/decube/octavius-executors/e", {"token": text})
    with pytest.raises(SecretMissing):
        await started(store, tmp_path, KeyringOptions(lost_ids=frozenset({"00000000"})))

    await started(store, tmp_path, KeyringOptions(lost_ids=frozenset({rows.secret_id(OLD)})))
    assert [value.title for value in await list_encrypted_values(store)] == ["secret KEPT of job j"]
    left = await store.range(RangeRequest(range=KeyRange.prefix(b"/decube/")))
    names = [row.key.split(b"/")[2] for row in left.kvs]
    assert names == [b"finished-runs", b"job-secrets", b"keyring", b"schedules"]
    assert (await started(store, tmp_path)).identity() != lost.identity()


@pytest.mark.parametrize("previous", [OLD, ""])
async def test_a_restore_of_etcd_does_not_undo_a_rotation(
    store: Store, tmp_path: Path, previous: str
) -> None:
    """New snapshots silently needed the old secret again. Without it, all servers failed."""
    async with embedded() as restored:
        keys = (await started(store, tmp_path, SHARED, secret=OLD)).stored
        await restored.txn(Txn(success=(Put(rows.KEY, await stored_row(store)),)))
        await started(store, tmp_path, SHARED, secret=NEW, previous_secret=OLD)
        variables = {"DECUBE_CLUSTER_SECRET": NEW, "DECUBE_CLUSTER_PREVIOUS_SECRET": previous}
        sources = keyring_of(store, tmp_path, SHARED, **variables).sources
        server = Keyring(store, restored.txn, sources, SHARED)
        await server.apply()
        server.own = restored
        await server.refresh()
        assert rows.decode(await stored_row(restored)).decrypt(NEW) == keys


async def test_a_backup_restored_into_a_new_cluster_keeps_its_identity(
    store: Store, tmp_path: Path
) -> None:
    """The new cluster's CA replaced the one that the restored nodes and kubeconfigs trust."""
    async with embedded() as restored:
        lost = await started(restored, tmp_path, SHARED, secret=NEW)
        await put_json(store, "/raises-the-revision", {})
        new = await started(store, tmp_path, SHARED, secret=NEW)
        server = Keyring(store, restored.txn, new.sources, SHARED)
        await server.apply()
        server.own = restored
        await server.refresh()
        assert (await started(restored, tmp_path, SHARED, secret=NEW)).identity() == lost.identity()


async def secret_id_of(store: Store) -> str:
    return rows.decode(await stored_row(store)).secret_id


@pytest.mark.parametrize("is_new", [True, False])
async def test_a_title_never_becomes_the_secret(store: Store, tmp_path: Path, is_new: bool) -> None:  # noqa: FBT001
    """The first line was current, whatever it said."""
    if not is_new:
        await started(store, tmp_path, secret=A)
    write(tmp_path / SECRET_FILE, f"DeCube production\n{A}\n")
    keyring = await started(store, tmp_path)
    assert await secret_id_of(store) == rows.secret_id(A)
    assert "first line" in keyring.warning


async def test_a_passphrase_stays_current_and_needs_a_marker_to_become_so(
    store: Store, tmp_path: Path
) -> None:
    await started(store, tmp_path, secret=OLD)
    write(tmp_path / SECRET_FILE, f"My notes\n{OLD}\n{A}\n")
    keyring = await started(store, tmp_path)
    assert await secret_id_of(store) == rows.secret_id(OLD)
    assert keyring.sources.read().secrets == (OLD, A), "commands know it without the store"
    write(tmp_path / SECRET_FILE, f"# secret\nanother phrase\n{OLD}\n")
    await keyring.refresh()
    assert await secret_id_of(store) == rows.secret_id("another phrase")
    assert not keyring.warning


async def test_a_file_without_a_clear_secret_encrypts_nothing(store: Store, tmp_path: Path) -> None:
    write(tmp_path / SECRET_FILE, "Production\nhunter2\n")
    await started(store, tmp_path, KeyringOptions())
    with pytest.raises(Invalid, match=r"no line of .* looks like a secret"):
        await started(store, tmp_path)


async def test_a_title_does_not_encrypt_the_secrets_of_jobs(store: Store, tmp_path: Path) -> None:
    write(tmp_path / JOBS_FILE, f"The keys of jobs of our production cluster\n{A}\n")
    assert (await started(store, tmp_path)).stored.jobs[0] == A


async def test_a_deleted_file_is_written_again_with_the_earlier_secrets(
    store: Store, tmp_path: Path
) -> None:
    write_secrets(tmp_path / SECRET_FILE, SecretLines((B, A)))
    keyring = await started(store, tmp_path)
    (tmp_path / SECRET_FILE).unlink()
    await keyring.refresh()
    assert keyring.sources.read().secrets == (B, A)


def test_a_secret_that_cannot_be_looked_for_is_not_absent(tmp_path: Path) -> None:
    """A name that is too long fails also for root, as a broken disk would."""
    sources = SecretSources(load(environment={}).settings, tmp_path / ("x" * 300))
    with pytest.raises(Invalid, match=f"cannot read .*{SECRET_FILE}"):
        sources.read()
