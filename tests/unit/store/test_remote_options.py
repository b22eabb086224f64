"""Endpoints and certificates are checked before a connection is opened."""

from __future__ import annotations

from pathlib import Path

import pytest

from decube.kit.errors import Invalid
from decube.store.remote import RemoteOptions, TlsOptions
from decube.store.remote.options import Endpoint


@pytest.mark.parametrize(
    ("text", "target", "tls"),
    [
        ("10.0.0.1:2379", "10.0.0.1:2379", False),
        ("http://etcd.example:2379", "etcd.example:2379", False),
        ("https://etcd.example:2379/", "etcd.example:2379", True),
        ("http://[::1]:2379", "[::1]:2379", False),
    ],
)
def test_an_endpoint_may_have_a_scheme(text: str, target: str, *, tls: bool) -> None:
    assert Endpoint.parse(text) == Endpoint(target, tls)


@pytest.mark.parametrize(
    "text", ["", "etcd", "etcd:", "etcd:99999", "ftp://etcd:2379", "http://etcd:1/path", "u@etcd:1"]
)
def test_an_invalid_endpoint_is_rejected(text: str) -> None:
    with pytest.raises(Invalid, match="host:port") as rejected:
        RemoteOptions(endpoints=(text,))
    assert rejected.value.field == "endpoints"


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("postgres://me:hunter2@db/decube", "not a URL of PostgreSQL"),
        ("postgresql://db/decube?password=hunter2", "not a URL of PostgreSQL"),
        ("https://root:hunter2@etcd:2379", "contains a user"),
    ],
)
def test_a_password_in_an_endpoint_is_not_quoted(text: str, complaint: str) -> None:
    with pytest.raises(Invalid, match=complaint) as rejected:
        Endpoint.parse(text)
    assert "hunter2" not in f"{rejected.value.message} {rejected.value.details}"


def test_missing_endpoints_and_a_certificate_without_a_key_are_rejected() -> None:
    with pytest.raises(Invalid):
        RemoteOptions(endpoints=())
    with pytest.raises(Invalid) as rejected:
        TlsOptions(cert_file=Path("cert.pem"))
    assert rejected.value.field == "key_file"
