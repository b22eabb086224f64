"""Key files of snapshots are read in every form that editors and tools save."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pyrage
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from decube.archives.encryption import DecryptionKeys

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


def age_key() -> str:
    return f"# created: today\n{pyrage.x25519.Identity.generate()}\n"


def ssh_key() -> str:
    return (
        ed25519.Ed25519PrivateKey.generate()
        .private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.OpenSSH,
            serialization.NoEncryption(),
        )
        .decode()
    )


@pytest.mark.parametrize("make", [age_key, ssh_key])
@pytest.mark.parametrize(
    "save",
    [
        str.encode,
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.encode("utf-16"),
        lambda text: text.replace("\n", "  \r\n").encode(),
        lambda text: text.replace("\n", "\r").encode(),
    ],
    ids=["plain", "byte-order-mark", "utf-16", "trailing-spaces", "carriage-returns"],
)
def test_a_key_file_may_have_any_form_of_text(
    tmp_path: Path, make: Callable[[], str], save: Callable[[str], bytes]
) -> None:
    """Files with a byte-order mark or trailing spaces were rejected as not a key."""
    file = tmp_path / "key"
    file.write_bytes(save(make()))
    assert DecryptionKeys.load(file).origin == str(file)
