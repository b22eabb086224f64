"""Requests to third parties go through the configured proxy."""

import ssl
from pathlib import Path

import pytest
from tests.support.access.certificates import TestCa
from tests.support.network.http_server import responding, send

from decube.kit.crypto.trust import client_context
from decube.kit.http.urls import open_url


def test_plain_http_goes_through_a_proxy_with_tls(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ca, tls = TestCa(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pair = ca.issue("proxy")
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    with responding(lambda request: send(request, request.path.encode()), tls) as proxy:
        monkeypatch.setenv("SSL_CERT_FILE", str(ca.ca_file))
        monkeypatch.setenv("http_proxy", f"https://{proxy}")
        monkeypatch.setenv("no_proxy", "")
        url = "http://files.test/file"  # Only the proxy sees this name.
        with open_url(url, timeout_s=30) as response:
            assert response.read().decode() == url, "only a proxy gets the whole URL"
        required = client_context(ca_file=ca.ca_file)
        with (
            pytest.raises(OSError, match="unknown url type"),
            open_url(url, timeout_s=30, tls=required),
        ):
            pass


def test_a_loopback_address_bypasses_the_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    with responding(lambda request: send(request, request.path.encode())) as server:
        monkeypatch.setenv("http_proxy", f"http://{server}")
        monkeypatch.setenv("no_proxy", "")
        with open_url(f"http://{server}/file", timeout_s=30) as response:
            assert response.read() == b"/file", "a proxy would get the whole URL"
