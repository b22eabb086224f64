"""Keys that follow from the CA's private key."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

import pyrage
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from decube.archives import secret_keys
from decube.etcd_clusters.backups import e2d
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Callable


@pytest.fixture(scope="module")
def ca_key() -> Callable[[Encoding], bytes]:
    key = rsa.generate_private_key(65537, 2048)
    return lambda encoding: key.private_bytes(
        encoding, PrivateFormat.TraditionalOpenSSL, NoEncryption()
    )


def test_the_key_of_e2d_is_the_hash_of_the_der_form(ca_key: Callable[[Encoding], bytes]) -> None:
    expected = hashlib.new("sha512_256", ca_key(Encoding.DER)).digest()
    assert e2d.e2d_key(ca_key(Encoding.PEM)) == expected


@pytest.mark.parametrize("content", [b"", b"a text", b"-----BEGIN PRIVATE KEY-----\nx-----END "])
def test_another_file_is_rejected_without_showing_its_content(content: bytes) -> None:
    with pytest.raises(Invalid, match="the key of the CA is not") as caught:
        e2d.e2d_key(content)
    assert caught.value.__cause__ is None


@pytest.mark.parametrize("seed", range(20))
def test_the_derived_key_is_written_as_age_does(seed: int) -> None:
    """`age` reads it as well, so a backup can be restored without DeCube."""
    secret = hashlib.sha256(b"%d" % seed).digest()
    text = secret_keys._encode_bech32("age-secret-key-", secret).upper()
    assert str(pyrage.x25519.Identity.from_str(text)) == text
