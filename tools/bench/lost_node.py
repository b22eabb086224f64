"""Three machines, one of which loses its power: the time until its pods run elsewhere."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Any, Final

from tests.support.nodes.machines import (
    LEAVES_AT_ONCE,
    cluster_of_machines,
    create,
    cut_power,
    deployment,
    restore_power,
)

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from tools.bench.figures import MET, MISSED
from tools.bench.orchestrator import PODS

if TYPE_CHECKING:
    from pathlib import Path

REPLICAS: Final = 6
TIMEOUT_S: Final = 20
LATER_S_MAX: Final = 2.0
_WAIT_S_MAX: Final = 120


def _is_ready(pod: dict[str, Any]) -> bool:
    conditions = pod.get("status", {}).get("conditions", ())
    return any(
        condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions
    )


async def _seconds_until_elsewhere(kubeconfig: Path, lost: str) -> float:
    """Return the seconds from now until all pods run on other nodes."""
    api, begun_s = KubernetesClient(load_client_config(kubeconfig)), time.monotonic()
    try:
        async with asyncio.timeout(_WAIT_S_MAX):
            while True:
                pods = (await api.call("GET", PODS.path("default")))["items"]
                elsewhere = [pod for pod in pods if pod["spec"].get("nodeName") != lost]
                if sum(map(_is_ready, elsewhere)) >= REPLICAS:
                    return time.monotonic() - begun_s
                await asyncio.sleep(0.05)
    finally:
        api.close()


def measure_lost_node(directory: Path) -> str:
    """Return the line of the report."""
    names, limit = ("one", "two", "three"), f"{TIMEOUT_S}s"
    directory.mkdir(parents=True)
    with cluster_of_machines(directory, names, DECUBE_ORCHESTRATOR_NODE_TIMEOUT=limit) as cluster:
        create(cluster, deployment("web", REPLICAS, "sleep 10000", tolerations=LEAVES_AT_ONCE))
        lost, name = cluster.agents[-1], names[-1]
        cut_power(lost)
        took_s = asyncio.run(_seconds_until_elsewhere(cluster.kubeconfig, name))
        restore_power(lost)  # so that it can stop like the others
        cluster.kubectl("wait", "--for=condition=Ready", f"node/{name}", "--timeout=60s")
    verdict = MET if took_s <= TIMEOUT_S + LATER_S_MAX else MISSED
    return (
        f"- from the loss of a node until its pods run elsewhere: {took_s:.1f} s with a timeout of "
        f"{TIMEOUT_S} s (target: {LATER_S_MAX:.0f} s more: {verdict})"
    )
