"""A sign-in at an identity provider in a real browser, with the page below a prefix of a proxy."""

from __future__ import annotations

import asyncio
import re
from contextlib import asynccontextmanager, contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING

import httpx
import pytest
import yaml
from playwright.async_api import async_playwright
from tests.support.access.oidc_provider import CLIENT, SECRET, oidc_provider
from tests.support.browser import CHROMIUM_OPTIONS
from tests.support.cli import Cli
from tests.support.network.prefix_proxy import prefix_proxy
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.kit.net.addresses import parse_address

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from playwright.async_api import Page, WebSocket
    from tests.support.access.oidc_provider import OidcProvider

pytestmark = pytest.mark.requires("chromium")


def configured(provider: OidcProvider, directory: Path) -> Path:
    """Write the file that names the provider."""
    (directory / "secret").write_text(SECRET)
    issuer = {
        "url": provider.url,
        "audiences": ["decube"],
        "clockLeeway": "0s",
        "certificateAuthority": provider.ca_pem,
        "webClient": {"clientID": CLIENT, "clientSecretFile": "secret"},
    }
    mappings = {
        "username": {"claim": "sub", "prefix": ""},
        "groups": {"claim": "groups", "prefix": "sso:"},
    }
    content = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AuthenticationConfiguration",
        "jwt": [{"issuer": issuer, "claimMappings": mappings}],
    }
    file = directory / "authentication.yaml"
    file.write_text(yaml.safe_dump(content))
    return file


@contextmanager
def protected(provider: OidcProvider, directory: Path) -> Iterator[Orchestrator]:
    """Run a server whose users come from the provider, and let its developers read."""
    file = configured(provider, directory)
    with Orchestrator(directory, DECUBE_ACCESS_AUTHENTICATION_FILE=str(file)) as node:
        node.ensure_started()
        cli = Cli(
            {"DECUBE_ADDRESS": node.rest_address, "HOME": str(directory)},
            reason="it prepares the users of the page",
        )
        assert cli("access", "init", "--user", "root", "--yes").returncode == 0
        assert cli("access", "grant", "view", "--group", "sso:developers").returncode == 0
        # On a busy machine, a browser needs more than the default TTL to start and sign in.
        assert cli("leases", "create", "worker-1", "--ttl", "1h").returncode == 0
        yield node


@asynccontextmanager
async def visiting(url: str, addresses: list[str]) -> AsyncIterator[Page]:
    """Open a page, and note each address that the browser shows."""
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=require("chromium"), args=CHROMIUM_OPTIONS
        )
        context = await browser.new_context(ignore_https_errors=True)
        context.set_default_timeout(WAIT_S_MAX * 1000)
        page = await context.new_page()
        page.on("framenavigated", lambda frame: addresses.append(frame.url))
        await page.goto(url)
        yield page
        await browser.close()


async def test_a_user_of_a_provider_signs_in_and_is_back_where_it_began(tmp_path: Path) -> None:
    addresses: list[str] = []
    with oidc_provider(tmp_path) as provider, protected(provider, tmp_path) as node:
        async with (
            prefix_proxy(parse_address(node.rest_address)) as url,
            visiting(f"{url}#/leases", addresses) as page,
        ):
            provider.redirect = url
            await page.get_by_role("link", name="Sign in").last.click()
            await page.get_by_role("button", name="Continue with 127.0.0.1").click()
            await page.get_by_role("link", name="Continue as ada").click()
            await page.get_by_text("worker-1").wait_for()
            assert page.url == f"{url}#/leases"
            stored = await page.evaluate("JSON.stringify(sessionStorage)")
            async with page.expect_response("**/web/sessions") as signed_out:
                await page.get_by_role("button", name="Sign out").click()
            assert await (await signed_out.value).json() == {"deleted": True}
            await page.get_by_text("Sign in to see this").wait_for()
        jwt = r"eyJ[\w-]+\.eyJ"  # a random state can contain the first three characters
        assert not re.search(jwt, stored), "the token of the provider stays on the server"
        assert not [address for address in addresses if re.search(rf"{jwt}|\bdcw_", address)]


async def test_failed_sign_ins_say_why(tmp_path: Path) -> None:
    with oidc_provider(tmp_path) as provider, protected(provider, tmp_path) as node:
        url = provider.redirect = f"http://{node.rest_address}/"
        async with visiting(f"{url}#/sign-in", []) as page:
            begin = page.get_by_role("button", name="Continue with 127.0.0.1")
            alert = page.get_by_role("alert")
            await begin.click()
            await page.get_by_role("link", name="Cancel").click()
            assert "rejected the sign-in: Ada said no" in await alert.inner_text()

            await page.goto(f"{url}?code=of-a-stranger&state=guessed")
            assert "did not begin in this tab" in await alert.inner_text()
            assert page.url == f"{url}#/sign-in"

            provider.clock_error = timedelta(hours=-2)
            await begin.click()
            await page.get_by_role("link", name="Continue as ada").click()
            assert re.search(r"clock of this server is 72\d\d s ahead", await alert.inner_text())


async def sign_in(page: Page) -> None:
    await page.get_by_role("main").get_by_role("link", name="Sign in").click()
    await page.get_by_role("button", name="Continue with 127.0.0.1").click()
    await page.get_by_role("link", name="Continue as ada").click()
    await page.get_by_text("Signed in as ada").wait_for()


async def test_streams_outlast_tokens_but_not_groups(tmp_path: Path) -> None:
    """Logs and terminals ended with the ID token of their start, although it had been renewed."""
    with oidc_provider(tmp_path) as provider, protected(provider, tmp_path) as node:
        url = provider.redirect = f"http://{node.rest_address}/"
        # Each request renews the token, and a pause of this length during one ends the session.
        provider.lifetime = timedelta(seconds=25)
        async with visiting(f"{url}#/kubernetes/core/services", []) as page:
            sockets: list[WebSocket] = []
            page.on("websocket", lambda socket: sockets.append(socket))  # noqa: PLW0108 - no builtin
            await sign_in(page)
            await page.get_by_role("link", name="kubernetes").wait_for()
            streams = [
                next(socket for socket in reversed(sockets) if path in socket.url)
                for path in ("/api/v1/live", "/kubernetes/api/v1/services")
            ]
            expired = provider.now() + provider.lifetime + timedelta(seconds=1)
            await asyncio.to_thread(wait_until, lambda: provider.now() > expired, "tokens expire")
            assert [stream.is_closed() for stream in streams] == [False, False]
            provider.groups = []
            await page.get_by_text("cannot watch resource").wait_for()


async def test_an_edit_outlasts_a_restart_and_the_visit_to_the_provider(tmp_path: Path) -> None:
    """The end of a session dropped all unsaved edits. Later, a rounded number was a conflict."""
    large = 2**53 + 1
    with oidc_provider(tmp_path) as provider, protected(provider, tmp_path) as node:
        node.kubectl("create", "rolebinding", "edit", "--clusterrole=cluster-admin", "--user=ada")
        spec = {"terminationGracePeriodSeconds": large, "containers": [{"name": "a", "image": "a"}]}
        template = {"kind": "PodTemplate", "metadata": {"name": "a"}, "template": {"spec": spec}}
        node.kubectl("create", "-f", "-", given=yaml.safe_dump({"apiVersion": "v1", **template}))
        url = provider.redirect = f"http://{node.rest_address}/"
        editor = f"{url}#/kubernetes/core/podtemplates/default/a?tab=yaml"
        async with visiting(editor, []) as page:
            await sign_in(page)
            await page.get_by_role("button", name="Discard").wait_for()
            await page.get_by_text(str(large)).click()
            await page.keyboard.press("End")
            await page.keyboard.type("0")
            await page.goto(f"{url}#/create")
            await page.get_by_role("heading", name="Create from YAML").wait_for()
            await page.locator(".cm-content").fill("half-written")
            node.kill()
            node.ensure_started()
            await sign_in(page)
            await page.get_by_text("half-written").wait_for()
            assert "half-written" not in await page.evaluate("JSON.stringify(sessionStorage)")
            await page.goto(editor)
            await page.get_by_role("button", name="Review changes").click()
            await page.locator("ins").get_by_text(f"{large}0").wait_for()
            assert "someone else" not in await page.get_by_role("dialog").inner_text()


async def test_a_secret_is_not_stored_for_the_visit_to_the_provider(tmp_path: Path) -> None:
    with oidc_provider(tmp_path) as provider, protected(provider, tmp_path) as node:
        node.kubectl("create", "rolebinding", "edit", "--clusterrole=cluster-admin", "--user=ada")
        url = provider.redirect = f"http://{node.rest_address}/"
        async with visiting(f"{url}#/create", []) as page:
            await sign_in(page)
            await page.locator(".cm-content").fill("kind: Secret # hunter2")
            node.kill()
            node.ensure_started()
            await sign_in(page)
            assert "hunter2" not in await page.locator(".cm-content").inner_text()


def test_an_unreachable_provider_is_a_problem_of_a_healthy_server(tmp_path: Path) -> None:
    """Only the log said why none of its users could sign in."""
    with oidc_provider(tmp_path) as provider:
        provider.status = 503
        with protected(provider, tmp_path) as node:
            cli = Cli(
                {"DECUBE_ADDRESS": node.rest_address, "HOME": str(tmp_path)},
                reason="it prepares the users of the page",
            )
            created = cli("access", "tokens", "create", "eve", "--group", "sso:developers")
            url = f"http://{node.rest_address}/api/v1/problems"
            headers = {"Authorization": f"Bearer {created.stdout.strip()}"}
            wait_until(
                lambda: "responds with 503" in httpx.get(url, headers=headers).text, "it is listed"
            )
            assert cli("health").returncode == 0
