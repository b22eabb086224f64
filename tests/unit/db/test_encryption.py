"""Encrypted fields can only be read with the secret, in their own row."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.db import (
    Encrypted,
    Invalid,
    PrimaryKey,
    SecretNeeded,
    Table,
    UnreadableRow,
    open_store,
)
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store

OLD, NEW = "old-secret-" * 4, b"new-secret-" * 4


class Login(Table):
    user: PrimaryKey[str]
    note: Encrypted[str]


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


async def values(store: Store) -> dict[bytes, bytes]:
    found = await store.range(RangeRequest(range=KeyRange(b"\0", b"\0")))
    return {kv.key: kv.value for kv in found.kvs}


async def test_the_value_is_not_in_the_store(store: Store) -> None:
    db = open_store(store, secrets=[OLD])
    await db.insert(Login(user="ada", note="s3cr3t"))
    await db.insert(Login(user="alan", note="s3cr3t"))
    stored = await values(store)
    assert not any(b"s3cr3t" in key + value for key, value in stored.items())
    assert len(set(stored.values())) == len(stored), "equal values are encrypted differently"


def test_a_printed_row_hides_the_value() -> None:
    assert repr(Login(user="ada", note="s3cr3t")) == "Login(user='ada', note=***)"


async def test_secrets_are_replaced_one_after_the_other(store: Store) -> None:
    await open_store(store, secrets=[OLD]).insert(Login(user="ada", note="first"))
    both = open_store(store, secrets=[NEW, OLD])
    await both.insert(Login(user="alan", note="second"))
    assert [login.note for login in await both.select(Login).all()] == ["first", "second"]
    await both.select(Login).update(note="changed")
    assert await open_store(store, secrets=[NEW]).select(Login).count() == 2
    assert (await open_store(store, secrets=[NEW]).select(Login).all())[0].note == "changed"
    with pytest.raises(SecretNeeded, match="another secret"):
        await open_store(store, secrets=[OLD]).get(Login, "ada")


async def test_without_a_secret_nothing_is_written(store: Store) -> None:
    with pytest.raises(SecretNeeded, match="secrets="):
        await open_store(store).insert(Login(user="ada", note="s3cr3t"))
    with pytest.raises(Invalid, match="at least 32 random characters"):
        open_store(store, secrets=["password"])


async def test_a_value_cannot_be_moved_to_another_row(store: Store) -> None:
    db = open_store(store, secrets=[OLD])
    await db.insert_many([Login(user="ada", note="admin"), Login(user="eve", note="guest")])
    stored = await values(store)
    ada, eve = (key for key in stored if b"/row/" in key)
    copied = stored[ada].replace(b'"ada"', b'"eve"')
    await store.txn(Txn(success=(Put(eve, copied),)))
    with pytest.raises(UnreadableRow, match="copied from another row"):
        await db.get(Login, "eve")
