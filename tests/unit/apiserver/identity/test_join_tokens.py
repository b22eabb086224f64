"""Creating a join token deletes the expired ones."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from structlog.testing import capture_logs
from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.kube.errors import Reason


@pytest.mark.parametrize(
    ("reason", "logged"), [("NotFound", []), ("Conflict", []), ("Forbidden", ["not now"])]
)
async def test_a_failure_to_delete_an_expired_token_is_logged(
    monkeypatch: pytest.MonkeyPatch, reason: Reason, logged: list[str]
) -> None:
    """Any error was ignored, so expired tokens piled up unnoticed."""

    async def reject(*_: object) -> None:
        raise StatusError(reason, "not now")

    create = Request("POST", "/decube/v1/node-tokens", {"ttlSeconds": 60})
    async with embedded() as store:
        api = OwnApi(store, with_admission=True)  # Only then do lists wait for earlier writes.
        await api.start()
        await api.registry.create(NAMESPACES, {"metadata": {"name": "kube-system"}}, WriteOptions())
        await api.send(create)
        await api.clock.advance(61)
        monkeypatch.setattr(api.registry, "delete", reject)
        with capture_logs() as logs:
            assert (await api.send(create)).status == 201
    assert [log["error"] for log in logs if log["log_level"] == "warning"] == logged
