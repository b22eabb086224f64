"""Followed logs and watches continue after a broken connection, within a limit."""

from __future__ import annotations

import itertools
import ssl
import threading
from contextlib import closing, contextmanager
from datetime import datetime, timedelta
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, urlsplit

import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519
from tests.support.access.certificates import self_signed
from tests.support.network.http_server import responding, send

from decube.client import http_client
from decube.client.kubernetes import reconnection
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import watch_object
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.kubernetes.list_watch import ListWatch
from decube.client.kubernetes.pod_streams import follow_log
from decube.client.rest import RestClient
from decube.kit.clock import SystemClock
from decube.kit.errors import Denied, Internal, Unavailable
from decube.kube.kinds import PODS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

LINES = [(1, b"one\n"), (2, b"2 a\r\n"), (2, b"\n"), (2, b"2 a\r\n"), (3, b"no line break")]
LOG = b"".join(b"2026-01-01T00:00:00.00000%d000Z %b" % line for line in LINES)


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconnection, "_RETRY_S", 0)


@contextmanager
def client_of(respond: Callable[[BaseHTTPRequestHandler], None]) -> Iterator[KubernetesClient]:
    def serve(request: BaseHTTPRequestHandler) -> None:
        return send(request, b"ok") if "/readyz" in request.path else respond(request)

    with responding(serve) as address:
        config = ClientConfig(RestClient(address, 1.0).destination, "", "")
        with closing(KubernetesClient(config)) as api:
            yield api


async def follow(
    respond: Callable[[BaseHTTPRequestHandler], None], previous: bytes = b"", **query: str
) -> bytes:
    """Follow a log. `previous` is that of the container's previous instance."""

    def serve(request: BaseHTTPRequestHandler) -> None:
        if "previous=true" not in request.path:
            respond(request)
        elif not previous:
            send(request, b'{"kind":"Status","reason":"BadRequest"}', 400)
        else:
            is_tail = "tailLines=1" in request.path
            send(request, previous.splitlines()[-1] if is_tail else previous)

    with client_of(serve) as api:
        reconnector = reconnection.Reconnector(api, print)
        chunks = follow_log(api, ("a", "b"), {"follow": "true", **query}, reconnector)
        return b"".join([chunk async for chunk in chunks])


def send_log(request: BaseHTTPRequestHandler, size: int, log: bytes = LOG) -> None:
    request.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(log), log[:size]))


@pytest.mark.parametrize("query", [{}, {"timestamps": "true"}])
async def test_a_log_can_break_after_any_byte(query: dict[str, str]) -> None:
    """`decube logs -f` ended when the server restarted."""
    sizes, queries = iter(range(len(LOG) + 1)), []

    def respond(request: BaseHTTPRequestHandler) -> None:
        queries.append(dict(parse_qsl(urlsplit(request.path).query)))
        send_log(request, next(sizes))

    expected = LOG if query else b"".join(text for _, text in LINES)
    assert await follow(respond, tailLines="9", **query) == expected
    assert "tailLines" not in queries[-1]
    # A later line of the other stream can have an earlier timestamp.
    assert queries[-1]["sinceTime"] == "2025-12-31T23:59:59.000003+00:00"


async def test_the_loss_of_an_agent_is_reported_as_such(capsys: pytest.CaptureFixture[str]) -> None:
    """`decube logs -f` said that it could not reach the server."""
    sizes = iter([1, 0, 0, len(LOG)])
    failure = b'{"kind":"Status","reason":"ServiceUnavailable","message":"no agent"}'

    def respond(request: BaseHTTPRequestHandler) -> None:
        return send_log(request, size) if (size := next(sizes)) else send(request, failure, 503)

    await follow(respond)
    assert capsys.readouterr().out == "no agent; trying again\n"


async def test_an_outage_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconnection, "_OUTAGE_S_MAX", 0.05)
    with pytest.raises(Unavailable, match="cannot reach"):
        await follow(lambda request: send_log(request, 1))


async def test_a_log_must_open_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """`decube logs -f` waited forever for a server that never responded."""
    monkeypatch.setattr(http_client, "_STREAM_OPEN_TIMEOUT_S", 0.01)
    monkeypatch.setattr(reconnection, "_OUTAGE_S_MAX", 0)
    is_done = threading.Event()
    with client_of(lambda _: is_done.wait(60)) as api:
        reconnector = reconnection.Reconnector(api, print)
        with pytest.raises(Unavailable, match="did not respond in time"):
            await anext(follow_log(api, ("a", "b"), {"follow": "true"}, reconnector))
        is_done.set()


@pytest.mark.parametrize("is_log", [True, False], ids=["log", "watch"])
@pytest.mark.parametrize(("status", "outages"), [(503, 1), (200, 2)])
async def test_only_an_open_stream_ends_an_outage(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    status: int,
    outages: int,
    *,
    is_log: bool,
) -> None:
    """Each attempt that was slow to fail began a new outage, so they had no limit."""
    monkeypatch.setattr(reconnection, "_STABLE_S", -1)
    statuses = iter([200, 503, status, 503, 403])

    def respond(request: BaseHTTPRequestHandler) -> None:
        if (status := next(statuses)) == 200:
            return send_log(request, 0)
        reason = b"Forbidden" if status == 403 else b"ServiceUnavailable"
        return send(request, b'{"kind":"Status","reason":"%b"}' % reason, status)

    async def watch() -> None:
        with client_of(respond) as api:
            await anext(
                ListWatch(api, PODS, "", {}).events(reconnection.Reconnector(api, print), "1")
            )

    with pytest.raises(Denied):
        await (follow(respond) if is_log else watch())
    assert capsys.readouterr().out.count("trying again") == outages


@pytest.mark.parametrize(
    ("previous", "expected"),
    [
        (b"2026-01-01T00:00:01.000000001Z a\n2026-01-01T00:00:02.000000001Z end\n", b"a\nend\n"),
        (b"2026-01-01T00:00:01.000000001Z a\n", b"a\n"),
        (b"2026-01-01T00:00:00.000000001Z earlier\n", b"a\ncurrent\n"),
        (b"unable to retrieve container logs for containerd://1", b"a\ncurrent\n"),
    ],
    ids=["restarted", "restarted silently", "restarted earlier", "removed"],
)
async def test_a_log_stays_with_its_container_instance(previous: bytes, expected: bytes) -> None:
    """After a restart during an outage, the next instance replaced the last lines."""
    first, later = (
        b"2026-01-01T00:00:01.000000001Z a\n",
        b"2026-01-01T00:00:03.000000001Z current\n",
    )
    sizes = iter([len(first), len(first + later)])
    followed = follow(lambda request: send_log(request, next(sizes), first + later), previous)
    assert await followed == expected


@pytest.mark.parametrize(
    "times",
    [
        [
            "00:00:00.000000001Z",
            "00:00:00.000000003Z",
            "00:00:00.000000002Z",
            "00:00:00.000000004Z",
        ],
        ["02:59:59.000000000+02:00", "02:00:00.000000000+01:00", "02:00:01.000000000+01:00"],
    ],
    ids=["stdout and stderr", "end of summer time"],
)
async def test_timestamps_can_be_out_of_order(times: list[str]) -> None:
    """Lines were repeated or lost."""
    log = "".join(f"2026-10-25T{time} line\n" for time in times).encode()
    sizes = itertools.count()
    assert (
        await follow(lambda request: send_log(request, next(sizes), log), timestamps="true") == log
    )


async def test_a_break_before_the_first_line_keeps_the_selection() -> None:
    """`--tail` printed the whole log then, and `--since` none of the earlier lines."""
    queries: list[dict[str, str]] = []

    def respond(request: BaseHTTPRequestHandler) -> None:
        queries.append(dict(parse_qsl(urlsplit(request.path).query)))
        send_log(request, len(LOG) * (len(queries) - 1))

    await follow(respond, tailLines="9", sinceSeconds="3600")
    assert (queries[1].get("tailLines"), "sinceSeconds" in queries[1]) == ("9", False)
    assert datetime.fromisoformat(queries[1]["sinceTime"]) < SystemClock().now() - timedelta(
        hours=1
    )


async def test_a_wait_ends_if_a_ready_server_cannot_list_its_object() -> None:
    """With a broken conversion webhook, `decube wait` tried again until its timeout."""
    failure = b'{"kind":"Status","reason":"InternalError","message":"the webhook failed"}'
    with client_of(lambda request: send(request, failure, 500)) as api:
        versions = watch_object(api, PODS, "a", "b", reconnection.Reconnector(api, pytest.fail))
        with pytest.raises(Internal, match="webhook"):
            await anext(versions)


async def test_an_untrusted_server_ends_the_outage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a new cluster took the address, a watch waited for 5 minutes and hid the reason."""
    monkeypatch.setattr(reconnection, "_OUTAGE_S_MAX", 5)
    pair = self_signed(tmp_path, ed25519.Ed25519PrivateKey.generate())
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    with responding(lambda request: send(request, b"ok"), tls) as address:
        api = KubernetesClient(
            ClientConfig(RestClient(f"https://{address}", 1.0).destination, "", "")
        )
        with pytest.raises(Unavailable, match="is not trusted"):
            async with reconnection.Reconnector(api, print).attempt():
                raise Unavailable("the connection was closed")


@pytest.mark.parametrize(("denials", "probes"), [(2, 3), (99, 4)])
async def test_a_starting_server_may_deny_the_probe(
    monkeypatch: pytest.MonkeyPatch, denials: int, probes: int
) -> None:
    """Until it had read its roles, kube-apiserver denied the watches of all but administrators."""
    monkeypatch.setattr(reconnection, "_DENIED_PROBES_MAX", 3)
    count = itertools.count()

    def respond(request: BaseHTTPRequestHandler) -> None:
        send(request, b"", 403 if next(count) < denials else 200)

    with responding(respond) as address:
        api = KubernetesClient(ClientConfig(RestClient(address, 1.0).destination, "", ""))
        async with reconnection.Reconnector(api, print).attempt():
            raise Unavailable("the connection was closed")
    assert next(count) == probes
