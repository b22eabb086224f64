"""Only the Kubernetes port takes a certificate for that of another server."""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING, Any

import pytest

from decube.apiserver.identity.cluster import ClusterIdentity
from decube.apiserver.identity.files import CredentialFileWriter
from decube.apiserver.identity.renewal import CertificateRenewer
from decube.kit.clock import SystemClock
from decube.kit.errors import Denied
from decube.model.cluster_networks import DEFAULT_NETWORKS
from decube.peer_files.server import _require_server

if TYPE_CHECKING:
    from pathlib import Path


def test_a_certificate_that_the_rest_port_has_verified_is_no_servers(tmp_path: Path) -> None:
    """That port may trust a CA that issues certificates with any name."""
    files = CredentialFileWriter(tmp_path, ClusterIdentity("x" * 32))
    CertificateRenewer(files, ("localhost",), SystemClock(), DEFAULT_NETWORKS)
    end = "-----END CERTIFICATE-----"
    pem = (tmp_path / "kubernetes" / "server.crt").read_text().partition(end)[0] + end
    certificate = ssl.PEM_cert_to_DER_cert(pem)
    scope: Any = {"root_path": "", "extensions": {"decube.certificate": certificate}}
    assert _require_server(scope) == certificate
    scope["root_path"] = "/kubernetes"
    with pytest.raises(Denied):
        _require_server(scope)
