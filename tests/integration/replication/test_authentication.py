"""A standby honours revoked tokens, also when it has lost its primary for too long."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.access.authentication import authenticating
from tests.support.store.backends import remote
from tests.support.waiting import wait_until_rejected

from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.kit.errors import Unauthenticated, Unavailable

if TYPE_CHECKING:
    from tests.support.replication.replicas import Replicas

ADA = TokenSpec(user="ada")


async def test_a_standby_honours_a_revocation(two: Replicas) -> None:
    async with (
        remote(two["a"].etcd_address) as first,
        remote(two["b"].etcd_address, request_timeout_s=5) as second,
        authenticating(first) as primary,
        authenticating(second) as standby,
    ):
        revoked, kept = [await primary.tokens.create(ADA) for _ in range(2)]
        await standby.tokens.cache.wait_until(kept.token.metadata.resource_version)
        await primary.tokens.revoke(revoked.token.metadata.name)
        await wait_until_rejected(Unauthenticated, lambda: standby.user(revoked.text))

        for pair in (("a", "b"), ("b", "a")):
            two.network(*pair).cut()
        await primary.tokens.revoke(kept.token.metadata.name)
        assert (await standby.user(kept.text)).name == "ada"
        await standby.clock.advance(301)
        with pytest.raises(Unavailable):
            await standby.user(kept.text)

        for pair in (("a", "b"), ("b", "a")):
            two.network(*pair).heal()

        async def passing_time() -> None:
            await standby.clock.advance(1)
            with suppress(Unavailable):
                await standby.user(kept.text)

        await wait_until_rejected(Unauthenticated, passing_time)
