"""The web page in a real browser, which finds its faults."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Literal
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import expect, sync_playwright
from tests.support.tools import require
from tests.support.waiting import WAIT_S_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser, ConsoleMessage, Page

_RULES: Final = {"runOnly": ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"]}
_DISABLED_FEATURES: Final = (
    # The address bar of each window has pages and processes of its own.
    "InitialWebUI",
    "PreloadTopChromeWebUI",
    "SpareRendererForSitePerProcess",
    "WebUIOmniboxAimPopup",
    "WebUIOmniboxPopup",
    # Playwright disables these, but Chromium takes only the last list.
    "AimEnabled",
    "AvoidCorsURLLoaderRestartOnRedirect",
    "AvoidUnnecessaryBeforeUnloadCheckSync",
    "DestroyProfileOnBrowserClose",
    "HttpsFirstBalancedModeAutoEnable",
    "HttpsUpgrades",
    "LensOverlay",
    "MediaRouter",
    "NetworkTimeServiceQuerying",
    "OptimizationHints",
    "PaintHolding",
    "PreconnectToSearch",
    "ThirdPartyStoragePartitioning",
)
CHROMIUM_OPTIONS: Final = (
    # Its own sandbox does not work for root and in containers.
    "--no-sandbox",
    "--disable-background-networking",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
    # An emulated GPU takes more CPU time than drawing without one.
    "--disable-gpu",
    "--disable-software-rasterizer",
    f"--disable-features={','.join(_DISABLED_FEATURES)}",
)


@contextmanager
def browser() -> Iterator[Browser]:
    """Run a browser without a window."""
    chromium = require("chromium")
    # Playwright's assertions wait for 5 s, in which a busy machine may not load a page.
    expect.set_options(timeout=WAIT_S_MAX * 1000)
    with sync_playwright() as playwright:
        running = playwright.chromium.launch(executable_path=chromium, args=CHROMIUM_OPTIONS)
        # Its other waits end after 30 s, just when the page repeats a request that was denied.
        running.on("context", lambda context: context.set_default_timeout(WAIT_S_MAX * 1000))
        yield running
        running.close()


@contextmanager
def visit(
    running: Browser, address: str, colour: Literal["light", "dark"] = "light"
) -> Iterator[Page]:
    """Open the page of a server. Fails if it reports an error, or asks another host."""
    context = running.new_context(color_scheme=colour)
    page = context.new_page()
    with checked(page, address):
        page.goto(f"http://{address}/")
        yield page
        context.close()


@contextmanager
def checked(page: Page, address: str) -> Iterator[None]:
    """Fail if a page reports an error within the block, or asks another host."""
    problems: list[str] = []
    listeners = {
        "console": lambda message: _keep(message, problems),
        "pageerror": lambda error: problems.append(str(error)),
        "request": lambda request: _check_host(request.url, address, problems),
    }
    for event, listener in listeners.items():
        page.on(event, listener)
    yield
    for event, listener in listeners.items():
        page.remove_listener(event, listener)
    if problems:
        pytest.fail("\n".join(problems))


def _keep(message: ConsoleMessage, problems: list[str]) -> None:
    # The browser also logs that the server rejected what a user typed.
    is_rejected = "status of 400" in message.text
    # A diagnosis can be on its way while a test deletes its object.
    is_late = "status of 404" in message.text and "/decube/v1/why/" in message.location["url"]
    # The manual's search has a field with `autofocus`, and links lead to sections.
    is_harmless = message.text.startswith("Autofocus processing was blocked")
    # A view that is left closes its streams, also those that are still connecting.
    is_left = "closed before the connection is established" in message.text
    if not (is_rejected or is_late or is_harmless or is_left):
        problems.append(f"{message.type}: {message.text} {message.location['url']}")


def _check_host(url: str, address: str, problems: list[str]) -> None:
    if urlsplit(url).scheme != "data" and urlsplit(url).netloc != address:
        problems.append(f"a request to {url}")


def accessibility_problems(page: Page) -> list[str]:
    """Return what axe-core finds in the page, by WCAG 2.2 AA."""
    if not page.evaluate("'axe' in window"):
        page.evaluate(require("axe-core").read_text())
    found = page.evaluate(
        "async (rules) => (await axe.run(document, rules)).violations",
        {**_RULES, "resultTypes": ["violations"]},
    )
    return [
        f"{violation['id']}: {violation['nodes'][0]['target']} "
        f"{violation['nodes'][0]['failureSummary']}"
        for violation in found
    ]
