"""The guides to variables and databases work as they are written, on a simulated node."""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.manual.terminals import Terminal

pytestmark = pytest.mark.slow


def start_with_compose_file(guide: Guide) -> Terminal:
    server = guide.start_server()
    server.terminal.run("decube simulate nodes --count 1")
    namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}"
    server.terminal.run(f"echo '{namespace}' | decube apply -f -")
    machine = guide.add_laptop(server, "edit", "kubectl", "decube-compose")
    (machine.home / "compose.yaml").write_text(guide.text("# compose.yaml"))
    return machine.terminal


def test_variables(tmp_path: Path) -> None:
    """A kubeconfig for the REST port lacked the CA of the login, so kubectl did not trust it."""
    with Guide("variables.md", tmp_path) as guide:
        terminal = start_with_compose_file(guide)
        assert "deployed" in guide.run("echo s3cr3t", terminal)
        listed = terminal.run("kubectl get secrets -n shop -l decube.io/service=web -o json")
        (secret,) = json.loads(listed)["items"]
        assert base64.b64decode(secret["data"]["API_KEY"]) == b"s3cr3t"
        assert "s3cr3t" not in terminal.run("kubectl get deployments -n shop -o json")

        guide.run("kubectl create secret", terminal)
        guide.run("decube rollout restart", terminal)
        terminal.run("decube rollout status deployment/api")


def test_databases(tmp_path: Path) -> None:
    with Guide("databases.md", tmp_path) as guide:
        terminal = start_with_compose_file(guide)
        guide.run("echo 'PASSWORD", terminal)
        assert "Complete" in terminal.run("kubectl get jobs -n shop")
        assert "5432" in terminal.run("kubectl get service db -n shop")
