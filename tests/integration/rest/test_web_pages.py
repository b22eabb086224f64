"""Which web pages of other origins may call the API."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.rest.test_pods import PODS, rejection
from tests.support.api import ANY_PORT, rest_api

from decube.serving.rest.dependencies import RestOptions

if TYPE_CHECKING:
    from tests.support.api import RestApi

ORIGIN = "https://page.example"


async def test_no_web_page_of_another_origin_may_read_by_default(api: RestApi) -> None:
    origin = {"Origin": "https://page.example"}
    assert "access-control-allow-origin" not in (await api.client.get(PODS, headers=origin)).headers
    asked = await api.client.options(
        PODS, headers={**origin, "Access-Control-Request-Method": "POST"}
    )
    assert "access-control-allow-origin" not in asked.headers


async def test_pages_of_configured_origins_may_call() -> None:
    options = RestOptions(listen=ANY_PORT, cors_origins=("https://page.example",))
    async with rest_api(options) as api:
        origin = {"Origin": "https://page.example"}
        for path, status in ((PODS, 200), ("/none", 404)):
            response = await api.client.get(path, headers=origin)
            assert response.status_code == status
            assert response.headers["access-control-allow-origin"] == "https://page.example"
        asked = await api.client.options(
            f"{PODS}/a",
            headers={
                **origin,
                "Access-Control-Request-Method": "PUT",
                "Access-Control-Request-Headers": "content-type,if-match",
            },
        )
        assert asked.status_code < 300
        assert "PUT" in asked.headers["access-control-allow-methods"]
        other = await api.client.get(PODS, headers={"Origin": "https://other.example"})
        assert "access-control-allow-origin" not in other.headers
        none = await api.client.get(PODS)
        # Otherwise a cache gives one origin the response to another.
        for responded in (response, asked, other, none):
            assert responded.headers.get_list("vary") == ["Origin"]


async def test_responses_are_equal_when_every_origin_is_allowed() -> None:
    async with rest_api(RestOptions(listen=ANY_PORT, cors_origins=("*",))) as api:
        response = await api.client.get(PODS, headers={"Origin": "https://page.example"})
        assert response.headers["access-control-allow-origin"] == "*"
        assert "vary" not in response.headers


async def test_configured_headers_may_be_sent() -> None:
    """A page could not send `Authorization`, which a proxy with a login needs."""
    options = RestOptions(listen=ANY_PORT, cors_origins=("*",), cors_headers=("X-Token",))
    async with rest_api(options) as api:
        asked = await api.client.options(PODS, headers=preflight("GET", "x-token, accept"))
        assert asked.status_code == 204
        assert asked.headers["access-control-allow-headers"] == "x-token"
        assert asked.headers["access-control-allow-origin"] == "*"
        error = rejection(
            await api.client.options(PODS, headers=preflight("GET", "x-other")), 400, "invalid"
        )
        assert "x-other" in error["message"]
        assert "api.rest.cors_headers" in error["message"]


async def test_authorization_may_be_sent_by_default() -> None:
    async with rest_api(RestOptions(listen=ANY_PORT, cors_origins=(ORIGIN,))) as api:
        asked = await api.client.options(PODS, headers=preflight("GET", "authorization"))
        assert "authorization" in asked.headers["access-control-allow-headers"]


async def test_a_rejected_preflight_is_an_error_of_the_api() -> None:
    """The response was plain text without the cause."""
    async with rest_api(RestOptions(listen=ANY_PORT, cors_origins=(ORIGIN,))) as api:
        for headers, field in (
            (preflight("PATCH"), "Access-Control-Request-Method"),
            (preflight("GET", "x-a"), "Access-Control-Request-Headers"),
            ({**preflight("GET"), "Origin": "https://other.example"}, "Origin"),
        ):
            asked = await api.client.options(PODS, headers=headers)
            assert rejection(asked, 400, "invalid")["details"]["field"] == field
            assert asked.headers["vary"] == "Origin"


@pytest.mark.parametrize(
    ("origin", "is_allowed"),
    [
        ("https://a.page.example", True),
        ("https://page.example", False),
        ("https://a.page.example.evil.example", False),
        ("https://axpagexexample", False),
    ],
)
async def test_an_origin_with_a_wildcard_matches_only_its_own_names(
    origin: str, *, is_allowed: bool
) -> None:
    options = RestOptions(listen=ANY_PORT, cors_origins=("https://*.page.example",))
    async with rest_api(options) as api:
        response = await api.client.get("/health", headers={"Origin": origin})
        assert ("access-control-allow-origin" in response.headers) == is_allowed


def preflight(method: str, headers: str = "") -> dict[str, str]:
    asked = {"Origin": ORIGIN, "Access-Control-Request-Method": method}
    return {**asked, **({"Access-Control-Request-Headers": headers} if headers else {})}
