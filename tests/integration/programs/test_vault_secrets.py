"""Jobs get secrets from a real Vault, over TLS, from both versions of its KV engine."""

from __future__ import annotations

import asyncio
import ssl
from contextlib import closing
from typing import TYPE_CHECKING, Any, NamedTuple

import httpx2
import pytest
from msgspec.structs import replace
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.real_server import RealJobServer
from tests.support.node import NodeProcess, ServerProcess
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.ports import free_port

from decube.config.sections.jobs import VaultSettings
from decube.jobs.definitions.secret_sources.vault import VaultClient, VaultUnavailable
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.slow
POLICY = "".join(
    f'path "{path}/*" {{ capabilities = ["read"] }}\n'
    for path in ("secret/data/jobs", "old/kv/jobs", "cubbyhole")
)
VALUES = {"password": "!Xk29pq \u00eb\n", "port": 5432, "zip": "01", "none": None}


class Vault(NamedTuple):
    client: httpx2.Client
    settings: VaultSettings

    def call(self, path: str, **body: object) -> Any:  # noqa: ANN401 - JSON
        response = self.client.post(path, json=body)
        assert response.is_success, response.text
        return response.json() if response.content else None


@pytest.fixture
def vault(tmp_path: Path) -> Iterator[Vault]:
    address, ca_file = f"127.0.0.1:{free_port()}", tmp_path / "vault-ca.pem"
    options = [f"-dev-listen-address={address}", f"-dev-tls-cert-dir={tmp_path}"]
    command = [str(require("vault")), "server", "-dev-tls", "-dev-no-store-token", *options]
    url = f"https://{address}"
    with ServerProcess(command, f"{url}/v1/sys/health", tmp_path / "vault.log") as server:
        server.environment = {"VAULT_DEV_ROOT_TOKEN_ID": "root", "HOME": str(tmp_path)}
        server.tls = ssl._create_unverified_context()  # noqa: S323 - its CA is not there yet
        server.ensure_started()
        wait_until(lambda: "Root Token" in server.log.read_text(), "Vault has its engines")
        tls, headers = ssl.create_default_context(cafile=ca_file), {"X-Vault-Token": "root"}
        with httpx2.Client(base_url=f"{url}/v1/", verify=tls, headers=headers) as client:
            settings = VaultSettings(
                address=url,
                ca_file=str(ca_file),
                token_file=str(tmp_path / "token"),
                global_paths=("secret", "old/kv", "cubbyhole"),
            )
            vault = Vault(client, settings)
            vault.call("sys/mounts/old/kv", type="kv", options={"version": "1"})
            vault.call("sys/policies/acl/jobs", policy=POLICY)
            vault.call("secret/data/jobs/db", data=VALUES)
            vault.call("old/kv/jobs/db", **VALUES)
            token = vault.call("auth/token/create", policies=["jobs"])["auth"]["client_token"]
            (tmp_path / "token").write_text(f"{token}\n")
            yield vault


def test_a_run_gets_the_current_values_or_fails_with_the_cause(
    vault: Vault, tmp_path: Path
) -> None:
    settings = {
        "DECUBE_JOBS_VAULT_ADDRESS": vault.settings.address,
        "DECUBE_JOBS_VAULT_CA_FILE": vault.settings.ca_file,
        "DECUBE_JOBS_VAULT_TOKEN_FILE": vault.settings.token_file,
        "DECUBE_JOBS_VAULT_GLOBAL_PATHS": ",".join(vault.settings.global_paths),
    }
    with (
        NodeProcess(tmp_path, **settings) as node,
        closing(ExecutorProcess(tmp_path / "executor", node.rest_address)) as executor,
    ):
        node.ensure_started()
        executor.start()
        server = RealJobServer(node)

        def run(path: str, key: str = "password") -> tuple[str, str]:
            secret = {"name": "KEY", "as_file": True, "vault": {"path": path, "key": key}}
            script = f'cp "$KEY" {tmp_path}/received; cat "$KEY"'
            queued = server.submit("sh", "-c", script, env_vars={"secrets": [secret]})
            if server.wait(queued, "SUCCEEDED", "FAILED").state == "FAILED":
                return "FAILED", queued.reason.partition(": ")[2]
            wait_until(lambda: queued.log, "it has a log")
            return queued.log.decode(), (tmp_path / "received").read_text()

        for path in ("secret/jobs/db", "old/kv/jobs/db"):
            assert run(path) == ("***", VALUES["password"])
            assert (run(path, "port")[1], run(path, "zip")[1]) == ("5432", "01")
            assert run(path, "none") == ("FAILED", "it has no key 'none'")
            assert run(f"{path}2")[1].startswith("it does not exist")
        vault.call("secret/data/jobs/db", data={"password": "second"})
        assert run("secret/jobs/db") == ("***", "second")
        assert run("secret/others/db")[1].startswith("Vault denies it")
        assert run("cubbyhole/db")[1] == "it is not a secret in a KV engine"
        vault.call("sys/seal")
        assert run("secret/jobs/db") == ("FAILED", "Vault is sealed, or has no active server")
        assert "Xk29pq" not in node.log.read_text()


def test_an_approle_logs_in_again_and_tls_is_verified(vault: Vault, tmp_path: Path) -> None:
    vault.call("sys/auth/approle", type="approle")
    vault.call("auth/approle/role/decube", token_policies=["jobs"], role_id="decube")
    file = tmp_path / "secret-id"
    file.write_text(vault.call("auth/approle/role/decube/secret-id")["data"]["secret_id"])
    settings = replace(vault.settings, token_file="", role_id="decube", secret_id_file=str(file))
    client = VaultClient(settings)

    def read(client: VaultClient) -> str:
        return asyncio.run(client.read("", "secret/jobs/db"))["zip"]

    assert read(client) == "01"
    vault.call("sys/leases/revoke-prefix/auth/approle/login")
    assert read(client) == "01"
    with pytest.raises(VaultUnavailable, match="no valid TLS"):
        read(VaultClient(replace(settings, ca_file="")))
    file.write_text("wrong")
    with pytest.raises(NotFound, match=r"rejects jobs\.vault\.role_id"):
        read(VaultClient(settings))
