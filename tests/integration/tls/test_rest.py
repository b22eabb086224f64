"""REST over TLS: trust, refused connections and renewed certificates."""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
import ssl
import threading
import warnings
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from subprocess import DEVNULL, PIPE
from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.integration.rest.test_pods import PODS
from tests.support.access.certificates import Pair, TestCa, listener_tls, replace_pair
from tests.support.api import ANY_PORT, WAIT_S_MAX, rest_server
from tests.support.network.http1 import Connection
from tests.support.store.backends import embedded
from tests.support.tools import require

from decube.serving.certificate import ServerCertificate
from decube.serving.rest.dependencies import RestOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.config.listeners import ClientAuth
    from decube.serving.rest.server import RestServer
    from decube.serving.rest.transport.listener import HttpListener

# The tests create certificates later, so that this time must be in the future.
NOW = datetime.now(UTC) + timedelta(hours=1)  # noqa: TID251 - OpenSSL uses the real clock
OPTIONS = RestOptions(listen=ANY_PORT)
CURL_CANNOT_VERIFY = 60


@dataclass(frozen=True)
class Served:
    """A REST API over TLS, and the CA of its certificate."""

    server: RestServer
    certificate: ServerCertificate
    ca: TestCa

    @property
    def port(self) -> int:
        return self.server.address.port

    @property
    def listener(self) -> HttpListener:
        assert self.server._listener is not None
        return self.server._listener

    def context(self, client: Pair | None = None) -> ssl.SSLContext:
        """Return the TLS settings of a client."""
        context = ssl.create_default_context(cafile=self.ca.ca_file)
        if client is not None:
            context.load_cert_chain(client.cert_file, client.key_file)
        return context

    @asynccontextmanager
    async def connected(self, client: Pair | None = None) -> AsyncIterator[Connection]:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", self.port, ssl=self.context(client)
        )
        try:
            yield Connection(reader, writer)
        finally:
            writer.transport.abort()

    async def curl(self, *arguments: str | Path, path: str = "/health") -> int:
        """Call a route with curl; return the exit code."""
        url = f"https://127.0.0.1:{self.port}{path}"
        command = [require("curl"), "--silent", "--max-time", "20", *map(str, arguments), url]
        process = await asyncio.create_subprocess_exec(*command, stdout=DEVNULL, stderr=DEVNULL)
        return await process.wait()


@asynccontextmanager
async def served(
    directory: Path,
    pair: Pair | None = None,
    client_auth: ClientAuth = "none",
    options: RestOptions = OPTIONS,
) -> AsyncIterator[Served]:
    """Serve REST with this certificate, or with a valid one."""
    ca = TestCa(directory)
    ca_file = None if client_auth == "none" else ca.ca_file
    tls = listener_tls(pair or ca.issue("server"), ca_file, client_auth)
    # The earlier time allows certificates that expire after the start.
    certificate = ServerCertificate(tls, NOW if pair is None else NOW - timedelta(days=2))
    options = replace(options, certificate=certificate)
    async with embedded() as store, rest_server(store, options) as (server, _):
        yield Served(server, certificate, ca)


async def test_clients_that_trust_the_ca_can_call(tmp_path: Path) -> None:
    async with served(tmp_path) as api:
        assert await api.curl("--cacert", api.ca.ca_file, "--fail") == 0
        assert await api.curl() == CURL_CANNOT_VERIFY
        assert await api.curl("--cacert", TestCa(tmp_path, "stranger").ca_file) == (
            CURL_CANNOT_VERIFY
        )


async def test_clients_reject_a_wrong_name_and_an_expired_certificate(tmp_path: Path) -> None:
    made = TestCa(tmp_path, "made")
    expired = made.issue("old", begin=timedelta(days=-3), duration=timedelta(days=2))
    for pair in (made.issue("elsewhere", "other.test", begin=timedelta(days=-3)), expired):
        async with served(tmp_path, pair) as api:
            assert await api.curl("--cacert", made.ca_file) == CURL_CANNOT_VERIFY
            assert await api.curl("--insecure", "--fail") == 0


@pytest.mark.parametrize("client_auth", ["request", "require"])
async def test_client_certificates_are_checked_as_configured(
    tmp_path: Path, client_auth: ClientAuth
) -> None:
    async with served(tmp_path, client_auth=client_auth) as api:
        good = api.ca.issue("client")
        other = TestCa(tmp_path, "stranger").issue("impostor")
        expired = api.ca.expired()
        trusting = ("--cacert", api.ca.ca_file, "--fail")

        async def calls_with(pair: Pair) -> bool:
            shown = ("--cert", pair.cert_file, "--key", pair.key_file)
            return await api.curl(*trusting, *shown) == 0

        assert await calls_with(good)
        assert not await calls_with(other)
        assert not await calls_with(expired)
        assert (await api.curl(*trusting) == 0) == (client_auth == "request")


async def test_a_client_is_told_which_cas_are_accepted(tmp_path: Path) -> None:
    """Browsers, Java and Go choose among their certificates by these names."""
    async with served(tmp_path, client_auth="request") as api:
        command = [require("openssl"), "s_client", "-connect", f"127.0.0.1:{api.port}"]
        process = await asyncio.create_subprocess_exec(
            *command, stdin=DEVNULL, stdout=PIPE, stderr=DEVNULL
        )
        output, _ = await process.communicate()
    issuer = output.partition(b"\nissuer=")[2].splitlines()[0]
    assert b"Acceptable client certificate CA names\n" + issuer in output


@pytest.mark.parametrize(
    ("version", "accepted"),
    [
        (ssl.TLSVersion.TLSv1_1, False),
        (ssl.TLSVersion.TLSv1_2, True),
        (ssl.TLSVersion.TLSv1_3, True),
    ],
)
async def test_only_tls_1_2_and_later_are_accepted(
    tmp_path: Path, version: ssl.TLSVersion, *, accepted: bool
) -> None:
    async with served(tmp_path) as api:
        context = api.context()
        # Otherwise the client itself rejects the old version.
        context.set_ciphers("ALL:@SECLEVEL=0")
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # old versions, on purpose
            context.minimum_version = context.maximum_version = version
        connecting = asyncio.open_connection("127.0.0.1", api.port, ssl=context)
        if accepted:
            _, writer = await connecting
            assert writer.get_extra_info("ssl_object").version() == version.name.replace("_", ".")
            writer.transport.abort()
        else:
            with pytest.raises(ssl.SSLError, match=r"(?i)alert protocol version"):
                await connecting


async def test_new_connections_get_a_new_certificate_and_old_ones_continue(tmp_path: Path) -> None:
    async with served(tmp_path) as api, api.connected() as old:
        await old.send(f"GET {PODS}?watch=1 HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        async with asyncio.timeout(WAIT_S_MAX):
            await old.reader.readuntil(b"BOOKMARK")
        before = _subject(old)
        pair = Pair(api.certificate.tls.certificate.path, api.certificate.tls.private_key.path)
        replace_pair(pair, api.ca.issue("renewed"))
        assert [api.certificate.refresh(NOW) for _ in range(2)] == [False, True]
        async with api.connected() as new:
            assert (before, _subject(new)) == ("server", "renewed")
            body = b'{"name":"a"}'
            await new.send(
                f"POST {PODS} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                f"Content-Length: {len(body)}\r\n\r\n".encode()
                + body
            )
            assert (await new.response())[0] == 201
        async with asyncio.timeout(WAIT_S_MAX):
            await old.reader.readuntil(b"ADDED")


async def test_clients_of_a_removed_authority_are_rejected(tmp_path: Path) -> None:
    async with served(tmp_path, client_auth="require") as api:
        client = api.ca.issue("client")
        shown = ("--cert", client.cert_file, "--key", client.key_file)
        trusting = ("--cacert", tmp_path / "kept.pem", *shown)
        (tmp_path / "kept.pem").write_bytes(api.ca.ca_file.read_bytes())
        assert await api.curl(*trusting) == 0
        api.ca.ca_file.write_bytes(TestCa(tmp_path, "next").ca_file.read_bytes())
        assert [api.certificate.refresh(NOW) for _ in range(2)] == [False, True]
        assert await api.curl(*trusting) != 0


async def test_a_handshake_can_arrive_byte_by_byte(tmp_path: Path) -> None:
    async with served(tmp_path) as api:
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = api.context().wrap_bio(incoming, outgoing, server_hostname="localhost")
        reader, writer = await asyncio.open_connection("127.0.0.1", api.port)
        async with asyncio.timeout(WAIT_S_MAX):
            while True:
                try:
                    tls.do_handshake()
                    break
                except ssl.SSLWantReadError:
                    for byte in outgoing.read():
                        writer.write(bytes([byte]))
                        await asyncio.sleep(0)
                    incoming.write(await reader.read(65_536))
        writer.transport.abort()


@pytest.mark.parametrize("sent", [b"", b"\x16", b"\x16\x03\x01\x02\x00\x01\x00"])
async def test_an_incomplete_handshake_times_out(tmp_path: Path, sent: bytes) -> None:
    options = replace(OPTIONS, handshake_timeout_s=0.3)
    async with served(tmp_path, options=options) as api:
        reader, writer = await asyncio.open_connection("127.0.0.1", api.port)
        writer.write(sent)
        async with asyncio.timeout(WAIT_S_MAX):
            assert await reader.read() == b""
            while api.listener.handshakes:  # noqa: ASYNC110 - the server has no event for it
                await asyncio.sleep(0.01)
        writer.transport.abort()


async def test_handshakes_above_the_limit_are_rejected(tmp_path: Path) -> None:
    options = replace(OPTIONS, connections_max=2)
    async with served(tmp_path, options=options) as api, api.connected() as open_before:
        idle = [await asyncio.open_connection("127.0.0.1", api.port) for _ in range(2)]
        reader, writer = await asyncio.open_connection("127.0.0.1", api.port)
        async with asyncio.timeout(WAIT_S_MAX):
            with contextlib.suppress(ConnectionError):
                assert await reader.read() == b""
        await open_before.send(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert (await open_before.response())[0] == 200
        for _, open_writer in [*idle, (reader, writer)]:
            open_writer.transport.abort()


async def test_the_error_for_plain_http_names_https(tmp_path: Path) -> None:
    async with served(tmp_path) as api:
        async with httpx2.AsyncClient(timeout=WAIT_S_MAX) as client:
            response = await client.get(f"http://127.0.0.1:{api.port}/health")
        assert response.status_code == 400
        assert response.json()["error"]["code"] == "tls_required"


async def test_idle_connections_do_not_delay_a_stop(tmp_path: Path) -> None:
    async with served(tmp_path) as api, api.connected() as client:
        await client.send(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert (await client.response())[0] == 200
        # Idle connections of client pools are not read, so they do not respond to `close_notify`.
        client.reader._transport.pause_reading()  # type: ignore[attr-defined]
        async with asyncio.timeout(WAIT_S_MAX):
            await api.server.stop(timeout_s=10 * WAIT_S_MAX)


async def test_a_slow_reader_gets_a_large_response_completely(tmp_path: Path) -> None:
    options = replace(OPTIONS, timeout_s=0.5)
    async with served(tmp_path, options=options) as api:
        async with api.connected() as client:
            for number in range(3):
                pod = {"name": f"p{number}", "annotations": {"a": "x" * 200_000}}
                body = json.dumps(pod).encode()
                await client.send(
                    f"POST {PODS} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                    f"Content-Length: {len(body)}\r\n\r\n".encode()
                    + body
                )
                assert (await client.response())[0] == 201
        with socket.create_connection(("127.0.0.1", api.port)) as plain:
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32_768)
            received = await asyncio.to_thread(_read_slowly, plain, api.context())
    head, _, body = received.partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200")
    assert json.loads(body)["count"] == 3


def _read_slowly(plain: socket.socket, context: ssl.SSLContext) -> bytes:
    """Read a list for longer than the server waits for a stalled client."""
    never = threading.Event()
    with context.wrap_socket(plain, server_hostname="127.0.0.1") as connection:
        connection.settimeout(WAIT_S_MAX)
        request = f"GET {PODS} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
        connection.sendall(request.encode())
        received = bytearray()
        while chunk := connection.recv(16_384):
            received += chunk
            never.wait(0.02)
    return bytes(received)


async def test_a_client_that_reads_nothing_is_disconnected(tmp_path: Path) -> None:
    options = replace(OPTIONS, timeout_s=0.3)
    async with served(tmp_path, options=options) as api, api.connected() as client:
        # Large responses fill the buffers quickly, also on a busy machine.
        await client.send(
            b"GET /docs/swagger-ui-bundle.js HTTP/1.1\r\nHost: localhost\r\n\r\n" * 50
        )
        assert b" 200 " in await client.reader.readline()
        client.reader._transport.pause_reading()  # type: ignore[attr-defined]
        async with asyncio.timeout(WAIT_S_MAX):
            while api.listener.connections:  # noqa: ASYNC110 - there is no event for it
                await asyncio.sleep(0.01)


def _subject(connection: Connection) -> str:
    shown = connection.writer.get_extra_info("ssl_object").getpeercert()
    return dict(pair[0] for pair in shown["subject"])["commonName"]
