"""Bearer tokens: created once, found by their hash, expired, revoked."""

from __future__ import annotations

from datetime import timedelta

import msgspec
import pytest
from tests.support.access.authentication import Server, authenticating
from tests.support.store.backends import embedded

from decube.access.authentication.bearer_tokens.types import TOKENS, Token, TokenSpec
from decube.access.authentication.signed_tokens.service import revoke_all_tokens
from decube.access.authentication.signed_tokens.types import SignedTokenRequest
from decube.access.users import ADMINISTRATORS, AUTHENTICATED
from decube.kit.errors import Invalid, Unauthenticated
from decube.store.types import Put, RangeRequest, Txn

ADA = TokenSpec(user="ada", groups=("developers",), note="laptop", created_by="root")


async def test_a_token_identifies_its_user(server: Server) -> None:
    new = await server.tokens.create(ADA)
    user = await server.user(new.text)
    assert (user.name, user.groups) == ("ada", ("developers", AUTHENTICATED))
    assert (user.method, user.credential) == ("token", new.token.metadata.name)


async def test_the_store_and_representations_have_no_secret(server: Server) -> None:
    new = await server.tokens.create(ADA)
    secret = new.text.split("_", 2)[2]
    request = RangeRequest(range=TOKENS.scope())
    rows = await server.store.range(request)
    assert len(rows.kvs) == 1
    assert secret not in f"{rows} {new} {new.token} {await server.user(new.text)}"


async def test_a_wrong_secret_is_rejected_like_an_unknown_token(server: Server) -> None:
    new = await server.tokens.create(ADA)
    head, _, secret = new.text.rpartition("_")
    other = "B" if secret.startswith("A") else "A"
    texts = (f"{head}_{other}{secret[1:]}", f"decube_000000000000_{secret}", f"{new.text}A")
    reasons = set()
    for text in texts:
        with pytest.raises(Unauthenticated) as rejected:
            await server.user(text)
        reasons.add(rejected.value.message)
    assert reasons == {"the token is rejected: it is wrong or was revoked"}


async def test_a_token_expires(server: Server) -> None:
    new = await server.tokens.create(ADA, timedelta(hours=1))
    await server.user(new.text)
    await server.pass_time(3600)
    with pytest.raises(Unauthenticated, match="expired"):
        await server.user(new.text)


async def test_a_revoked_token_is_rejected_at_once(server: Server) -> None:
    new = await server.tokens.create(ADA)
    await server.user(new.text)
    assert await server.tokens.revoke(new.token.metadata.name)
    with pytest.raises(Unauthenticated, match="revoked"):
        await server.user(new.text)
    assert not await server.tokens.revoke(new.token.metadata.name)


async def test_a_token_works_on_a_server_whose_cache_lacks_it() -> None:
    async with embedded() as store, authenticating(store) as one, authenticating(store) as other:
        new = await one.tokens.create(ADA)
        # The first call can come before the event of the watch.
        assert (await other.user(new.text)).name == "ada"
        assert (await other.tokens.fetch_user(new.text)).name == "ada"


async def test_a_token_can_be_an_administrator(server: Server) -> None:
    new = await server.tokens.create(TokenSpec(user="root", groups=(ADMINISTRATORS,)))
    assert ADMINISTRATORS in (await server.user(new.text)).groups


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        (TokenSpec(), "user"),
        (TokenSpec(user="system:anonymous"), "user"),
        (TokenSpec(user="a\nb"), "user"),
        (TokenSpec(user="ada", groups=("",)), "groups"),
        (TokenSpec(user="ada", groups=("system:authenticated",)), "groups"),
        (TokenSpec(user="ada", note="x" * 257), "note"),
    ],
)
async def test_an_impossible_token_is_rejected(server: Server, spec: TokenSpec, field: str) -> None:
    with pytest.raises(Invalid) as rejected:
        await server.tokens.create(spec)
    assert rejected.value.field == field


@pytest.mark.parametrize("duration", [timedelta(0), timedelta(days=-1), timedelta.max])
async def test_an_impossible_expiry_is_rejected(server: Server, duration: timedelta) -> None:
    with pytest.raises(Invalid, match="expiry"):
        await server.tokens.create(ADA, duration)


@pytest.mark.parametrize(
    "row",
    [
        "{",
        '{"metadata": {"name": "other"}}',
        '{"metadata": {"name": "ID"}}',
        '{"metadata": {"name": "ID"}, "spec": {"digest": "ä"}}',
        '{"metadata": {"name": "ID"}, "spec": {"expiresAt": "soon"}}',
    ],
)
async def test_an_unreadable_row_identifies_nobody(server: Server, row: str) -> None:
    new = await server.tokens.create(ADA)
    key = server.tokens.objects.key("", new.token.metadata.name)
    value = row.replace("ID", new.token.metadata.name).encode()
    result = await server.store.txn(Txn(success=(Put(key, value),)))
    await server.tokens.cache.wait_until(result.revision)
    with pytest.raises(Unauthenticated):
        await server.user(new.text)


async def test_a_token_that_waits_for_a_finalizer_is_revoked(server: Server) -> None:
    new = await server.tokens.create(ADA)
    await server.tokens.objects.update("", new.token.metadata.name, _with_finalizer)
    await server.tokens.revoke(new.token.metadata.name)
    assert (await server.tokens.list()).items
    with pytest.raises(Unauthenticated, match="revoked"):
        await server.user(new.text)


def _with_finalizer(token: Token) -> Token:
    metadata = msgspec.structs.replace(token.metadata, finalizers=("example.com/wait",))
    return msgspec.structs.replace(token, metadata=metadata)


async def test_the_last_use_is_written_once_an_hour(server: Server) -> None:
    new = await server.tokens.create(ADA)

    async def last_use_after_a_round() -> str:
        await server.user(new.text)
        await server.pass_time(60)
        return (await server.tokens.objects.get("", new.token.metadata.name)).status.last_used_at

    first = await last_use_after_a_round()
    assert first.startswith("2026-01-01T00:01:")
    assert await last_use_after_a_round() == first
    await server.pass_time(3600)
    assert await last_use_after_a_round() > first


async def test_all_tokens_can_be_ended(server: Server) -> None:
    texts = [(await server.tokens.create(ADA)).text for _ in range(3)]
    texts.append((await server.signed.issue(SignedTokenRequest(user="service"))).text)
    assert await revoke_all_tokens(server.store) == 3
    await server.settled()
    for text in texts:
        with pytest.raises(Unauthenticated):
            await server.user(text)
