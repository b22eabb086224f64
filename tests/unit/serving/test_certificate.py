"""A listener checks its certificate files at the start and when they change."""

from __future__ import annotations

import os
import subprocess
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import Pair, TestCa, listener_tls, replace_pair

from decube.kit.errors import Invalid
from decube.serving.certificate import ServerCertificate

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

# Certificates are made while the tests run, which is later than this line.
NOW = datetime.now(UTC) + timedelta(hours=1)  # noqa: TID251 - certificates are made at the real time


@pytest.fixture
def ca(tmp_path: Path) -> TestCa:
    return TestCa(tmp_path)


@pytest.fixture
def pair(ca: TestCa) -> Pair:
    return ca.issue("server")


def rejection(tls: Callable[[], object] | object, now: datetime = NOW) -> Invalid:
    with pytest.raises(Invalid) as rejected:
        ServerCertificate(tls, now)  # type: ignore[arg-type]
    assert rejected.value.field is not None
    assert rejected.value.message.startswith(f"{rejected.value.field}: ")
    return rejected.value


def test_a_valid_pair_is_accepted(pair: Pair, ca: TestCa) -> None:
    material = ServerCertificate(listener_tls(pair, ca.ca_file, "require"), NOW).material
    assert material.leaf.subject == "CN=server"
    assert material.leaf.names == ("localhost", "127.0.0.1")
    assert timedelta(days=19) < material.not_after - NOW < timedelta(days=21)


@pytest.mark.parametrize("which", ["cert_file", "key_file"])
@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (None, "no such file or directory"),
        (b"", "the file is empty"),
        (b"text", "the file is not PEM"),
        (b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", ""),
        (b"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n", ""),
    ],
)
def test_an_invalid_file_is_rejected_with_its_key(
    pair: Pair, which: str, content: bytes | None, reason: str
) -> None:
    path: Path = getattr(pair, which)
    path.unlink()
    if content is not None:
        path.write_bytes(content)
    error = rejection(listener_tls(pair))
    assert error.field == f"security.{which}"
    assert str(path) in error.message
    assert reason in error.message


def test_a_key_of_another_certificate_is_rejected(pair: Pair, ca: TestCa) -> None:
    other = ca.issue("other")
    error = rejection(listener_tls(Pair(pair.cert_file, other.key_file)))
    assert error.field == "security.key_file"
    assert f"not the key of the certificate in {pair.cert_file}" in error.message


def test_a_key_with_a_passphrase_is_rejected(pair: Pair) -> None:
    command = ["openssl", "pkey", "-in", pair.key_file, "-aes256", "-passout", "pass:x"]
    pair.key_file.write_bytes(subprocess.run(command, check=True, capture_output=True).stdout)
    assert "has a passphrase" in rejection(listener_tls(pair)).message


def test_expired_and_future_certificates_are_rejected(pair: Pair, ca: TestCa) -> None:
    assert "CN=expired expired at" in rejection(listener_tls(ca.expired())).message
    early = rejection(listener_tls(pair), NOW - timedelta(days=1)).message
    assert "not valid before" in early
    assert "clock" in early


@pytest.mark.parametrize("content", [b"text", b"-----BEGIN PRIVATE KEY-----\n"])
def test_a_ca_file_without_a_certificate_is_rejected(
    pair: Pair, ca: TestCa, content: bytes
) -> None:
    ca.ca_file.write_bytes(content)
    error = rejection(listener_tls(pair, ca.ca_file, "require"))
    assert error.field == "security.ca_file"
    assert "not a certificate" in error.message


def test_a_new_pair_is_loaded_when_its_files_no_longer_change(pair: Pair, ca: TestCa) -> None:
    certificate = ServerCertificate(listener_tls(pair), NOW)
    assert not certificate.refresh(NOW)
    replace_pair(pair, ca.issue("renewed"))
    assert [certificate.refresh(NOW) for _ in range(3)] == [False, True, False]
    assert certificate.material.leaf.subject == "CN=renewed"


def test_an_invalid_new_pair_is_reported_once_and_the_old_one_stays(pair: Pair, ca: TestCa) -> None:
    certificate = ServerCertificate(listener_tls(pair), NOW)
    before = certificate.material
    good = pair.cert_file.read_bytes()
    pair.cert_file.write_bytes(ca.issue("other").cert_file.read_bytes())
    assert not certificate.refresh(NOW)
    with pytest.raises(Invalid, match="not the key of"):
        certificate.refresh(NOW)
    assert not certificate.refresh(NOW)
    assert certificate.material is before
    pair.cert_file.write_bytes(good)
    os.utime(pair.cert_file, ns=(1, 1))
    assert [certificate.refresh(NOW) for _ in range(2)] == [False, True]


def test_a_rejected_pair_is_loaded_once_it_is_valid(pair: Pair, ca: TestCa) -> None:
    """A certificate that came a second too early was never read again, and the old one expired."""
    certificate, early = ServerCertificate(listener_tls(pair), NOW), NOW - timedelta(days=1)
    replace_pair(pair, ca.issue("renewed"))
    assert not certificate.refresh(early)
    with pytest.raises(Invalid, match="not valid before"):
        certificate.refresh(early)
    assert certificate.refresh(NOW)
    assert certificate.material.leaf.subject == "CN=renewed"
