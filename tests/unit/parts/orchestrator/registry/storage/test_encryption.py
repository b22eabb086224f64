"""Secrets are encrypted in the store."""

from __future__ import annotations

import asyncio

import pytest
from tests.support.stores import embedded

from decube.kit.clock import SystemClock
from decube.kit.encryption import Encryption
from decube.kit.ids import RandomIds
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.cache.watch_cache import WatchCache
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.service import Registry
from decube.parts.orchestrator.registry.storage.encryption import EncryptingStore
from decube.store.types import KeyRange, Put, RangeRequest, Txn

SECRETS = kind_of("v1", "Secret")
ITEM = {"metadata": {"name": "a", "namespace": "default"}, "data": {"password": "aHVudGVyMg=="}}


def sealed(store: object, secret: str = "x" * 32) -> EncryptingStore:
    return EncryptingStore(store, Encryption([secret], "test"))  # type: ignore[arg-type]


async def test_only_the_orchestrator_can_read_a_secret() -> None:
    async with embedded() as store:
        resources = Registry(sealed(store), SystemClock(), RandomIds())
        namespace = {"metadata": {"name": "default"}}
        await resources.create(kind_of("v1", "Namespace"), namespace, WriteOptions())
        made = await resources.create(SECRETS, ITEM, WriteOptions())
        assert await resources.get(SECRETS, "default", "a") == made
        stored = (await store.range(RangeRequest(range=KeyRange.prefix(b"/decube/")))).kvs
        assert not any(b"password" in row.value or b"aHVudGVyMg" in row.value for row in stored)
        other = Registry(sealed(store, "y" * 32), SystemClock(), RandomIds())
        with pytest.raises(StatusError, match="cannot be decrypted"):
            await other.get(SECRETS, "default", "a")
        copied = SECRETS.key("default", "b")
        row = next(row for row in stored if row.key.startswith(SECRETS.key_prefix.encode()))
        await store.txn(Txn(success=(Put(copied, row.value),)))
        with pytest.raises(StatusError, match="cannot be decrypted"):
            await resources.get(SECRETS, "default", "b")


async def test_a_watch_has_readable_secrets() -> None:
    async with embedded() as store:
        resources = Registry(sealed(store), SystemClock(), RandomIds())
        namespace = {"metadata": {"name": "default"}}
        await resources.create(kind_of("v1", "Namespace"), namespace, WriteOptions())
        feed = WatchCache(sealed(store), SECRETS)
        running = asyncio.create_task(feed.run())
        await feed.cache.wait_until_loaded()
        await resources.create(SECRETS, ITEM, WriteOptions())
        await feed.cache.wait_until((await store.status()).revision)
        (entry,) = feed.cache.entries()
        assert b"aHVudGVyMg==" in entry.row.value
        running.cancel()
