"""The server is killed during rollouts, and each one still ends with the right pods."""

from __future__ import annotations

import json
import time
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import EFFORT
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until
from tools.bench.crowd import Client

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

DEPLOYMENTS = 20
KILL_S_PER_DEPLOYMENT = 0.1
"""Times their number, the latest moment of a kill: more rollouts take longer."""
REPLICAS = 5
KILLS = 5
"""For each unit of TEST_EFFORT: 100 in `make test-slow`."""
ROLLOUT_S_MAX = 300.0
"""A busy machine needs more than a minute for the start of a server and 100 pods."""


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(5):
            yield opened


def deployment(number: int) -> dict[str, object]:
    labels = {"app": f"web-{number}"}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": f"web-{number}"},
        "spec": {
            "replicas": REPLICAS,
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"containers": [{"name": "web", "image": "web:0"}]},
            },
        },
    }


def is_finished(server: Orchestrator, deployments: int, image: str) -> bool:
    """Return whether each deployment has its pods, all with the image, and no others."""
    client = Client(server.kubeconfig)
    pods = json.load(client.begin("GET", "/api/v1/namespaces/default/pods"))["items"]
    client.close()
    found = [
        (pod["metadata"]["labels"]["app"], pod["spec"]["containers"][0]["image"])
        for pod in pods
        if pod["status"]["phase"] == "Running"
    ]
    expected = [(f"web-{number}", image) for number in range(deployments)] * REPLICAS
    return len(pods) == len(found) and sorted(found) == sorted(expected)


def kill_during_rollouts(server: Orchestrator, deployments: int, kills: int) -> None:
    random = Random(23)  # noqa: S311 - not for secrets
    latest_s = deployments * KILL_S_PER_DEPLOYMENT
    items = [deployment(number) for number in range(deployments)]
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    server.kubectl("create", "-f", "-", given=manifest)
    for number in range(1, kills + 1):
        server.kubectl("set", "image", "deployments", "--all", f"web=web:{number}")
        time.sleep(random.uniform(0, latest_s))  # noqa: TID251 - the moment of the kill
        server.kill()
        server.start()
        server.wait_until_ready()
        wait_until(
            lambda image=f"web:{number}": is_finished(server, deployments, image),
            f"rollout {number} is finished",
            ROLLOUT_S_MAX,
        )


@pytest.mark.slow
def test_rollouts_survive_many_kills(server: Orchestrator) -> None:
    kill_during_rollouts(server, DEPLOYMENTS, KILLS * EFFORT)
