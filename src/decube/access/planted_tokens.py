"""Marks the tokens that anybody could have created with an earlier version.

Those versions recorded no creator while access control was off. Unless the orchestrator has used
the store, such a token had no effect, and must not gain one in guarded mode. With the orchestrator,
it can be that of a colleague, and stays valid.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from decube.access.authentication.bearer_tokens.types import TOKENS, Token
from decube.access.guarded_mode import has_namespaces
from decube.access.users import ANONYMOUS
from decube.store.pages import read_all
from decube.store.types import Put, Txn, has_revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.protocol import Store
    from decube.store.types import TxnResult


async def mark_planted_tokens(store: Store, write: Callable[[Txn], Awaitable[TxnResult]]) -> None:
    """Record an anonymous creator in each token that has none."""
    if await has_namespaces(store):
        return
    async for row in read_all(store, TOKENS.scope()):
        with suppress(msgspec.DecodeError):  # such a row identifies nobody
            token = msgspec.json.decode(row.value, type=Token)
            if token.spec.created_by:
                continue
            spec = msgspec.structs.replace(token.spec, created_by=ANONYMOUS.name)
            put = Put(row.key, msgspec.json.encode(msgspec.structs.replace(token, spec=spec)))
            unchanged = has_revision(row.key, row.mod_revision)
            await write(Txn(compares=(unchanged,), success=(put,)))
