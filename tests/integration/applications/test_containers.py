"""Tasks, labels and sysctls of a Compose file, against a real server with simulated nodes."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.integration.applications.test_rollouts import with_compose
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

# With `monitor`, the deployment cannot end before the task has.
COMPOSE = """
name: shop
services:
  seed:
    image: seed:1
    command: ["true"]
    restart: "no"
    labels: {"tls.domains[0].main": example.com}
    deploy: {update_config: {monitor: 9m}}
  web:
    image: web:1
    depends_on: [seed]
    healthcheck: {test: "true"}
    sysctls: {net.core.somaxconn: 1024}
"""


def test_a_task_runs_once_for_each_deployment(tmp_path: Path) -> None:
    """A quick one failed the deployment, and a slow one ran again and again."""
    (file := tmp_path / "compose.yaml").write_text(COMPOSE)
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        server.kubectl("create", "namespace", "shop")
        cli = with_compose(logged_in(server, "edit", "shop"))

        def deploy() -> dict[str, tuple[str, str]]:
            done = cli("deploy", "-f", str(file))
            assert "seed: completed" in done.stderr
            assert done.returncode == 0, done.stderr
            selector = ("-l", "decube.io/application", "-n", "shop", "-o", "json")
            pods = json.loads(cli("get", "pods", *selector).stdout)["items"]
            return {
                pod["metadata"]["uid"]: (
                    pod["spec"]["containers"][0]["image"],
                    pod["status"]["phase"],
                )
                for pod in pods
            }

        with server.simulated_nodes(1):
            server.wait_until_pods_are_scheduled()
            first, second = deploy(), deploy()
            assert sorted(first.values()) == [("seed:1", "Succeeded"), ("web:1", "Running")]
            assert [second[uid] for uid in second.keys() - first] == [("seed:1", "Succeeded")]

            server.kubectl("label", "namespace/shop", "pod-security.kubernetes.io/enforce=baseline")
            wait_until(
                lambda: (
                    "services.web.sysctls: " in cli("deploy", "-f", str(file), "--dry-run").stderr
                ),
                "the namespace's standard rejects the sysctl",
            )
