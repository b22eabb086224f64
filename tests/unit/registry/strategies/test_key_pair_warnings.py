"""A TLS Secret gets the warning that Go's `tls.X509KeyPair` has for its content."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.access.certificates import TestCa

from decube.kube.validation.warnings.key_pairs import tls_key_pair_warnings

if TYPE_CHECKING:
    from pathlib import Path


def test_a_placeholder_is_no_pem_data(tmp_path: Path) -> None:
    """The examples of add-ons have one, and got the warning of a malformed certificate."""
    pair = TestCa(tmp_path).issue("shop", "shop.example")
    certificate, key = pair.cert_file.read_bytes(), pair.key_file.read_bytes()
    placeholder = b"-----BEGIN CERTIFICATE-----\n<yours>\n-----END CERTIFICATE-----\n"
    assert list(tls_key_pair_warnings(placeholder, key)) == [
        "tls: failed to find any PEM data in certificate input"
    ]
    assert not list(tls_key_pair_warnings(certificate, key))
    assert not list(tls_key_pair_warnings(certificate.replace(b"\n", b"\r\n"), key))
