"""The files that identify servers and their administrators."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from pathlib import Path


def test_servers_with_the_same_secret_trust_the_same_clients(tmp_path: Path) -> None:
    """Set orchestrator.secret_key_file."""
    secret = tmp_path / "secret"
    secret.write_text("x" * 40 + "\n")
    setting = {"DECUBE_ORCHESTRATOR_SECRET_KEY_FILE": str(secret)}
    (tmp_path / "a").mkdir()
    (tmp_path / "b").mkdir()
    with Orchestrator(tmp_path / "a", **setting) as a, Orchestrator(tmp_path / "b", **setting) as b:
        a.ensure_started()
        b.ensure_started()
        user = a.kubectl("auth", "whoami", "--server", f"https://{b.kubernetes_address}")
        assert "decube-admin" in user
