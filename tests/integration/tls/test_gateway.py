"""The JSON gateway over HTTPS."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.access.tls_node import TlsNode

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import ServerProcess


@pytest.mark.requires("curl")
def test_curl_uses_the_gateway_with_both_versions_of_http(
    tmp_path: Path, servers: list[ServerProcess]
) -> None:
    ca = TestCa(tmp_path)
    node = TlsNode(tmp_path, ca, ca.issue("server"))
    servers.append(node)
    node.ensure_started()
    for version, count in (("--http1.1", 1), ("--http2", 2)):
        for path in ("put", "range"):
            command = ["curl", "-sS", "--fail-with-body", version, "--cacert", ca.ca_file]
            url = f"https://{node.etcd_address}/v3/kv/{path}"
            response = subprocess.run(
                [*command, url, "-d", '{"key":"YQ=="}'], capture_output=True, text=True, check=True
            ).stdout
        assert json.loads(response)["kvs"][0]["version"] == str(count)
