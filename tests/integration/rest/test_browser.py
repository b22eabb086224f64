"""The pages of the API in a real browser, below a path prefix of a proxy."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from playwright.async_api import async_playwright
from tests.support.browser import CHROMIUM_OPTIONS
from tests.support.network.prefix_proxy import prefix_proxy
from tests.support.tools import require

if TYPE_CHECKING:
    from tests.support.api import RestApi


@pytest.mark.timeout(600)
@pytest.mark.requires("chromium", "Swagger UI")
async def test_a_visitor_creates_a_pod_from_the_docs_page(api: RestApi) -> None:
    """Below a prefix the page stayed empty, and "Try it out" sent a body that was rejected."""
    async with prefix_proxy(api.address) as url, async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=require("chromium"), args=CHROMIUM_OPTIONS
        )
        page = await browser.new_page()
        # Swagger UI takes seconds of CPU time to resolve the document, and the machine is busy.
        page.set_default_timeout(240_000)
        problems: list[str] = []
        page.on("console", lambda message: problems.append(message.text))
        page.on("pageerror", lambda error: problems.append(str(error)))
        await page.goto(url)
        await page.click("a[href=docs]")
        operation = page.locator("[id$=-createPod]")
        await operation.locator(".opblock-summary-control").click()
        await operation.locator(".try-out__btn").click()
        await operation.locator(".execute").click()
        status = operation.locator(".live-responses-table tbody .response-col_status")
        assert (await status.inner_text()).split()[0] == "201"
        await browser.close()
    assert problems == []
    assert (await api.client.get("/api/v1/pods/web")).json()["pod"]["labels"] == {"app": "nginx"}
