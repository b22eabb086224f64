"""The web page in a real browser, which finds its faults."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Literal
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import sync_playwright
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser, ConsoleMessage, Page

_RULES: Final = {"runOnly": ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"]}


@contextmanager
def browser() -> Iterator[Browser]:
    """Run a browser without a window."""
    chromium = require("chromium")
    with sync_playwright() as playwright:
        # Its own sandbox does not work for root and in containers.
        options = ["--no-sandbox", "--disable-background-networking"]
        running = playwright.chromium.launch(executable_path=chromium, args=options)
        yield running
        running.close()


@contextmanager
def visit(
    running: Browser, address: str, colour: Literal["light", "dark"] = "light"
) -> Iterator[Page]:
    """Open the page of a server. Fails if it reports an error, or asks another host."""
    context = running.new_context(color_scheme=colour)
    page = context.new_page()
    problems: list[str] = []
    page.on("console", lambda message: _keep(message, problems))
    page.on("pageerror", lambda error: problems.append(str(error)))
    page.on("request", lambda request: _check_host(request.url, address, problems))
    page.goto(f"http://{address}/")
    yield page
    context.close()
    if problems:
        pytest.fail("\n".join(problems))


def _keep(message: ConsoleMessage, problems: list[str]) -> None:
    # The browser also logs that the server rejected what a user typed.
    if "status of 400" not in message.text:
        problems.append(f"{message.type}: {message.text} {message.location['url']}")


def _check_host(url: str, address: str, problems: list[str]) -> None:
    if urlsplit(url).scheme != "data" and urlsplit(url).netloc != address:
        problems.append(f"a request to {url}")


def accessibility_problems(page: Page) -> list[str]:
    """Return what axe-core finds in the page, by WCAG 2.2 AA."""
    page.evaluate(require("axe-core").read_text())
    found = page.evaluate("rules => axe.run(document, rules)", _RULES)
    return [
        f"{violation['id']}: {violation['nodes'][0]['target']} "
        f"{violation['nodes'][0]['failureSummary']}"
        for violation in found["violations"]
    ]
