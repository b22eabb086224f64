from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING

import pytest
from tests.support.clouds.digitalocean import TOKEN
from tests.support.network.http_server import responding

from decube.etcd_clusters.discovery.digitalocean import TaggedDroplets
from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.discovery.settings import DiscoverySettings
from decube.kit.clock import ManualClock
from decube.kit.errors import Invalid, Unavailable

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler

    from tests.support.clouds.digitalocean import DigitalOcean

    from decube.etcd_clusters.discovery.discovery import Discovery


def opened(url: str, *tags: str, token: str = TOKEN) -> Discovery:
    settings = DiscoverySettings(type="digitalocean/tags", matches=dict.fromkeys(tags, ""))
    return open_discovery(settings, 7980, {"ACCESS_TOKEN": token, "DIGITALOCEAN_API_URL": url})


async def test_all_pages_are_read(droplets: DigitalOcean) -> None:
    droplets.page_size = 2
    for number in range(5):
        droplets.add("etcd", private=f"10.0.0.{number}")
    found = await opened(droplets.url, "etcd").find()
    assert found == tuple(f"10.0.0.{number}:7980" for number in range(5))


async def test_droplets_need_all_tags_in_any_case(droplets: DigitalOcean) -> None:
    droplets.add("etcd", "Blue", private="10.0.0.1")
    droplets.add("etcd", private="10.0.0.2")
    droplets.add("blue", private="10.0.0.3")
    assert await opened(droplets.url, "ETCD", "blue").find() == ("10.0.0.1:7980",)


async def test_the_private_address_is_preferred(droplets: DigitalOcean) -> None:
    droplets.add("etcd", public="192.0.2.1", private="10.0.0.1")
    droplets.add("etcd", public="192.0.2.2", v6="2001:db8::2")
    droplets.add("etcd", v6="2001:db8::3")
    droplets.add("etcd", private="10.0.0.4", status="off")
    droplets.add("etcd", status="new")
    found = await opened(droplets.url, "etcd").find()
    assert found == ("10.0.0.1:7980", "192.0.2.2:7980", "[2001:db8::3]:7980")


async def test_a_rejected_token_is_invalid_and_not_printed(droplets: DigitalOcean) -> None:
    with pytest.raises(Invalid, match="rejects the access token") as rejected:
        await opened(droplets.url, "etcd", token="wrong").find()  # noqa: S106
    assert "wrong" not in str(rejected.value)


async def test_no_request_is_made_before_the_limit_allows_it(droplets: DigitalOcean) -> None:
    clock = ManualClock()
    discovery = TaggedDroplets(droplets.url, TOKEN, ("etcd",), 7980, clock)
    droplets.status = 429
    with pytest.raises(Unavailable, match="accepts no more requests for 29 s") as rejected:
        await discovery.find()
    assert rejected.value.retry_after_s == 29
    droplets.status = 200
    await clock.advance(20)
    with pytest.raises(Unavailable, match="accepts no more requests for 9 s"):
        await discovery.find()
    await clock.advance(9)
    assert await discovery.find() == ()


async def test_the_token_is_not_sent_elsewhere(droplets: DigitalOcean) -> None:
    """A redirect would take the token along."""

    def redirect(request: BaseHTTPRequestHandler) -> None:
        request.send_response(302)
        request.send_header("location", f"{droplets.url}{request.path}")
        request.end_headers()

    with responding(redirect) as address, pytest.raises(Unavailable, match="responds with 302"):
        await opened(f"http://{address}", "etcd").find()


async def test_other_tasks_run_during_a_request(droplets: DigitalOcean) -> None:
    droplets.add("etcd", private="10.0.0.1")
    asked, response = threading.Event(), threading.Event()

    def respond(request: BaseHTTPRequestHandler) -> None:
        asked.set()
        response.wait()
        droplets.respond(request)

    with responding(respond) as address:
        found = asyncio.create_task(opened(f"http://{address}", "etcd").find())
        # The response is sent only if this task runs too.
        await asyncio.to_thread(asked.wait)
        response.set()
        assert await found == ("10.0.0.1:7980",)
