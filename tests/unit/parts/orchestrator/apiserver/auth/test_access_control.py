"""Authentication and authorization of requests to a server that is not ready for them."""

from __future__ import annotations

import asyncio

import pytest
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.orchestrator.token_key import shared_token_key
from tests.support.store.backends import embedded

from decube.access.control import AccessControl, AlwaysOnGuard
from decube.config.sections.access import AccessSettings
from decube.kit.errors import Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.objects.codec import UnreadableRows
from decube.parts.orchestrator.apiserver.auth.access_control import ApiServerAccessControl
from decube.parts.orchestrator.apiserver.auth.node_authorizer import NodeAuthorizer
from decube.parts.orchestrator.apiserver.http.request import ApiRequest
from decube.parts.orchestrator.identity.account_tokens import ServiceAccountAuthenticator
from decube.parts.orchestrator.identity.revocations import TokenRevocationCache
from decube.parts.orchestrator.registry.cache.listers import ObjectLister

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"


async def test_a_service_account_waits_for_the_roles_and_for_a_restore(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """After each restart, operators got 503 until the roles were loaded, and dropped Events."""
    monkeypatch.setattr(f"{AccessControl.__module__}._INITIAL_SYNC_S_MAX", None)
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
        control = AccessControl(store, store, UnreadableRows(), AccessSettings(), pytest.fail)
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

        running = asyncio.create_task(control.run())
        try:
            access.authorize_non_resource_url(await access.authenticate_request(request), request)
            control.pause()
            with pytest.raises(Unavailable, match="being restored"):
                await access.authenticate_request(request)
        finally:
            await cancel_and_wait(running)
