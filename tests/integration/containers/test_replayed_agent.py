"""The benchmark of many agents sends the requests of a real agent."""

from __future__ import annotations

import asyncio
import json
import sys
from typing import TYPE_CHECKING

import msgspec
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines
from tests.support.waiting import WAIT_S_MAX, wait_until
from tools.bench.replayed_agent import ReplayedAgent, Totals, watches_of

from decube.agent.node_state.lease import node_lease_url_path
from decube.client import http_client
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import NODES
from decube.kube.usage.kinds import NODE_REPORTS
from decube.kube.watch_stream.messages import StreamRequest

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

    from decube.client.destination import Destination
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kube.api import Node

RECORDING_PROGRAM = """#!{python}
import json
from decube.cli import main
from decube.client import http_client
encode = http_client.encode_request
def record(destination, request, token=""):
    with open("{file}", "a") as file:
        print(json.dumps([request.method, request.path, request.body.decode()]), file=file)
    return encode(destination, request, token)
http_client.encode_request = record
main.main()
"""
Route = tuple[str, str]
RARE = {
    ("PATCH", "/api/v1/nodes/one/status"),
    ("POST", "/decube/v1/monitoring/usage"),
    ("GET", "/api/v1/namespaces/default/configmaps/app"),
    ("PATCH", "/api/v1/namespaces/default/pods/app/status"),
}
"""The real agent sends these only at its start, or after minutes."""
USAGE = ("POST", NODE_REPORTS.path())
LEASES = node_lease_url_path()


def test_the_replayed_agent_has_the_watches_and_requests_of_a_real_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, program = tmp_path / "requests", tmp_path / "recording"
    program.write_text(RECORDING_PROGRAM.format(python=sys.executable, file=file))
    program.chmod(0o755)

    def recorded() -> list[tuple[Route, str]]:
        lines = file.read_text().rpartition("\n")[0].splitlines()
        return [((m, path.partition("?")[0]), body) for m, path, body in map(json.loads, lines)]

    with cluster_of_machines(tmp_path, ("one",)) as cluster:
        (agent,) = cluster.agents
        cluster.objects.apply(
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "app"}}
        )
        mounts = [{"name": "settings", "mountPath": "/settings"}]
        cluster.run_pod(
            "app",
            containers=[{"name": "main", "image": IMAGE, "volumeMounts": mounts}],
            volumes=[{"name": "settings", "configMap": {"name": "app"}}],
            terminationGracePeriodSeconds=0,
        )
        cluster.wait_for_ready_pods("app")
        agent.stop()
        agent.program = program
        agent.start()
        wait_until(lambda: [route for route, _ in recorded()].count(USAGE) == 2, "two reports")
        real, config = recorded(), load_client_config(agent.kubeconfig)
        replayed = asyncio.run(replay(config, cluster.objects.get(NODES, "one"), monkeypatch))
        cluster.delete_pods("app")

    routes = [route for route, _ in real]
    streams = {route for route in routes if route[1].startswith("/decube/v1/agents/")}
    periodic = set(routes[routes.index(USAGE) :])
    assert periodic | streams | RARE == replayed - {("POST", LEASES), ("GET", f"{LEASES}/one")}
    assert not any("watch=" in line for line in file.read_text().splitlines())
    last = [body for route, body in real if route[1].endswith("/watches")][-1]
    specs = [watch.spec for watch in msgspec.json.decode(last, type=StreamRequest).watches]
    assert sorted(specs, key=repr) == sorted(watches_of("one", ["app"]), key=repr)


async def replay(config: ClientConfig, node: Node, monkeypatch: pytest.MonkeyPatch) -> set[Route]:
    """Return the routes of a replayed agent's streams and periodic requests."""
    routes: set[Route] = set()
    encode = http_client.encode_request

    def record(destination: Destination, request: http_client.Request, token: str = "") -> bytes:
        routes.add((request.method, request.path.partition("?")[0]))
        return encode(destination, request, token)

    monkeypatch.setattr(http_client, "encode_request", record)
    totals = Totals()
    agent = ReplayedAgent(config, node, 0, totals)
    running = asyncio.create_task(agent.run_streams())
    async with asyncio.timeout(WAIT_S_MAX):
        while not totals.counts["running pods"]:  # noqa: ASYNC110 - it has no event
            await asyncio.sleep(0.02)
        for send in (agent.renew_lease, *agent.reports()):
            await send()
    await cancel_and_wait(running)
    agent.api.close()
    return routes
