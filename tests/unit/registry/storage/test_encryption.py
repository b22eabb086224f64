"""Secrets are encrypted in the store."""

from __future__ import annotations

import asyncio

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import SystemClock
from decube.kit.crypto.encryption import Encryption
from decube.kit.ids import RandomIds
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, SECRETS
from decube.registry.cache.watch_cache import WatchCache
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.encryption import EncryptingStore
from decube.store.types import KeyRange, Put, RangeRequest, Txn

ITEM = {"metadata": {"name": "a", "namespace": "default"}, "data": {"password": "aHVudGVyMg=="}}


def encrypted(store: object, secret: str = "x" * 32) -> EncryptingStore:
    return EncryptingStore(store, Encryption([secret], "test"))  # type: ignore[arg-type]


async def test_only_the_orchestrator_can_read_a_secret() -> None:
    async with embedded() as store:
        registry = Registry(encrypted(store), SystemClock(), RandomIds())
        namespace = {"metadata": {"name": "default"}}
        await registry.create(NAMESPACES, namespace, WriteOptions())
        created = await registry.create(SECRETS, ITEM, WriteOptions())
        assert await registry.get(SECRETS, "default", "a") == created
        stored = (await store.range(RangeRequest(range=KeyRange.prefix(b"/decube/")))).kvs
        assert not any(b"password" in row.value or b"aHVudGVyMg" in row.value for row in stored)
        other = Registry(encrypted(store, "y" * 32), SystemClock(), RandomIds())
        with pytest.raises(StatusError, match="cannot be decrypted"):
            await other.get(SECRETS, "default", "a")
        copied = SECRETS.key("default", "b")
        row = next(row for row in stored if row.key.startswith(SECRETS.key_prefix.encode()))
        await store.txn(Txn(success=(Put(copied, row.value),)))
        with pytest.raises(StatusError, match="cannot be decrypted"):
            await registry.get(SECRETS, "default", "b")


async def test_a_watch_has_readable_secrets() -> None:
    async with embedded() as store:
        registry = Registry(encrypted(store), SystemClock(), RandomIds())
        namespace = {"metadata": {"name": "default"}}
        await registry.create(NAMESPACES, namespace, WriteOptions())
        watch_cache = WatchCache(encrypted(store), SECRETS)
        running = asyncio.create_task(watch_cache.run())
        await watch_cache.cache.wait_until_loaded()
        await registry.create(SECRETS, ITEM, WriteOptions())
        await watch_cache.cache.wait_until((await store.status()).revision)
        (entry,) = watch_cache.cache.entries()
        assert b"aHVudGVyMg==" in entry.row.value
        running.cancel()
