"""Tokens of earlier versions name no creator, so a stranger's token counted in guarded mode."""

from __future__ import annotations

import pytest
from tests.support.store.backends import embedded

from decube.access.authentication.bearer_tokens.service import BearerTokens
from decube.access.authentication.bearer_tokens.types import TOKENS, TokenSpec
from decube.access.planted_tokens import mark_planted_tokens
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.model.reserved_keys import NAMESPACES_PREFIX
from decube.objects.codec import UnreadableRows
from decube.store.types import Put, Txn


@pytest.mark.parametrize(("had_orchestrator", "creator"), [(False, "system:anonymous"), (True, "")])
async def test_a_token_without_a_creator_gains_no_rights(
    *, had_orchestrator: bool, creator: str
) -> None:
    async with embedded() as store:
        tokens = BearerTokens(store, UnreadableRows(), clock=SystemClock(), ids=RandomIds())
        earlier = await tokens.create(TokenSpec(user="eve"), None)
        await tokens.create(TokenSpec(user="bob", created_by="ada"), None)
        await store.txn(Txn(success=(Put(TOKENS.scope().key + b"damaged", b"{"),)))
        if had_orchestrator:
            await store.txn(Txn(success=(Put(NAMESPACES_PREFIX + b"default", b"{}"),)))

        await mark_planted_tokens(store, store.txn)

        specs = {token.spec.user: token.spec for token in (await tokens.list()).items}
        assert (specs["eve"].created_by, specs["bob"].created_by) == (creator, "ada")
        assert specs["eve"].digest == earlier.token.spec.digest
