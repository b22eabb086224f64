"""Sign-ins of the web page at a real identity provider over HTTPS, and their renewal."""

from __future__ import annotations

import asyncio
import threading
from contextlib import asynccontextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import parse_qs, urlsplit

import httpx
import pytest
from tests.support.access.authentication import authenticating
from tests.support.access.oidc_issuer import DISCOVERY, OidcIssuer
from tests.support.access.oidc_provider import CLIENT, SECRET, OidcProvider, oidc_provider
from tests.support.api import rest_server
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.access.authentication.issuers.configuration import (
    AuthenticationConfiguration,
    ClaimMappings,
    Issuer,
    JwtAuthenticator,
    PrefixedClaim,
    WebClient,
)
from decube.access.authentication.jwt import parse_jwt
from decube.access.web_sessions import WebSession, WebSessions
from decube.kit.errors import Invalid, Unauthenticated, Unavailable
from decube.kit.ids import RandomIds
from decube.web.sign_ins import RETRY_INTERVAL_S, SignIns
from decube.web.types import SignInReturn, SignInStarted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

    from decube.kit.clock import ManualClock

PAGE = "http://decube.example/"


class Page(NamedTuple):
    """A server, seen from its page."""

    sign_ins: SignIns
    sessions: WebSessions
    clock: ManualClock
    provider: OidcProvider

    async def code(self, started: SignInStarted) -> str:
        """Go to the provider as a browser does, accept, and return the code in the address."""
        async with httpx.AsyncClient(verify=False) as client:  # noqa: S501 - the browser's part
            form = (await client.get(started.address)).text
        target = urlsplit(form.partition("href='")[2].partition("'")[0].replace("&amp;", "&"))
        assert parse_qs(target.query)["state"] == [started.state]
        return parse_qs(target.query)["code"][0]

    async def sign_in(self, **changed: str) -> WebSession:
        """Sign in. `changed` are fields that the page brings back otherwise."""
        started = await self.sign_ins.start(self.provider.url, PAGE)
        fields = {
            "issuer": self.provider.url,
            "page": PAGE,
            "code": await self.code(started),
            "nonce": started.nonce,
            "verifier": started.verifier,
        }
        return await self.sign_ins.finish(SignInReturn(**{**fields, **changed}), "192.0.2.1")

    async def token(self, session: WebSession) -> str:
        """Return the token that a session now stands for."""
        found = await self.sessions.find(f"Bearer {session.token}".encode())
        return found.authorization.decode().removeprefix("Bearer ")


@pytest.fixture
def provider(tmp_path: Path) -> Iterator[OidcProvider]:
    with oidc_provider(tmp_path) as opened:
        opened.redirect = PAGE
        yield opened


@pytest.fixture
async def page(provider: OidcProvider, tmp_path: Path) -> AsyncIterator[Page]:
    async with serving(provider, tmp_path) as opened:
        yield opened


@asynccontextmanager
async def serving(provider: OidcProvider, directory: Path) -> AsyncIterator[Page]:
    secret = directory / "secret"
    secret.write_text(f"{SECRET}\n")
    issuer = Issuer(
        url=provider.url,
        audiences=("decube",),
        certificate_authority=provider.ca_pem,
        web_client=WebClient(client_id=CLIENT, client_secret_file=str(secret)),
    )
    mappings = ClaimMappings(username=PrefixedClaim(claim="sub", prefix=""))
    configuration = AuthenticationConfiguration(
        api_version="apiserver.config.k8s.io/v1",
        kind="AuthenticationConfiguration",
        jwt=(JwtAuthenticator(issuer=issuer, claim_mappings=mappings),),
    )
    async with embedded() as store, authenticating(store, configuration) as server:
        provider.now = server.clock.now
        sessions = WebSessions(server.clock, RandomIds())
        sign_ins = SignIns(
            configuration, lambda: server.authenticator, sessions, server.clock, RandomIds()
        )
        yield Page(sign_ins, sessions, server.clock, provider)


async def test_a_session_stands_for_the_token_of_the_provider(page: Page) -> None:
    claims = parse_jwt(await page.token(await page.sign_in())).claims
    assert (claims["iss"], claims["sub"]) == (page.provider.url, "ada")


async def test_the_endpoint_for_tokens_may_have_a_query(page: Page) -> None:
    """Azure AD B2C names its policy there."""
    discovery = page.provider.pages[DISCOVERY]
    assert isinstance(discovery, dict)
    discovery["token_endpoint"] += "?p=sign_in"
    discovery["token_endpoint_auth_methods_supported"] = None
    assert await page.token(await page.sign_in())


@pytest.mark.parametrize(
    ("changed", "reason"),
    [
        ({"verifier": "x" * 43}, "rejected the sign-in: invalid_grant"),
        ({"nonce": "of another tab"}, "is for another sign-in"),
        ({"code": "stolen"}, "rejected the sign-in"),
    ],
)
async def test_a_code_is_worth_nothing_without_what_its_tab_keeps(
    page: Page, changed: dict[str, str], reason: str
) -> None:
    with pytest.raises(Unauthenticated, match=reason):
        await page.sign_in(**changed)


async def test_a_session_outlives_its_tokens(page: Page) -> None:
    page.provider.lifetime = timedelta(minutes=5)
    session = await page.sign_in()
    first = await page.token(session)
    await page.clock.advance(240)
    assert await page.token(session) == first
    await page.clock.advance(40)
    second = await page.token(session)
    assert second != first
    assert (await page.token(session), page.provider.renewals) == (second, 1)


async def test_a_session_ends_when_the_provider_ends_it(page: Page) -> None:
    session = await page.sign_in()
    page.provider.end_session()
    await page.clock.advance(3600)
    with pytest.raises(Unauthenticated, match="the session was ended"):
        await page.token(session)
    with pytest.raises(Unauthenticated, match="has ended"):
        await page.token(session)


async def test_a_silent_provider_interrupts_a_session_only_after_its_token(page: Page) -> None:
    session = await page.sign_in()
    first = await page.token(session)
    page.provider.is_broken = True
    await page.clock.advance(3580)
    assert await page.token(session) == first
    await page.clock.advance(60)
    with pytest.raises(Unavailable, match="cannot reach 127"):
        await page.token(session)
    page.provider.is_broken = False
    await page.clock.advance(RETRY_INTERVAL_S)
    assert await page.token(session) != first


async def test_a_sign_out_does_not_need_the_provider(page: Page) -> None:
    """It failed with the renewal of an expired token, and the session outlasted the outage."""
    session = await page.sign_in()
    page.provider.is_broken = True
    await page.clock.advance(3600)
    async with (
        embedded() as store,
        rest_server(store, sessions=page.sessions) as (server, _),
        httpx.AsyncClient(timeout=WAIT_S_MAX) as client,
    ):
        response = await client.delete(
            f"http://{server.address}/api/v1/web/sessions",
            headers={"authorization": f"Bearer {session.token}"},
        )
    assert response.json() == {"deleted": True}
    with pytest.raises(Unauthenticated, match="has ended"):
        await page.token(session)


async def test_requests_share_a_renewal_that_fails_slowly(
    page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The pause counted from the start of an attempt, so each request waited for its own."""
    session = await page.sign_in()
    await page.clock.advance(3600)
    loop, attempts = asyncio.get_running_loop(), []

    def fail_slowly(*_: object) -> tuple[int, object]:
        attempts.append(1)
        asyncio.run_coroutine_threadsafe(page.clock.advance(RETRY_INTERVAL_S), loop).result()
        return 504, {}

    monkeypatch.setattr(page.provider, "_tokens", fail_slowly)
    errors = await asyncio.gather(*(page.token(session) for _ in range(3)), return_exceptions=True)
    assert ([type(error) for error in errors], len(attempts)) == ([Unavailable] * 3, 1)


async def test_sign_ins_do_not_queue_behind_a_silent_provider(
    page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each waited for the timeouts of all earlier ones, and so did renewals."""
    respond, arrivals, all_arrived = OidcIssuer.respond, [], threading.Event()

    def respond_to_all(issuer: OidcIssuer, request: BaseHTTPRequestHandler) -> None:
        arrivals.append(request)
        if len(arrivals) >= 3:
            all_arrived.set()
        all_arrived.wait(WAIT_S_MAX)
        respond(issuer, request)

    monkeypatch.setattr(OidcIssuer, "respond", respond_to_all)
    await asyncio.gather(*(page.sign_ins.start(page.provider.url, PAGE) for _ in range(3)))


async def test_a_session_ends_with_access_control(
    page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each request of the page renewed the token and got a 409, for up to 12 hours."""
    session = await page.sign_in()
    monkeypatch.setattr(page.sign_ins, "_authenticator", lambda: None)
    await page.clock.advance(3600)
    with pytest.raises(Unauthenticated, match="access control is off"):
        await page.token(session)


async def test_a_null_refresh_token_is_none(page: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    """The sign-in failed, as if the provider had responded without tokens."""
    tokens = page.provider._tokens
    monkeypatch.setattr(
        page.provider, "_tokens", lambda *sent: (200, {**tokens(*sent)[1], "refresh_token": None})
    )
    assert await page.token(await page.sign_in())


async def test_a_malformed_page_is_invalid(page: Page) -> None:
    """The bracket caused an internal error."""
    with pytest.raises(Invalid):
        await page.sign_ins.start(page.provider.url, "http://[/?")


async def test_a_wrong_clock_is_named(page: Page) -> None:
    page.provider.clock_error = timedelta(hours=-2)
    with pytest.raises(Unauthenticated, match="clock of this server is 7200 s ahead of"):
        await page.sign_in()


async def test_a_provider_that_cannot_be_reached_is_named(tmp_path: Path) -> None:
    with oidc_provider(tmp_path) as provider:
        pass
    async with serving(provider, tmp_path) as page:
        with pytest.raises(Unavailable, match=r"cannot reach 127.*refused"):
            await page.sign_ins.start(provider.url, PAGE)
