"""Signed tokens that a retired machine got for its certificate end with it."""

import pytest
from tests.support.access.authentication import authenticating
from tests.support.store.backends import embedded

from decube.access.authentication.signed_tokens.types import SignedTokenRequest
from decube.access.retired_machines import RETIRED_MACHINES
from decube.kit.errors import Unauthenticated
from decube.store.types import Put, Txn


@pytest.mark.parametrize("user", ["system:node:a", "system:executor:a"])
@pytest.mark.parametrize("row", [b"9999999999", b"damaged"])
async def test_a_cached_signed_token_ends(user: str, row: bytes) -> None:
    async with embedded() as store, authenticating(store) as setup:
        retired, other = [
            (await setup.signed.issue(SignedTokenRequest(user=name))).text
            for name in (user, f"{user}b")
        ]
        assert (await setup.user(retired)).name == user
        await setup.store.txn(Txn(success=(Put(RETIRED_MACHINES + b"a", row),)))
        await setup.settled()
        for _ in range(50):  # It is never throttled.
            with pytest.raises(Unauthenticated, match="was retired"):
                await setup.user(retired)
        assert (await setup.user(other)).name == f"{user}b"
