"""Two servers with the orchestrator on one PostgreSQL, through an outage and a rollback."""

from __future__ import annotations

import secrets
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.store.postgres import quick_postgres
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


def reports(server: Orchestrator, reason: str) -> bool:
    return reason in server.get_from_rest_port("/api/v1/problems").text


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_deployment_survives_an_outage_and_a_rollback(tmp_path: Path) -> None:
    with quick_postgres() as postgres, ExitStack() as stack:
        settings = {
            "DECUBE_STORE_BACKEND": "postgres",
            "DECUBE_STORE_URL": postgres.url,
            "DECUBE_CLUSTER_SECRET": secrets.token_hex(32),
        }
        servers = []
        for name in ("one", "two"):
            (tmp_path / name).mkdir()
            server = Orchestrator(tmp_path / name, DECUBE_NODE_ID=name, **settings)
            servers.append(stack.enter_context(server))
            server.ensure_started()
        one, two = servers
        with two.simulated_nodes(2):
            two.kubectl("create", "deployment", "web", "--image=web", "--replicas=3")
            one.kubectl("rollout", "status", "deployment/web")
        backup = stack.enter_context(quick_postgres(origin=postgres))
        backup.kill()
        two.kubectl("create", "configmap", "lost")

        postgres.kill()
        wait_until(lambda: reports(two, "StoreUnavailable"), "the outage is listed")
        backup.port = postgres.port
        backup.start()
        for server in servers:
            wait_until(lambda: "back in time" in server.last_output(), "the loss is logged")  # noqa: B023
        backup.sql("SELECT decube.accept_rollback()")
        for server in servers:
            server.stop()
        for server in servers:
            server.ensure_started()
        wait_until(lambda: reports(two, "StoreRestored"), "the rollback is listed")
        assert "NotFound" in two.kubectl("get", "configmap", "lost", is_ok=False)
        two.kubectl("scale", "deployment/web", "--replicas=4")
        wait_until(lambda: len(one.kubectl("get", "pods", "-oname").split()) == 4, "a new pod")
        for server in servers:
            server.stop()
