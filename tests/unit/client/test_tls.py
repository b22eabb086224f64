"""Certificates of a client: a file that cannot be used is rejected with the cause."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest

from decube.client.tls import ClientTls
from decube.kit.crypto.ca import Validity, create_root_ca
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """Return a certificate and its key."""
    directory = tmp_path_factory.mktemp("certificates")
    issued = create_root_ca("ca", Validity(datetime(2026, 1, 1, tzinfo=UTC), timedelta(days=9999)))
    certificate, key = directory / "ca.pem", directory / "ca.key"
    certificate.write_bytes(issued.certificate)
    key.write_bytes(issued.private_key)
    return certificate, key


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_pem_files_are_read_as_editors_save_them(
    pair: tuple[Path, Path], tmp_path: Path, encoding: str
) -> None:
    files = [tmp_path / path.name for path in pair]
    for source, file in zip(pair, files, strict=True):
        file.write_bytes(source.read_text().replace("\n", " \r\n").encode(encoding))
    ClientTls(cacert=files[0], cert=files[0], key_file=files[1]).context()


def test_an_unusable_key_is_named_with_the_cause(pair: tuple[Path, Path], tmp_path: Path) -> None:
    """The message named the certificate, and an internal name of OpenSSL."""
    certificate, key = pair
    bad = tmp_path / "bad.key"
    for content, cause in (
        (b"", "it is not a private key in PEM format"),
        (certificate.read_bytes(), "it does not contain a private key"),
        (key.read_bytes().replace(b"BEGIN", b"BEGIN ENCRYPTED"), "it has a passphrase"),
    ):
        bad.write_bytes(content)
        with pytest.raises(Invalid, match=f"--key {bad} cannot be used: {cause}"):
            ClientTls(cert=certificate, key_file=bad).context()
