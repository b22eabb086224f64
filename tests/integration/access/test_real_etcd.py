"""Servers that share a real etcd: revoked tokens, and a lost connection."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.access.authentication import authenticating
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.node import EtcdProcess
from tests.support.store.backends import remote
from tests.support.waiting import wait_until_rejected

from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.access.authentication.signed_tokens.types import SignedTokenRequest
from decube.kit.clock import SystemClock
from decube.kit.errors import Unauthenticated, Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.access.authentication import Server


ADA = TokenSpec(user="ada")


@pytest.fixture(params=["3.7", "3.5", "3.4"])
def etcd(request: pytest.FixtureRequest, tmp_path: Path, servers: list[EtcdProcess]) -> str:
    process = EtcdProcess(tmp_path, version=request.param)
    servers.append(process)
    process.ensure_started()
    return process.etcd_address


async def accepted(server: Server, text: str) -> bool:
    return (await server.user(text)).name in ("ada", "job")


async def test_all_servers_honour_a_revocation(etcd: str) -> None:
    clock = SystemClock()
    async with (
        remote(etcd) as first,
        remote(etcd) as second,
        authenticating(first, clock=clock) as one,
        authenticating(second, clock=clock) as other,
    ):
        new = await one.tokens.create(ADA)
        signed = (await one.signed.issue(SignedTokenRequest(user="job"))).text
        assert await accepted(other, new.text)
        assert await accepted(other, signed)
        await one.tokens.revoke(new.token.metadata.name)
        with pytest.raises(Unauthenticated):
            await one.user(new.text)
        await wait_until_rejected(Unauthenticated, lambda: other.user(new.text))
        assert await accepted(other, signed)


async def test_a_disconnected_server_uses_its_last_state_for_a_time(etcd: str) -> None:
    async with (
        TcpProxy(etcd) as proxy,
        remote(etcd) as direct,
        remote(proxy.address, request_timeout_s=5) as cut,
        authenticating(direct) as one,
        authenticating(cut, staleness_s_max=300) as other,
    ):
        new = await one.tokens.create(ADA)
        signed = (await one.signed.issue(SignedTokenRequest(user="job", ttl_s=3600))).text
        assert await accepted(other, signed)
        await other.tokens.cache.wait_until(new.token.metadata.resource_version)
        proxy.hold()
        await one.tokens.revoke(new.token.metadata.name)
        await other.clock.advance(280)
        assert await accepted(other, new.text)
        await other.clock.advance(21)
        for text in (new.text, signed):
            with pytest.raises(Unavailable):
                await other.user(text)
        proxy.heal()

        async def passing_time() -> None:
            await other.clock.advance(1)
            with suppress(Unavailable):
                await other.user(new.text)

        await wait_until_rejected(Unauthenticated, passing_time)
