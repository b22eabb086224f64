"""A service account token that was accepted before is checked again with each request."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.orchestrator.token_key import shared_token_key
from tests.support.store.backends import embedded

from decube.apiserver.identity.account_tokens import ServiceAccountAuthenticator
from decube.apiserver.identity.revocations import TokenRevocationCache
from decube.kit.errors import Unauthenticated
from decube.kube.kinds import SERVICE_ACCOUNTS
from decube.registry.cache.listers import ObjectLister

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
CREATE = Request("POST", ACCOUNTS, {"metadata": {"name": "a"}})
Accepted = tuple[OwnApi, ServiceAccountAuthenticator, str]


@pytest.fixture
async def accepted() -> AsyncIterator[Accepted]:
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        await api.send(CREATE)
        issued = await api.send(Request("POST", f"{ACCOUNTS}/a/token", {"spec": {}}))
        token = issued.item["status"]["token"]
        accounts = ServiceAccountAuthenticator(
            shared_token_key(),
            ObjectLister(store, api.watch_caches, api.clock),
            TokenRevocationCache(store, api.clock),
            api.clock,
        )
        identified = await accounts.authenticate_token(token)
        assert identified is not None
        assert identified.user.name == "system:serviceaccount:default:a"
        yield api, accounts, token


async def test_an_accepted_token_expires(accepted: Accepted) -> None:
    api, accounts, token = accepted
    await api.clock.advance(2 * 3600)
    with pytest.raises(Unauthenticated, match="has expired"):
        await accounts.authenticate_token(token)


async def test_an_accepted_token_is_not_for_another_audience(accepted: Accepted) -> None:
    _, accounts, token = accepted
    with pytest.raises(Unauthenticated, match="it is for the audiences"):
        await accounts.authenticate_token(token, ["vault"])


async def test_an_accepted_token_is_not_for_a_new_account_of_its_name(accepted: Accepted) -> None:
    api, accounts, token = accepted
    await api.send(Request("DELETE", f"{ACCOUNTS}/a"))
    revision = int((await api.send(CREATE)).item["metadata"]["resourceVersion"])
    await api.watch_caches.for_kind(SERVICE_ACCOUNTS).cache.wait_until(revision)
    for _ in range(2):
        with pytest.raises(Unauthenticated, match="does not exist any more"):
            await accounts.authenticate_token(token)


async def test_a_finalizer_does_not_keep_a_token_valid(accepted: Accepted) -> None:
    """Tokens of a deleted account or pod worked for as long as it was terminating."""
    api, accounts, token = accepted
    held = {"metadata": {"name": "a", "finalizers": ["example.com/hold"]}}
    await api.send(Request("PUT", f"{ACCOUNTS}/a", held))
    deleted = await api.send(Request("DELETE", f"{ACCOUNTS}/a"))
    revision = int(deleted.item["metadata"]["resourceVersion"])
    await api.watch_caches.for_kind(SERVICE_ACCOUNTS).cache.wait_until(revision)
    await api.clock.advance(59)
    assert await accounts.authenticate_token(token)
    await api.clock.advance(2)
    with pytest.raises(Unauthenticated, match="has been deleted"):
        await accounts.authenticate_token(token)


async def test_a_legacy_token_with_the_claims_of_a9347073_stays_valid(accepted: Accepted) -> None:
    api, accounts, _ = accepted
    uid = (await api.send(Request("GET", f"{ACCOUNTS}/a"))).item["metadata"]["uid"]
    names = {"namespace": "default", "secret.name": "a", "service-account.name": "a"}
    claims = {
        f"kubernetes/serviceaccount/{name}": value
        for name, value in {**names, "service-account.uid": uid}.items()
    }
    subject = "system:serviceaccount:default:a"
    token = accounts.key.sign({"iss": "kubernetes/serviceaccount", "sub": subject, **claims})
    secret = {"metadata": {"name": "a"}, "stringData": {"token": token}}
    await api.send(Request("POST", "/api/v1/namespaces/default/secrets", secret))
    identified = await accounts.authenticate_token(token)
    assert identified is not None
    assert (identified.user.name, identified.user.uid) == (subject, uid)
