"""Vault keeps its encrypted data in the store, and elects its active server there."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import httpx2
import pytest
from tests.support.node import ServerProcess
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.etcd.secured_port import SecuredPort

pytestmark = pytest.mark.slow
CONFIGURATION = """
storage "etcd" {{
  address     = "https://{port.address}"
  etcd_api    = "v3"
  path        = "/vault/"
  ha_enabled  = "true"
  username    = "vault"
  password    = "{password}"
  tls_ca_file = "{port.ca_file}"
}}
listener "tcp" {{
  address     = "{address}"
  tls_disable = true
}}
api_addr      = "http://{address}"
disable_mlock = true
"""


def test_secrets_survive_a_restart_of_the_store(
    port: SecuredPort, tmp_path: Path, servers: list[ServerProcess]
) -> None:
    password = port.add_user("vault", "/vault/")
    address = f"127.0.0.1:{free_port()}"
    file = tmp_path / "vault.hcl"
    file.write_text(CONFIGURATION.format(port=port, password=password, address=address))
    vault = ServerProcess(
        [str(require("vault")), "server", f"-config={file}"],
        f"http://{address}/v1/sys/seal-status",
        tmp_path / "vault.log",
    )
    servers.append(vault)
    vault.ensure_started()
    with httpx2.Client(base_url=f"http://{address}/v1/", timeout=60) as client:

        def call(method: str, path: str, **body: object) -> Any:  # noqa: ANN401 - JSON
            response = client.request(method, path, json=body or None)
            assert response.is_success, f"{path}: {response.text}"
            return response.json() if response.content else {}

        def is_active() -> bool:
            return client.get("sys/health").is_success

        made = call("PUT", "sys/init", secret_shares=1, secret_threshold=1)
        call("PUT", "sys/unseal", key=made["keys_base64"][0])
        client.headers["X-Vault-Token"] = made["root_token"]
        wait_until(is_active, "Vault is the active server")
        call("POST", "sys/mounts/own", type="kv")
        call("POST", "own/password", value="secret")
        port.restart()
        wait_until(is_active, "Vault is the active server again")
        assert call("GET", "own/password")["data"] == {"value": "secret"}
        call("POST", "own/password", value="new")
        assert call("GET", "own/password")["data"] == {"value": "new"}
    assert "/vault/core/" in port.etcdctl("get", "/vault/", "--prefix", "--keys-only")
