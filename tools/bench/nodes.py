"""Nodes with containers: the memory of an agent, the time until a pod runs, and a lost node."""

from __future__ import annotations

import asyncio
import shutil
import statistics
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, private_containerd

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.cri.client import ContainerRuntime
from decube.cri.types import ContainerConfig, SandboxConfig
from tools.bench.figures import MET, MISSED, Section
from tools.bench.lost_node import measure_lost_node
from tools.bench.orchestrator import pod_latency_ms

if TYPE_CHECKING:
    from tests.support.nodes.containerd import Containerd

    from tools.bench.figures import Bench

ABOUT: Final = """\
An agent with containerd 1.6 and its server on one machine. Images are present. The calls to the
runtime alone start a pod and its container in the same way."""
PODS: Final = 50
STARTS: Final = 20
MEMORY_MB_MAX: Final = 80
LATER_MS_MAX: Final = 60


async def bare_ms(containerd: Containerd) -> float:
    """Return the median time in which the runtime starts a pod with a container."""
    runtime, found = ContainerRuntime(containerd.socket), []
    directory = containerd.directory / "logs"
    for number in range(STARTS):
        pod = SandboxConfig(
            namespace="bench", name=f"p{number}", uid=str(number), log_directory=directory
        )
        begun_s = time.monotonic()
        pod_id = await runtime.run_sandbox(pod)
        await runtime.run_container(
            pod_id, pod, ContainerConfig(name="a", image=IMAGE, log_name="a.log")
        )
        found.append(1000 * (time.monotonic() - begun_s))
        await runtime.remove_sandbox(pod_id)
    await runtime.close()
    return statistics.median(found)


def memory_mb(pid: int) -> float:
    """Return the resident memory of a process."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return int(next(line for line in lines if line.startswith("VmRSS")).split()[1]) * 1024 / 1e6


def measure(bench: Bench) -> Section:
    """Measure in a network of its own, which needs root and a container runtime."""
    directory = bench.directory / "nodes"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    with (
        private_containerd() as containerd,
        containerd.network.entered(),
        Cluster(directory) as own,
    ):
        alone_ms = asyncio.run(bare_ms(containerd))
        own.ensure_started()
        agent = Agent(own, containerd, "one", "127.0.0.1")
        agent.start()

        async def pod_ms() -> float:
            api = KubernetesClient(load_client_config(own.kubeconfig))
            try:
                return await pod_latency_ms(api, STARTS, IMAGE)
            finally:
                api.close()

        found_ms = asyncio.run(pod_ms())
        own.kubectl("delete", "pods", "--all", "--grace-period=1", "--timeout=50s")
        for number in range(bench.sized(PODS)):
            own.run_pod(f"web-{number}")
        own.kubectl("wait", "--for=condition=Ready", "pod", "--all", "--timeout=55s")
        used_mb = memory_mb(agent.pid)
        agent.stop()
    verdicts = [
        MET if is_met else MISSED
        for is_met in (used_mb <= MEMORY_MB_MAX, found_ms - alone_ms <= LATER_MS_MAX)
    ]
    memory = (
        f"- memory of the agent with {bench.sized(PODS)} pods: {used_mb:.0f} MB "
        f"(target: {MEMORY_MB_MAX} MB: {verdicts[0]})"
    )
    latency = (
        f"- from the request for a pod to Running: {found_ms:.0f} ms, and the runtime alone "
        f"{alone_ms:.0f} ms (target: {LATER_MS_MAX} ms more: {verdicts[1]})"
    )
    lines = [memory, latency, measure_lost_node(bench.directory / "lost-node")]
    print("", *lines, sep="\n  ", flush=True)
    return Section("Nodes with containers", ABOUT, lines=lines)
