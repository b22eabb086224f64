"""The provisioner of simulated volumes outlasts an outage of the server."""

from __future__ import annotations

import asyncio
from typing import Any
lazy from collections.abc import AsyncIterator

import pytest

from decube.agent.simulation.provisioner import run_provisioner
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.errors import error_from_status
from decube.kit.tasks import cancel_and_wait


class RestartingApi(KubernetesClient):
    """An empty API that fails its first request with a `Status` of this reason."""

    def __init__(self, reason: str) -> None:
        self.reason = reason
        self.is_down = True
        self.created: asyncio.Queue[str] = asyncio.Queue()

    async def pages(self, path: str, *_: object) -> AsyncIterator[Any]:  # type: ignore[override]
        """Serve a list."""
        yield await self.call("GET", path)

    async def call(self, method: str, path: str, body: Any = None, **_: str) -> Any:  # noqa: ANN401
        """Serve a request."""
        if self.is_down:
            self.is_down = False
            raise error_from_status({"reason": self.reason})
        if method == "POST":
            self.created.put_nowait(body["kind"])
        elif "storageclasses" not in path:
            await asyncio.Future()
        return {"items": [], "metadata": {}}


@pytest.mark.parametrize("reason", ["ServiceUnavailable", "TooManyRequests", "InternalError"])
async def test_the_default_class_is_created_after_an_outage(reason: str) -> None:
    """It was tried only once, and all claims stayed pending."""
    api = RestartingApi(reason)
    provisioner = asyncio.create_task(run_provisioner(api))
    assert await api.created.get() == "StorageClass"
    await cancel_and_wait(provisioner)
