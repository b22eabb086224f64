"""gRPC over TLS: trust, refused connections and renewed certificates."""

from __future__ import annotations

import asyncio
import socket
import ssl
import warnings
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from tests.support.access.certificates import Pair, TestCa, listener_tls, replace_pair
from tests.support.api import ANY_PORT, WAIT_S_MAX, grpc_server
from tests.support.pb.decube import decube_pb2_grpc
from tests.support.store.backends import embedded

from decube.pb.decube import decube_pb2
from decube.serving.certificate import ServerCertificate
from decube.serving.grpc.dependencies import GrpcOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.config.listeners import ClientAuth

# The tests create certificates later, so that this time must be in the future.
NOW = datetime.now(UTC) + timedelta(hours=1)  # noqa: TID251 - gRPC uses the real clock


@dataclass(frozen=True)
class Served:
    """A gRPC API over TLS, and the CA of its certificate."""

    port: int
    certificate: ServerCertificate
    ca: TestCa

    @asynccontextmanager
    async def channel(
        self, trusted: Path, client: Pair | None = None
    ) -> AsyncIterator[grpc.aio.Channel]:
        credentials = _credentials(trusted, client)
        options = [("grpc.use_local_subchannel_pool", 1)]
        target = f"localhost:{self.port}"
        async with grpc.aio.secure_channel(target, credentials, options=options) as channel:
            yield channel

    async def responds(self, trusted: Path, client: Pair | None = None) -> bool:
        async with self.channel(trusted, client) as channel:
            stub = decube_pb2_grpc.DeCubeServiceStub(channel)
            call = stub.ListPods(decube_pb2.ListPodsRequest(), timeout=WAIT_S_MAX)
            code = await call.code()
        assert code in (grpc.StatusCode.OK, grpc.StatusCode.UNAVAILABLE)
        return code is grpc.StatusCode.OK

    async def shown(self) -> str:
        """Return the subject of the certificate that a new connection gets."""
        context = ssl.create_default_context(cafile=self.ca.ca_file)
        context.set_alpn_protocols(["h2"])
        _, writer = await asyncio.open_connection("127.0.0.1", self.port, ssl=context)
        subject = writer.get_extra_info("ssl_object").getpeercert()["subject"]
        writer.transport.abort()
        return str(dict(pair[0] for pair in subject)["commonName"])


def _credentials(trusted: Path, client: Pair | None) -> grpc.ChannelCredentials:
    return grpc.ssl_channel_credentials(
        trusted.read_bytes(),
        client and client.key_file.read_bytes(),
        client and client.cert_file.read_bytes(),
    )


async def list_pods(channel: grpc.aio.Channel) -> None:
    stub = decube_pb2_grpc.DeCubeServiceStub(channel)
    await stub.ListPods(decube_pb2.ListPodsRequest(), timeout=WAIT_S_MAX)


@asynccontextmanager
async def served(
    directory: Path,
    pair: Pair | None = None,
    client_auth: ClientAuth = "none",
    handshake_timeout_s: float = 15.0,
) -> AsyncIterator[Served]:
    """Serve gRPC with this certificate, or with a valid one."""
    ca = TestCa(directory)
    ca_file = None if client_auth == "none" else ca.ca_file
    tls = listener_tls(pair or ca.issue("server"), ca_file, client_auth)
    # The earlier time allows certificates that expire after the start.
    certificate = ServerCertificate(tls, NOW if pair is None else NOW - timedelta(days=2))
    options = GrpcOptions(
        listen=ANY_PORT, certificate=certificate, handshake_timeout_s=handshake_timeout_s
    )
    async with embedded() as store, grpc_server(store, options) as server:
        yield Served(server.address.port, certificate, ca)


async def test_clients_that_trust_the_ca_can_call(tmp_path: Path) -> None:
    async with served(tmp_path) as api:
        assert await api.responds(api.ca.ca_file)
        assert not await api.responds(TestCa(tmp_path, "stranger").ca_file)


async def test_clients_reject_a_wrong_name_and_an_expired_certificate(tmp_path: Path) -> None:
    made = TestCa(tmp_path, "made")
    begin = timedelta(days=-3)
    expired = made.issue("old", begin=begin, duration=timedelta(days=2))
    for pair in (made.issue("elsewhere", "other.test", begin=begin), expired):
        async with served(tmp_path, pair) as api:
            assert not await api.responds(made.ca_file)


async def test_client_certificates_are_required_as_configured(tmp_path: Path) -> None:
    async with served(tmp_path, client_auth="require") as api:
        trusted = api.ca.ca_file
        assert await api.responds(trusted, api.ca.issue("client"))
        assert not await api.responds(trusted)
        assert not await api.responds(trusted, api.ca.expired())
        stranger = TestCa(tmp_path, "stranger").issue("impostor")
        assert not await api.responds(trusted, stranger)


async def test_tls_1_1_is_rejected(tmp_path: Path) -> None:
    async with served(tmp_path) as api:
        context = ssl.create_default_context(cafile=api.ca.ca_file)
        # Otherwise the client itself rejects it.
        context.set_ciphers("ALL:@SECLEVEL=0")
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)
            context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_1
        with pytest.raises(ssl.SSLError):
            await asyncio.open_connection("127.0.0.1", api.port, ssl=context)


async def test_new_connections_get_a_new_certificate_and_old_ones_continue(tmp_path: Path) -> None:
    async with served(tmp_path) as api, api.channel(api.ca.ca_file) as old:
        watch = health_pb2_grpc.HealthStub(old).Watch(health_pb2.HealthCheckRequest(service="x"))
        assert await watch.read() is not grpc.aio.EOF
        assert await api.shown() == "server"
        pair = Pair(api.certificate.tls.certificate.path, api.certificate.tls.private_key.path)
        replace_pair(pair, api.ca.issue("renewed"))
        assert [api.certificate.refresh(NOW) for _ in range(2)] == [False, True]
        assert await api.shown() == "renewed"
        await list_pods(old)
        assert not watch.done()
        watch.cancel()


async def test_clients_of_a_removed_authority_are_rejected(tmp_path: Path) -> None:
    async with served(tmp_path, client_auth="require") as api:
        client = api.ca.issue("client")
        kept = tmp_path / "kept.pem"
        kept.write_bytes(api.ca.ca_file.read_bytes())
        assert await api.responds(kept, client)
        api.ca.ca_file.write_bytes(TestCa(tmp_path, "next").ca_file.read_bytes())
        assert [api.certificate.refresh(NOW) for _ in range(2)] == [False, True]
        assert not await api.responds(kept, client)


async def test_an_incomplete_handshake_times_out(tmp_path: Path) -> None:
    async with served(tmp_path, handshake_timeout_s=0.3) as api:
        with socket.create_connection(("127.0.0.1", api.port)) as client:
            client.settimeout(WAIT_S_MAX)
            client.sendall(b"\x16\x03\x01")
            assert await asyncio.to_thread(_ended, client)


def _ended(client: socket.socket) -> bool:
    try:
        return client.recv(1) == b""
    except ConnectionError:
        return True


async def test_plain_text_is_not_served(tmp_path: Path) -> None:
    async with served(tmp_path) as api:
        async with grpc.aio.insecure_channel(f"localhost:{api.port}") as channel:
            with pytest.raises(grpc.aio.AioRpcError) as rejected:
                await list_pods(channel)
        assert rejected.value.code() is grpc.StatusCode.UNAVAILABLE
