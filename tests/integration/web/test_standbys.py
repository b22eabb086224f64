"""Standbys in the web page of their primary."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING

from tests.support.browser import browser, visit
from tests.support.replication.replicas import Replicas

if TYPE_CHECKING:
    from pathlib import Path


async def test_a_standby_that_stops_needs_attention(tmp_path: Path) -> None:
    """While the primary had no writes, the page showed it as connected."""

    def look(replicas: Replicas) -> None:
        with browser() as running, visit(running, replicas["a"].rest_address) as page:
            page.locator(".card").get_by_text("s late").wait_for()
            page.locator(".card").get_by_role("link", name="Standbys").click()
            page.get_by_text(re.compile(r"revision \d+, [\d.]+ s after")).wait_for()
            page.go_back()
            replicas["b"].kill()
            page.locator(".attention").get_by_text("Disconnected").wait_for()
            # The card hid its errors.
            page.route("**/api/v1/replication", lambda route: route.fulfill(status=400))
            page.reload()
            page.locator(".card").get_by_role("alert").wait_for()

    async with Replicas(tmp_path) as replicas:
        await asyncio.to_thread(look, replicas)
