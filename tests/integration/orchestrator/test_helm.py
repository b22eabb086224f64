"""Releases of a chart, with a real Helm."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator

CHART = str(Path(__file__).with_name("shop"))
WAIT = ("--wait", "--timeout=50s")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(2):
            yield opened


def test_a_release_is_installed_upgraded_rolled_back_and_uninstalled(server: Orchestrator) -> None:
    def field(kind: str, path: str) -> str:
        return server.kubectl("get", kind, "shop", "-o", f"jsonpath={{{path}}}")

    assert "STATUS: deployed" in server.run("helm", "install", "shop", CHART, *WAIT)
    assert field("deployment", ".status.readyReplicas") == "2"
    assert field("backup", ".spec.schedule") == "0 3 * * *"
    password = field("secret", ".data.password")

    changes = ("--set=replicas=3", "--set=greeting=good morning")
    server.run("helm", "upgrade", "shop", CHART, *changes, *WAIT)
    assert field("deployment", ".status.updatedReplicas") == "3"
    assert field("configmap", ".data.greeting") == "good morning"
    assert field("secret", ".data.password") == password, "`lookup` finds the present one"
    assert '"good morning"' in server.run("helm", "get", "values", "shop", "-o", "json")

    server.run("helm", "rollback", "shop", "1", *WAIT)
    assert field("deployment", ".spec.replicas") == "2"
    assert field("configmap", ".data.greeting") == "hello"
    history = json.loads(server.run("helm", "history", "shop", "-o", "json"))
    assert [entry["status"] for entry in history] == ["superseded", "superseded", "deployed"]
    assert "STATUS: deployed" in server.run("helm", "status", "shop")

    server.run("helm", "uninstall", "shop", *WAIT)
    assert server.run("helm", "list", "--short") == ""
    kinds = "deployments,statefulsets,services,configmaps,secrets,jobs,backups"
    left = server.kubectl("get", kinds, "-o", "name").split()
    assert left == ["service/kubernetes", "configmap/kube-root-ca.crt"]


def test_a_failed_hook_stops_a_release(server: Orchestrator) -> None:
    arguments = ("--set=migration=fail", "--namespace=other", "--create-namespace", *WAIT)
    rejected = server.run("helm", "install", "shop", CHART, *arguments, is_ok=False)
    assert "failed pre-install" in rejected
    found = json.loads(server.run("helm", "list", "-A", "-o", "json"))
    assert [(entry["name"], entry["status"]) for entry in found] == [("shop", "failed")]
    assert server.kubectl("get", "deployments", "--namespace=other", "-o", "name") == ""
