"""A remote store over TLS, with a real etcd that requires client certificates."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from tests.support.node import ServerProcess
from tests.support.peers import etcd_of
from tests.support.tools import require
from tests.support.waiting import WAIT_S_MAX
from tools.ports import free_port

from decube.kit.errors import Invalid, Unavailable
from decube.store.remote import RemoteOptions, RemoteStore, TlsOptions
from decube.store.types import KeyRange, Put, Txn, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

SERVER_NAME = "etcd.test"


def openssl(*arguments: str | Path) -> None:
    subprocess.run([require("openssl"), *arguments], check=True, capture_output=True)


class OpensslCa:
    """A CA that openssl creates for one test."""

    def __init__(self, directory: Path, name: str) -> None:
        self.directory = directory
        self.ca_file = directory / f"{name}.pem"
        self._key = directory / f"{name}.key"
        self._make("-x509", "-subj", f"/CN={name}", "-keyout", self._key, "-out", self.ca_file)

    def issue(self, name: str) -> tuple[Path, Path]:
        """Issue a certificate for a host name; return its file and the file of its key."""
        certificate, key = self.directory / f"{name}.pem", self.directory / f"{name}.key"
        extension = ("-addext", f"subjectAltName=DNS:{name}")
        signing = ("-CA", self.ca_file, "-CAkey", self._key)
        names = ("-subj", f"/CN={name}", "-keyout", key, "-out", certificate)
        self._make("-x509", *extension, *signing, *names)
        return certificate, key

    def issue_plain(self, name: str, *new_key: str) -> tuple[Path, Path]:
        """Issue a certificate without extensions. Before OpenSSL 3.2, it has version 1."""
        request, certificate, key = (self.directory / f"{name}.{x}" for x in ("csr", "pem", "key"))
        names = ("-subj", f"/CN={name}", "-keyout", key, "-out", request)
        openssl("req", "-newkey", *new_key, "-nodes", *names)
        signing = ("-CA", self.ca_file, "-CAkey", self._key, "-set_serial", "7")
        openssl("x509", "-req", "-in", request, *signing, "-out", certificate)
        return certificate, key

    @staticmethod
    def _make(*arguments: str | Path) -> None:
        curve = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2")
        openssl("req", *curve, *arguments)


@pytest.fixture
def ca(tmp_path: Path) -> OpensslCa:
    return OpensslCa(tmp_path, "authority")


@pytest.fixture
def etcd(tmp_path: Path, ca: OpensslCa) -> Iterator[TlsEtcd]:
    """Start a real etcd with a certificate for `etcd.test`. It accepts clients of the CA."""
    process = TlsEtcd(tmp_path, ca)
    process.ensure_started()
    yield process
    process.kill()


@pytest.fixture
def endpoint(etcd: TlsEtcd) -> str:
    return etcd.endpoint


class TlsEtcd(ServerProcess):
    """An etcd that requires client certificates."""

    def __init__(
        self, directory: Path, ca: OpensslCa, pair: tuple[Path, Path] | None = None
    ) -> None:
        certificate, key = pair or ca.issue(SERVER_NAME)
        client, peers, plain = (f"127.0.0.1:{free_port()}" for _ in range(3))
        self.endpoint = f"https://{client}"
        command = [
            etcd_of("3.7"),
            f"--data-dir={directory / 'etcd'}",
            f"--listen-client-urls=https://{client}",
            f"--advertise-client-urls=https://{client}",
            f"--listen-peer-urls=http://{peers}",
            f"--initial-advertise-peer-urls=http://{peers}",
            f"--initial-cluster=default=http://{peers}",
            f"--listen-metrics-urls=http://{plain}",
            f"--cert-file={certificate}",
            f"--key-file={key}",
            f"--trusted-ca-file={ca.ca_file}",
            "--client-cert-auth",
            "--log-level=error",
        ]
        super().__init__(command, f"http://{plain}/readyz", directory / "etcd.log")


async def connect(endpoint: str, tls: TlsOptions | None, timeout_s: float = 1.5) -> None:
    options = RemoteOptions(endpoints=(endpoint,), tls=tls, request_timeout_s=timeout_s)
    store = await RemoteStore.connect(options)
    try:
        await store.txn(Txn(success=(Put(b"a", b"1"),)))
    finally:
        await store.close()


async def test_a_connection_requires_trusted_certificates_on_both_sides(
    endpoint: str, ca: OpensslCa, tmp_path: Path
) -> None:
    certificate, key = ca.issue("client.test")
    trusted = TlsOptions(
        ca_file=ca.ca_file, cert_file=certificate, key_file=key, server_name=SERVER_NAME
    )
    await connect(endpoint, trusted, WAIT_S_MAX)

    stranger = OpensslCa(tmp_path, "stranger")
    other_certificate, other_key = stranger.issue("stranger.test")
    rejected = {
        "without TLS options": None,
        "an authority that the store does not trust": TlsOptions(
            ca_file=stranger.ca_file,
            cert_file=certificate,
            key_file=key,
            server_name=SERVER_NAME,
        ),
        "the wrong name": TlsOptions(
            ca_file=ca.ca_file, cert_file=certificate, key_file=key, server_name="other.test"
        ),
        "no client certificate": TlsOptions(ca_file=ca.ca_file, server_name=SERVER_NAME),
        "a client that etcd does not trust": TlsOptions(
            ca_file=ca.ca_file,
            cert_file=other_certificate,
            key_file=other_key,
            server_name=SERVER_NAME,
        ),
    }
    for tls in rejected.values():
        with pytest.raises(Unavailable):
            await connect(endpoint, tls)


async def test_a_certificate_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match=r"no\.pem") as rejected:
        await connect("https://127.0.0.1:1", TlsOptions(ca_file=tmp_path / "no.pem"))
    assert rejected.value.field == "ca_file"


async def test_a_new_connection_uses_the_renewed_certificates(
    etcd: TlsEtcd, ca: OpensslCa, tmp_path: Path
) -> None:
    """The store used the certificates of its start, and failed after they had expired."""
    certificate, key = ca.issue("client.test")
    tls = TlsOptions(
        ca_file=ca.ca_file, cert_file=certificate, key_file=key, server_name=SERVER_NAME
    )
    store = await RemoteStore.connect(RemoteOptions(endpoints=(etcd.endpoint,), tls=tls))
    try:
        # A new CA, for the server and its clients, in the same files.
        (tmp_path / "renewed").mkdir()
        renewed = OpensslCa(tmp_path / "renewed", "authority")
        for name in (SERVER_NAME, "client.test"):
            renewed.issue(name)
        etcd.kill()
        for file in (tmp_path / "renewed").iterdir():
            file.replace(tmp_path / file.name)
        etcd.ensure_started()
        await store.txn(Txn(success=(Put(b"a", b"1"),)))
        async with store.watch(WatchRequest(range=KeyRange(b"a"))) as batches:
            await store.txn(Txn(success=(Put(b"a", b"2"),)))
            assert (await anext(batches)).events[0].kv.value == b"2"
    finally:
        await store.close()


@pytest.mark.parametrize("new_key", ["ed25519", "rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-521"])
async def test_a_client_certificate_without_extensions_works(
    new_key: str, endpoint: str, ca: OpensslCa
) -> None:
    """Webpki cannot parse a certificate of version 1."""
    certificate, key = ca.issue_plain("plain", *new_key.split())
    tls = TlsOptions(
        ca_file=ca.ca_file, cert_file=certificate, key_file=key, server_name=SERVER_NAME
    )
    await connect(endpoint, tls)


@pytest.mark.parametrize(
    ("common_name", "accepted", "rejected"),
    [
        (SERVER_NAME, SERVER_NAME, "other.test"),
        ("*.etcd.test", "one.etcd.test", "two.one.etcd.test"),
        ("127.0.0.1", "", "127.0.0.1"),
    ],
)
async def test_the_common_name_counts_without_alternative_names(
    ca: OpensslCa, servers: list[ServerProcess], common_name: str, accepted: str, rejected: str
) -> None:
    """An etcd with such a certificate was rejected, although earlier releases connected to it."""
    servers.append(etcd := TlsEtcd(ca.directory, ca, ca.issue_plain(common_name, "ed25519")))
    etcd.ensure_started()
    certificate, key = ca.issue("client.test")
    tls = TlsOptions(ca_file=ca.ca_file, cert_file=certificate, key_file=key, server_name=accepted)
    if accepted:
        await connect(etcd.endpoint, tls)
    other = replace(tls, server_name=rejected)
    with pytest.raises(Unavailable, match="not valid for name"):
        await RemoteStore.connect(
            RemoteOptions(
                endpoints=(etcd.endpoint,), tls=other, patient=False, connect_timeout_s=10
            )
        )


async def test_a_ca_with_the_same_name_and_another_key_is_not_trusted(
    endpoint: str, ca: OpensslCa, tmp_path: Path
) -> None:
    """The server's certificate has the CA flag, so its signature is checked in a special way."""
    certificate, key = ca.issue("client.test")
    (tmp_path / "namesake").mkdir()
    namesake = OpensslCa(tmp_path / "namesake", "authority")
    tls = TlsOptions(
        ca_file=namesake.ca_file, cert_file=certificate, key_file=key, server_name=SERVER_NAME
    )
    with pytest.raises(Unavailable, match="invalid peer certificate"):
        await RemoteStore.connect(
            RemoteOptions(endpoints=(endpoint,), tls=tls, patient=False, connect_timeout_s=10)
        )


async def test_a_key_of_another_certificate_is_named(ca: OpensslCa) -> None:
    certificate, _ = ca.issue("client.test")
    _, key = ca.issue("other.test")
    tls = TlsOptions(ca_file=ca.ca_file, cert_file=certificate, key_file=key)
    with pytest.raises(Invalid, match="does not belong") as rejected:
        await connect(f"https://127.0.0.1:{free_port()}", tls)
    assert rejected.value.field == "key_file"


async def test_a_machine_without_cas_trusts_the_bundled_ones(
    endpoint: str, ca: OpensslCa, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An image without CAs reached an etcd with a public certificate by those of grpcio."""
    (empty := tmp_path / "empty.pem").touch()
    monkeypatch.setenv("SSL_CERT_FILE", str(empty))
    monkeypatch.delenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", raising=False)
    monkeypatch.setattr("decube.kit.crypto.trust._SYSTEM_BUNDLES", ())
    certificate, key = ca.issue("client.test")
    options = TlsOptions(cert_file=certificate, key_file=key, server_name=SERVER_NAME)
    with pytest.raises(Unavailable):  # Mozilla's CAs are usable, and do not include the test's.
        await connect(endpoint, options)
    monkeypatch.setattr("certifi.where", lambda: str(ca.ca_file))
    await connect(endpoint, options)
