"""Signed tokens that were exchanged for another credential end with it."""

from __future__ import annotations

from datetime import timedelta

import pytest
from tests.support.access.authentication import Server, authenticating
from tests.support.store.backends import embedded

from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.access.authentication.jwt import parse_jwt
from decube.access.authentication.signed_tokens.types import (
    TTL_S_DEFAULT,
    NewSignedToken,
    SignedTokenRequest,
)
from decube.access.users import ADMINISTRATORS, User
from decube.kit.errors import Denied, Unauthenticated

ADA = TokenSpec(user="ada", groups=("developers",))


async def exchange(server: Server, origin: User) -> NewSignedToken:
    """Return a signed token for the user of a credential."""
    request = SignedTokenRequest(user=origin.name, groups=origin.groups, origin=origin)
    return await server.signed.issue(request)


async def test_a_signed_token_is_for_the_same_user(server: Server) -> None:
    known = await server.user((await server.tokens.create(ADA)).text)
    new = await exchange(server, known)
    user = await server.user(new.text)
    assert (user.name, user.groups) == (known.name, known.groups)
    assert (user.method, user.credential) == ("signed-token", new.id)


async def test_a_revoked_token_ends_those_that_came_from_it() -> None:
    async with embedded() as store, authenticating(store) as one, authenticating(store) as other:
        tokens = [await one.tokens.create(ADA) for _ in range(2)]
        [ended, kept] = [(await exchange(one, new.token.user)).text for new in tokens]
        for server in (one, other):
            assert (await server.user(ended)).name == "ada"
        await one.tokens.revoke(tokens[0].token.metadata.name)
        for server in (one, other):
            await server.settled()
            for _ in range(2):
                with pytest.raises(Unauthenticated, match="came was revoked"):
                    await server.user(ended)
            assert (await server.user(kept)).name == "ada"


async def test_a_signed_token_works_where_its_origin_is_not_known_yet() -> None:
    """A server that has not received the new bearer token reads it from the store."""
    async with embedded() as store, authenticating(store) as one, authenticating(store) as other:
        new = await one.tokens.create(ADA)
        text = (await exchange(one, new.token.user)).text
        # The first call can come before the event of the watch.
        assert (await other.user(text)).name == "ada"
        assert (await other.signed.verify_uncached(parse_jwt(text))).user.name == "ada"


@pytest.mark.parametrize(("rest_s", "ttl_s"), [(600, 590), (24 * 3600, TTL_S_DEFAULT)])
async def test_a_signed_token_does_not_outlive_its_origin(
    server: Server, rest_s: int, ttl_s: int
) -> None:
    origin = (await server.tokens.create(ADA, timedelta(seconds=rest_s))).token.user
    new = await exchange(server, origin)
    assert new.ttl_s == ttl_s
    assert (await server.user(new.text)).expires_at_s <= origin.expires_at_s


async def test_a_credential_in_its_last_seconds_is_not_exchanged(server: Server) -> None:
    origin = (await server.tokens.create(ADA, timedelta(seconds=9))).token.user
    with pytest.raises(Unauthenticated, match="expires in a few seconds"):
        await exchange(server, origin)


async def test_short_lived_credentials_are_not_exchanged(server: Server) -> None:
    """Otherwise a chain of signed tokens would never end."""
    first = await exchange(server, User(name="bob", method="certificate"))
    second = await server.user(first.text)
    for origin in (second, User(name="sso:eve", groups=("staff ",), method="jwt")):
        with pytest.raises(Denied, match="can be exchanged"):
            await exchange(server, origin)


async def test_the_owner_gets_a_signed_token(server: Server) -> None:
    owner = User(name="system:owner", groups=(ADMINISTRATORS,), method="socket")
    assert ADMINISTRATORS in (await server.user((await exchange(server, owner)).text)).groups
