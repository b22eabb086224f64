"""Signed tokens: short-lived, for one audience, verified by every server of the store."""

from __future__ import annotations

import asyncio
import json

import pytest
from joserfc import jwt
from joserfc.jwk import ECKey
from tests.support.access.authentication import Server, authenticating
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until_asleep

from decube.access.authentication.bearer_tokens.service import BearerTokens
from decube.access.authentication.jwt import parse_jwt
from decube.access.authentication.signed_tokens.keys import DAYS_MAX, SIGNING_KEYS
from decube.access.authentication.signed_tokens.service import SignedTokens
from decube.access.authentication.signed_tokens.types import SignedTokenRequest
from decube.access.users import AUTHENTICATED
from decube.kit.clock import ManualClock
from decube.kit.errors import Invalid, Unauthenticated
from decube.kit.ids import RandomIds
from decube.objects.codec import UnreadableRows
from decube.store.types import KeyRange, Put, RangeRequest, Txn

NODE = SignedTokenRequest(user="system:node:one", groups=("system:nodes",))
DAY_S = 24 * 3600
LONG = SignedTokenRequest(user="job", ttl_s=DAY_S)


async def test_every_server_verifies_a_token() -> None:
    async with embedded() as store, authenticating(store) as one, authenticating(store) as other:
        token = (await one.signed.issue(NODE)).text
        for server in (one, other):
            user = await server.user(token)
            assert (user.name, user.method) == ("system:node:one", "signed-token")
            assert user.groups == ("system:nodes", AUTHENTICATED)
        # A server that does not know the key yet reads it.
        assert (await other.signed.verify_uncached(parse_jwt(token))).user.name == "system:node:one"


async def test_a_token_expires(server: Server) -> None:
    token = (await server.signed.issue(NODE)).text
    await server.user(token)
    await server.pass_time(3600 + 11)
    with pytest.raises(Unauthenticated, match="expired"):
        await server.user(token)


async def test_a_token_for_another_audience_is_rejected(server: Server) -> None:
    token = (await server.signed.issue(SignedTokenRequest(user="job", audience="registry"))).text
    with pytest.raises(Unauthenticated, match="audience"):
        await server.user(token)


async def test_keys_rotate_daily_with_an_overlap() -> None:
    clock, ids = ManualClock(), RandomIds()
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        bearer = BearerTokens(store, UnreadableRows(), clock=clock, ids=ids)
        signed = SignedTokens(store, UnreadableRows(), bearer, clock=clock, ids=ids)
        keys = signed.keys
        work = [tasks.create_task(each) for each in (keys.cache.run(), keys.run())]
        names, previous = set(), (await signed.issue(LONG)).text
        for _ in range(DAYS_MAX + 2):
            await wait_until_asleep(clock)
            await clock.advance(DAY_S - 1)
            await wait_until_asleep(clock)
            await keys.cache.wait_until((await store.status()).revision)
            # The key of yesterday still verifies the token that it signed.
            assert signed.verify(parse_jwt(previous)) is not None
            previous = (await signed.issue(LONG)).text
            names.add(parse_jwt(previous).key_id)
        for _ in range(3):  # a round does not see the keys that it has just created
            await wait_until_asleep(clock)
            await clock.advance(600)
            await wait_until_asleep(clock)
            await keys.cache.wait_until((await store.status()).revision)
        assert (len(names), len(keys.cache)) == (DAYS_MAX + 2, DAYS_MAX)
        for task in work:
            task.cancel()


async def test_a_token_signed_by_another_key_is_rejected(server: Server) -> None:
    real = (await server.keys.current()).name
    now_s = int(server.clock.now().timestamp())
    claims = {"iss": "decube", "sub": "root", "aud": "decube", "exp": now_s + 60}
    for kid in (real, "2025-12-31", "../tokens/x", "", "\udcff"):
        forged = jwt.encode({"alg": "ES256", "kid": kid}, claims, ECKey.generate_key("P-256"))
        with pytest.raises(Unauthenticated, match="signature"):
            await server.user(forged)


@pytest.mark.parametrize(
    ("request_", "field"),
    [
        (SignedTokenRequest(user=""), "user"),
        (SignedTokenRequest(user="job", groups=("system:unauthenticated",)), "groups"),
        (SignedTokenRequest(user="job", audience=""), "audience"),
        (SignedTokenRequest(user="job", ttl_s=DAY_S + 1), "expires_in_seconds"),
        (SignedTokenRequest(user="job", ttl_s=0), "expires_in_seconds"),
    ],
)
async def test_an_impossible_token_is_rejected(
    server: Server, request_: SignedTokenRequest, field: str
) -> None:
    with pytest.raises(Invalid) as rejected:
        await server.signed.issue(request_)
    assert rejected.value.field == field


async def test_neither_the_store_nor_representations_have_a_private_key(server: Server) -> None:
    """The private keys were stored in plain text, where clients of the etcd port read them."""
    key = await server.keys.current()
    (row,) = (await server.store.range(RangeRequest(range=SIGNING_KEYS.scope()))).kvs
    assert b"PUBLIC KEY" in row.value
    assert "PRIVATE KEY" not in f"{row.value!r} {key}"
    token = (await server.signed.issue(NODE)).text
    assert token not in repr(parse_jwt(token))


async def test_a_private_key_of_an_earlier_version_signs_nothing_and_is_deleted() -> None:
    exposed, clock = ECKey.generate_key("P-256"), ManualClock()
    name = f"{clock.now():%Y-%m-%d}"
    row = {
        "metadata": {"name": name},
        "spec": {"privateKey": exposed.as_pem(private=True).decode()},
    }
    key = f"{SIGNING_KEYS.root}{name}".encode()
    claims = {"iss": "decube", "sub": "root", "aud": "decube", "exp": clock.now().timestamp() + 60}
    forged = jwt.encode({"alg": "ES256", "kid": name}, claims, exposed)
    async with embedded() as store:
        await store.txn(Txn(success=(Put(key, json.dumps(row).encode()),)))
        async with authenticating(store, clock=clock) as server:
            await server.settled()
            assert not (await store.range(RangeRequest(range=KeyRange(key)))).kvs
            await store.txn(Txn(success=(Put(key, json.dumps(row).encode()),)))
            await server.settled()
            with pytest.raises(Unauthenticated, match="signature"):
                await server.user(forged)


async def test_a_token_outlives_the_server_that_signed_it() -> None:
    async with embedded() as store:
        async with authenticating(store) as first:
            token = (await first.signed.issue(NODE)).text
        async with authenticating(store) as second:
            assert (await second.user(token)).name == NODE.user
