"""A server that has just started serves valid tokens.

It used to report that it was ready, and then respond with 503 until its caches had synced.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.access.control import AccessControl
from decube.access.guard import RequestCredentials
from decube.access.users import OWNER
from decube.api.access_control.part import AccessPart
from decube.api.access_control.tokens import Tokens
from decube.api.access_control.types import TokenDraft
from decube.config.sections.access import AccessSettings
from decube.kit.errors import Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.objects.codec import UnreadableRows

if TYPE_CHECKING:
    from decube.store.protocol import Store


async def starting_server(store: Store) -> tuple[AccessControl, RequestCredentials]:
    """Return access control that does not run yet, and the credentials of the user `ada`."""
    settings = AccessSettings(insecure_open_routes=True)
    control = AccessControl(store, store, UnreadableRows(), settings, pytest.fail)
    token = await Tokens(store, UnreadableRows(), control).create(OWNER, TokenDraft(name="ada"))
    control.keep()
    return control, RequestCredentials(f"Bearer {token.text}", None, "127.0.0.1")


async def test_an_early_request_waits_for_the_caches() -> None:
    async with embedded() as store:
        control, credentials = await starting_server(store)
        request = control.authenticate(credentials)
        running = asyncio.create_task(control.run())
        user = await request
        assert user.name == "ada"
        assert control.rules_of(user, "default")
        await cancel_and_wait(running)


async def test_a_server_is_ready_once_the_caches_have_synced() -> None:
    async with embedded() as store:
        control, credentials = await starting_server(store)
        running = asyncio.create_task(control.run())
        await AccessPart(store, UnreadableRows(), control, "embedded").wait_until_ready()
        assert control.authenticate(credentials).name == "ada"
        await cancel_and_wait(running)


async def test_a_request_is_rejected_if_the_caches_never_sync(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("decube.access.control._INITIAL_SYNC_S_MAX", 0.01)
    async with embedded() as store:
        control, credentials = await starting_server(store)
        with pytest.raises(Unavailable, match="does not know the permissions"):
            await control.authenticate(credentials)
