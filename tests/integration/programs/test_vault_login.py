"""A run logs in to a real Vault with its OIDC token."""

from __future__ import annotations

from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.plain_http import NO_CAS
from tests.support.jobs.runbooks import Shop, tools_on_path
from tests.support.node import ServerProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tools.ports import free_port

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow
ROLE = {
    "role_type": "jwt",
    "user_claim": "job",
    "bound_audiences": ["vault"],
    "bound_claims": {"service_account": "shop/deployer", "job": "shop/backup"},
    "claim_mappings": {"run": "run", "requester": "requester"},
    "token_policies": ["backup"],
    "token_ttl": "5m",
}
SCRIPT = """
    export VAULT_ADDR={url} PATH="{directory}:$PATH"
    VAULT_TOKEN=$(decube jobs oidc-token {audience} |
      vault write -field=token auth/jwt/login role=backup jwt=-)
    export VAULT_TOKEN
    vault kv get -mount=secret -field=password database; echo
    vault read -field=meta auth/token/lookup-self
"""


@pytest.mark.parametrize("setting", ["jwks_url", "oidc_discovery_url"])
def test_vault_admits_only_its_job_with_its_audience(tmp_path: Path, setting: str) -> None:
    program, address = require("vault"), f"127.0.0.1:{free_port()}"
    url, node = f"http://{address}", Orchestrator(tmp_path)
    source = f"http://{node.rest_address}/oidc"
    if setting == "oidc_discovery_url":
        node.environment["DECUBE_JOBS_OIDC_ISSUER"] = source
    options = ("-dev-root-token-id=root", "-dev-no-store-token", f"-dev-listen-address={address}")
    command = [str(program), "server", "-dev", *options]
    executor = ExecutorProcess(tmp_path / "executor", node.rest_address)
    with node, ServerProcess(command, f"{url}/v1/sys/health", tmp_path / "vault.log") as vault:
        node.ensure_started()
        vault.ensure_started()
        vault.wait_until_written(tmp_path / "vault.log", "Development mode should NOT")
        shop = Shop(node)
        policy = 'path "secret/data/database" { capabilities = ["read"] }'
        for path, body in (
            ("sys/auth/jwt", {"type": "jwt"}),
            ("auth/jwt/config", {setting: f"{source}/jwks" if setting == "jwks_url" else source}),
            ("auth/jwt/role/backup", ROLE),
            ("sys/policy/backup", {"policy": policy}),
            ("secret/data/database", {"data": {"password": "sesame"}}),
        ):
            headers = {"X-Vault-Token": "root"}
            response = httpx2.post(f"{url}/v1/{path}", json=body, headers=headers, verify=NO_CAS)
            assert response.is_success, f"{path}: {response.text}"
        for name in ("backup", "other"):
            shop.sam.publish(
                name, SCRIPT.format(url=url, directory=program.parent, audience="$file")
            )
        executor.start(*shop.executor_options(executor), environment=tools_on_path())
        try:
            password, metadata = shop.rita.output("backup", "file=vault").splitlines()
            assert (password, "requester:rita" in metadata) == ("sesame", True)
            for job, audience, error in (
                ("other", "vault", "job"),
                ("backup", "cloud", "audience"),
            ):
                failed = shop.rita.cli("jobs", "run", f"shop/{job}", f"file={audience}", "--wait")
                assert failed.returncode
                assert error in failed.stdout.partition("error validating")[2], failed.stdout
        finally:
            executor.close()
