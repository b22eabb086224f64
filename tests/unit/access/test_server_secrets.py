"""Only the process of the primary chooses the secrets of the servers."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded, remote, serving
from tests.support.waiting import WAIT_S_MAX

from decube.access.server_secrets import ServerSecrets, has_key, wait_for_secret
from decube.access.state import write_state
from decube.kit.errors import Denied
from decube.model.access_state import KEY, AccessState
from decube.model.reserved_keys import KUBERNETES_SECRET_KEY, SECRET_KEY, SERVER_SECRETS
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from decube.store.embedded import EmbeddedStore


async def values(store: EmbeddedStore) -> dict[bytes, bytes]:
    """Return the secrets."""
    found = [await store.range(RangeRequest(range=KeyRange(key))) for key in SERVER_SECRETS]
    return {kv.key: kv.value for result in found for kv in result.kvs}


async def test_values_that_clients_can_know_are_replaced() -> None:
    """A client of an older version could write them, and pass as a server later."""
    known = dict.fromkeys(SERVER_SECRETS, b"known")
    async with embedded() as store:
        planted = tuple(Put(key, value) for key, value in known.items())
        await store.txn(Txn(success=planted))
        await ServerSecrets.of(store).renew()
        found = await values(store)
        assert found.keys() == {KUBERNETES_SECRET_KEY}, "no access control, and no jobs"
        await write_state(store, AccessState(is_on=True))
        await store.txn(Txn(success=(*planted, Put(b"/decube/runs/1", b"{}"))))
        await ServerSecrets.of(store).renew()
        found |= await values(store)
        assert found.keys() == SERVER_SECRETS
        assert b"known" not in found.values()


async def test_a_store_without_protection_stays_as_it_is() -> None:
    async with embedded() as store:
        await ServerSecrets.of(store).renew()
        assert (await store.status()).revision == 1


async def test_the_secret_follows_a_state_that_others_write() -> None:
    async with embedded() as store, serving(store) as address, remote(address) as client:
        following = asyncio.create_task(ServerSecrets.of(store).watch_state())
        async with asyncio.timeout(WAIT_S_MAX):
            await write_state(client, AccessState(is_on=True))
            await wait_for_secret(store)
            with pytest.raises(Denied, match="access control is on"):
                await client.range(RangeRequest(range=KeyRange(KEY)))
            await write_state(store, AccessState())
            while await has_key(store, SECRET_KEY):  # noqa: ASYNC110 - the store responds at once
                await asyncio.sleep(0)
        following.cancel()
