"""The routes of the server itself, and headers of all responses."""

from __future__ import annotations

import json
import re
import shlex
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.integration.rest.test_pods import PODS, create, rejection
from tests.support.api import ANY_PORT, NODE, rest_api
from tests.support.tools import require

from decube.cli.command_list import app
from decube.daemon.api.page import COMMANDS
from decube.serving.rest.dependencies import RestOptions
from decube.serving.rest.openapi.docs_page import ASSETS, STATIC
from decube.web.files import is_complete, start_modules, version

if TYPE_CHECKING:
    from tests.support.api import RestApi


async def test_health_contains_the_time_and_leadership(api: RestApi) -> None:
    response = await api.client.get("/health")
    body = response.json()
    assert response.status_code == 200
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", body.pop("timestamp"))
    assert body == {"status": "healthy", "is_leader": True}


@pytest.mark.parametrize("path", ["/health", PODS, "/docs", "/metrics", "/no/such/route"])
async def test_head_is_get_without_the_body(api: RestApi, path: str) -> None:
    whole, head = await api.client.get(path), await api.client.head(path)
    assert head.status_code == whole.status_code
    assert head.headers["content-type"] == whole.headers["content-type"]
    assert int(head.headers["content-length"]) > 0
    assert head.content == b""


@pytest.mark.parametrize("path", ["/health", "/node/info", PODS, f"{PODS}/absent", "/no/route"])
async def test_json_ends_with_a_newline(api: RestApi, path: str) -> None:
    lines = (await api.client.get(path)).text.splitlines(keepends=True)
    assert [line[-1] for line in lines] == ["\n"]


async def test_the_index_contains_existing_paths(api: RestApi) -> None:
    index = (await api.client.get("/")).json()
    assert (index.pop("name"), index.pop("version")) == ("DeCube", NODE.info.version)
    for path in index.values():
        assert (await api.client.get(path)).status_code == 200


async def test_node_info_contains_all_facts(api: RestApi) -> None:
    body = (await api.client.get("/node/info")).json()
    assert body == json.loads(msgspec.json.encode(NODE.info))
    assert body.keys() >= {"node_id", "version", "is_leader", "leader_addr", "address", "role"}


async def test_metrics_count_requests_by_status(api: RestApi) -> None:
    await create(api, "a")
    await api.client.get(f"{PODS}/a")
    await api.client.get(f"{PODS}/b")
    await api.client.get("/no/such/route")
    text = (await api.client.get("/metrics")).text
    counted = 'decube_http_requests_total{method="GET",route="%s",status="%s"} 1.0'
    assert counted % ("/api/v1/pods/{name}", 200) in text
    assert counted % ("/api/v1/pods/{name}", 404) in text
    assert counted % ("none", 404) in text
    assert "decube_http_request_duration_seconds_bucket" in text


async def test_clients_cannot_add_labels_to_metrics(api: RestApi) -> None:
    for number in range(20):
        await api.client.get(f"/made/up/{number}")
        await api.client.get(f"{PODS}/p{number}")
    text = (await api.client.get("/metrics")).text
    assert "made" not in text
    assert "p19" not in text


async def test_an_unknown_route_is_not_found(api: RestApi) -> None:
    for path in ("/api", "/api/v1/pods/a/b", "/docs/../../etc/passwd", "/%00"):
        rejection(await api.client.get(path), 404, "unknown_route")


async def test_the_error_for_an_unsupported_method_names_the_allowed_ones(api: RestApi) -> None:
    response = await api.client.patch(f"{PODS}/a")
    error = rejection(response, 405, "method_not_allowed")
    assert {"GET", "PUT", "DELETE"} <= set(error["details"]["allowed"])
    assert set(response.headers["allow"].split(", ")) == set(error["details"]["allowed"])


async def test_options_names_every_method_of_a_path(api: RestApi) -> None:
    """Paths with one handler did not name HEAD, and `*` was an unknown route."""
    for path, methods in (
        ("/health", "GET, HEAD, OPTIONS"),
        (PODS, "GET, HEAD, POST, OPTIONS"),
        (f"{PODS}/a", "DELETE, GET, HEAD, PUT, OPTIONS"),
        ("/api/v1/leases/a/renew", "POST, OPTIONS"),
    ):
        response = await api.client.options(path)
        assert (response.status_code, response.content) == (204, b"")
        assert "content-length" not in response.headers
        assert set(response.headers["allow"].split(", ")) == set(methods.split(", "))


async def test_a_response_has_the_clients_request_id_or_a_new_one(api: RestApi) -> None:
    made = [(await api.client.get("/health")).headers["x-request-id"] for _ in range(2)]
    assert made[0] != made[1]
    sent = {"X-Request-ID": "trace-1/a=b"}
    assert (await api.client.get("/none", headers=sent)).headers["x-request-id"] == "trace-1/a=b"


@pytest.mark.parametrize("sent", ["", "x" * 129, "a b", 'a"b', "ä".encode()])
async def test_a_malformed_request_id_is_replaced(api: RestApi, sent: str | bytes) -> None:
    response = await api.client.get("/health", headers={"X-Request-ID": sent})
    assert re.fullmatch(r"[0-9a-f]{24}", response.headers["x-request-id"])


@pytest.mark.parametrize(
    "host", ["localhost", "localhost:8080", "127.0.0.1:1", "[::1]:8080", "a.localhost", "LOCALHOST"]
)
async def test_names_of_loopback_are_accepted(api: RestApi, host: str) -> None:
    assert (await api.client.get("/health", headers={"Host": host})).status_code == 200


@pytest.mark.parametrize(
    "host", ["evil.example", "evil.example:8080", "localhost.evil.example", "10.0.0.1", "[::2]"]
)
async def test_other_names_are_rejected_on_loopback(api: RestApi, host: str) -> None:
    rejection(await api.client.get("/health", headers={"Host": host}), 421, "wrong_host")


async def test_an_allowed_host_is_accepted() -> None:
    options = RestOptions(listen=ANY_PORT, allowed_hosts=("decube.example",))
    async with rest_api(options) as api:
        response = await api.client.get("/health", headers={"Host": "decube.example:80"})
        assert response.status_code == 200


@pytest.mark.parametrize(
    ("accept", "is_page"),
    [
        ("text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8", True),
        ("text/html", True),
        ("TEXT/HTML; q=0.5, */*; q=0.1", True),
        ("text/*", True),
        (None, False),
        ("*/*", False),
        ("application/json", False),
        ("application/json, text/html", False),
        ("application/json, text/html;q=0.9", False),
        ("text/html;q=0, */*", False),
        ("image/png", False),
    ],
)
async def test_the_index_is_a_page_for_browsers(
    api: RestApi, accept: str | None, *, is_page: bool
) -> None:
    """A browser showed one line of JSON. Programs still get it."""
    headers = {} if accept is None else {"Accept": accept}
    if accept is None:
        del api.client.headers["Accept"]
    response = await api.client.get("/", headers=headers)
    assert response.status_code == 200
    assert response.headers["content-type"].startswith("text/html") == is_page
    assert response.headers["vary"] == "Accept"


async def test_the_index_page_has_the_servers_name_and_links(api: RestApi) -> None:
    page = await api.client.get("/", headers={"Accept": "text/html"})
    for text in ("Healthy", f"version {NODE.info.version}", NODE.info.node_id):
        assert text in page.text
    links = re.findall(r'(?:src|href)="([^":#]+)"', page.text)
    names = start_modules() if is_complete() else ()
    files = {f"web/{version()}/{name}" for name in names}
    assert set(links) == {
        "docs",
        "openapi.json",
        "health",
        "metrics",
        "node/info",
        "manual/",
        *files,
    }
    for link in links:
        assert (await api.client.get(f"/{link}")).status_code == 200
    nonce = page.text.partition('<style nonce="')[2].partition('"')[0]
    assert nonce
    assert f"style-src 'self' 'nonce-{nonce}'" in page.headers["content-security-policy"]


def test_the_commands_on_the_index_page_exist() -> None:
    for command, _ in COMMANDS:
        arguments = shlex.split(command)
        function, bound, _ = app.parse_args(arguments, exit_on_error=False)
        assert function is not None, command
        assert bound.arguments is not None


@pytest.mark.parametrize("path", ["/", "/docs"])
async def test_pages_have_only_relative_links(api: RestApi, path: str) -> None:
    """Below a path prefix of a proxy, the links of `/docs` led to the root of the site."""
    page = await api.client.get(path, headers={"Accept": "text/html"})
    assert not re.findall(r'(?:src|href)="/', page.text)
    assert 'url: "openapi.json"' in (await api.client.get("/docs/start.js")).text
    assert (await api.client.get("/openapi.json")).json()["servers"] == [{"url": "."}]
    slash = await api.client.get("/docs/", follow_redirects=False)
    assert (slash.status_code, slash.headers["location"]) == (307, "../docs")


async def test_browsers_can_cache_files_of_the_docs_page(api: RestApi) -> None:
    """Browsers downloaded 1.7 MB again with each visit."""
    first = await api.client.get("/docs/start.js")
    again = await api.client.get("/docs/start.js", headers={"If-None-Match": first.headers["etag"]})
    assert again.status_code == 304


async def test_the_docs_page_needs_no_other_site(api: RestApi) -> None:
    page = await api.client.get("/docs")
    assert page.status_code == 200
    assert page.headers["content-type"].startswith("text/html")
    assert "://" not in page.text
    for part in re.findall(r'(?:src|href)="([^":]+)"', page.text):
        assert (await api.client.get(f"/{part}")).status_code == 200, part


async def test_the_docs_page_has_the_files_of_the_build(api: RestApi) -> None:
    require("Swagger UI")
    for name in ASSETS:
        response = await api.client.get(f"/docs/{name}")
        assert response.content == (STATIC / name).read_bytes()
    assert "swagger-ui-bundle.js" in (await api.client.get("/docs")).text


async def test_an_unknown_file_of_the_docs_page_is_not_found(api: RestApi) -> None:
    for name in ("VERSION", "..%2Fapp.py", "app.py"):
        assert (await api.client.get(f"/docs/{name}")).status_code == 404
