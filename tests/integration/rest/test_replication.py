"""The routes of replication on a server without a role."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from tests.support.api import RestApi

PATH = "/api/v1/replication"


async def test_a_server_without_a_role_has_the_role_none(api: RestApi) -> None:
    state = (await api.client.get(PATH)).json()
    assert (state["role"], state["term"], state["peers"]) == ("none", 0, [])
    assert state["revision"] == (await api.store.status()).revision


@pytest.mark.parametrize("command", ["promote", "demote"])
async def test_a_server_without_a_role_cannot_change_it(api: RestApi, command: str) -> None:
    response = await api.client.post(f"{PATH}/{command}")
    assert response.status_code == 409
    assert "replication.role" in response.json()["error"]["message"]
