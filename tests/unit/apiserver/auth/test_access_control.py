"""Authentication and authorization of requests to a server that is not ready for them."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.orchestrator.token_key import shared_token_key
from tests.support.store.backends import embedded
from tests.support.store.held_watches import HoldingStore
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.access.control import AccessControl, AlwaysOnGuard
from decube.apiserver.auth.access_control import ApiServerAccessControl
from decube.apiserver.auth.node_authorizer import NodeAuthorizer
from decube.apiserver.http.request import ApiRequest
from decube.apiserver.identity.account_tokens import ServiceAccountAuthenticator
from decube.apiserver.identity.revocations import TokenRevocationCache
from decube.config.sections.access import AccessSettings
from decube.kit.errors import Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.objects.codec import UnreadableRows
from decube.registry.cache.listers import ObjectLister

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable


CLUSTER_ROLES = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"


class Scene(NamedTuple):
    api: OwnApi
    control: AccessControl
    copy: HoldingStore
    request_as_service_account: Callable[[], Awaitable[None]]


@asynccontextmanager
async def starting_server() -> AsyncIterator[Scene]:
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        await api.send(Request("POST", ACCOUNTS, {"metadata": {"name": "a"}}))
        issued = await api.send(Request("POST", f"{ACCOUNTS}/a/token", {"spec": {}}))
        accounts = ServiceAccountAuthenticator(
            shared_token_key(),
            ObjectLister(store, api.watch_caches, api.clock),
            TokenRevocationCache(store, api.clock),
            api.clock,
        )
        copy = HoldingStore(store)
        control = AccessControl(copy, copy, UnreadableRows(), AccessSettings(), pytest.fail)
        access = ApiServerAccessControl(
            AlwaysOnGuard(control), accounts, NodeAuthorizer(api.watch_caches)
        )
        scope = {
            "method": "GET",
            "raw_path": b"/apis",
            "query_string": b"",
            "headers": [(b"authorization", f"Bearer {issued.item['status']['token']}".encode())],
            "client": None,
        }
        request = ApiRequest(scope, pytest.fail)

        async def send() -> None:
            access.authorize_non_resource_url(await access.authenticate_request(request), request)

        running = asyncio.create_task(control.run())
        try:
            yield Scene(api, control, copy, send)
        finally:
            await cancel_and_wait(running)


@pytest.fixture(autouse=True)
def _no_time_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("decube.access.control._INITIAL_SYNC_S_MAX", None)
    monkeypatch.setattr("decube.access.freshness._RESPONSE_S_MAX", None)


async def test_a_service_account_waits_for_the_roles_and_for_a_restore() -> None:
    """After each restart, operators got 503 until the roles were loaded, and dropped Events."""
    async with starting_server() as scene:
        await scene.request_as_service_account()
        scene.control.pause()
        with pytest.raises(Unavailable, match="being restored"):
            await scene.request_as_service_account()


async def test_a_request_waits_for_roles_that_are_late(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy server rejected all requests once a role had taken 0.3 s to reach its cache."""
    monkeypatch.setattr("decube.access.freshness._LATE_S_MAX", WAIT_S_MAX)
    async with starting_server() as scene:
        await scene.request_as_service_account()
        authorizer = await scene.control.authorization()
        scene.copy.delivers.clear()
        await scene.api.send(Request("POST", CLUSTER_ROLES, {"metadata": {"name": "new"}}))
        await asyncio.to_thread(wait_until, lambda: authorizer.is_behind, "the role is late")
        asyncio.get_running_loop().call_soon(scene.copy.delivers.set)
        await scene.request_as_service_account()


async def test_a_standby_does_not_authorize_a_service_account_by_old_roles(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Unlike other users, it kept a revoked permission until the next periodic comparison."""
    monkeypatch.setattr("decube.access.freshness._LATE_S_MAX", 0)
    async with starting_server() as scene:
        await scene.request_as_service_account()
        scene.control.is_standby = lambda: True
        await scene.request_as_service_account()
        scene.copy.delivers.clear()
        await scene.api.send(Request("POST", CLUSTER_ROLES, {"metadata": {"name": "new"}}))
        with pytest.raises(Unavailable, match="copy of tokens and roles is old"):
            await scene.request_as_service_account()
