"""The options of `decube https enable` are checked before anything is stored."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

import pytest

from decube.cli.https import settings
from decube.kit.clock import SystemClock
from decube.kit.crypto.ca import Validity, create_root_ca
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize(
    "text", ["http://ca.test/", "ca.test", "https://a:b@ca.test", "https://a:x"]
)
def test_a_directory_is_an_https_url(text: str) -> None:
    with pytest.raises(Invalid, match="the ACME directory"):
        settings.read_directory(text)


def test_a_resolver_is_an_ip_address() -> None:
    found = list(map(settings.read_resolver, ("", "192.0.2.1", "192.0.2.1:54", "2001:db8::1")))
    assert found == ["", "192.0.2.1:53", "192.0.2.1:54", "[2001:db8::1]:53"]
    with pytest.raises(Invalid, match="--resolver"):
        settings.read_resolver("dns.test")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_only_certificates_are_taken_from_a_trust_file(tmp_path: Path, encoding: str) -> None:
    root, file = create_root_ca("root", Validity(SystemClock().now(), timedelta(1))), tmp_path / "a"
    file.write_text(b"".join(root).decode(), encoding, newline="\r\n")
    assert settings.read_trust_root(file) == root.certificate.decode()
    file.write_bytes(root.private_key)
    with pytest.raises(Invalid, match="no valid certificate"):
        settings.read_trust_root(file)


def test_an_invalid_key_is_not_shown(tmp_path: Path) -> None:
    (tmp_path / "key").write_text("hmac: hunter2hunter2hunter2")
    with pytest.raises(Invalid) as raised:
        settings.read_eab_key(tmp_path / "key")
    assert "hunter2" not in raised.value.message
