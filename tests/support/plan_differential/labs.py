"""The three kinds of clusters in which cases run."""

from __future__ import annotations

import asyncio
import json
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec
from tests.support.cli import Cli
from tests.support.nodes.machines import cluster_of_machines
from tests.support.orchestrator.server import Orchestrator
from tests.support.plan_differential.cases import UNITS_PER_NODE, new_case
from tests.support.plan_differential.machines import RealMachines, SimulatedMachines
from tests.support.plan_differential.trials import Lab, trials_in
from tools.kubernetes_cluster import ControlPlane

from decube.agent.simulation.provisioner import run_provisioner
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kube.kinds import NODES
from decube.kube.quantities import parse_quantity
from decube.plans.api import PLANS_URL, PlanBody
from decube.plans.types import AddMachines, Apply, Delete, Drain, LoseMachine, Report, Scale

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster
    from tests.support.plan_differential.cases import Case
    from tests.support.plan_differential.trials import Trial

    from decube.plans.types import Change

_NODE_TIMEOUT: Final = "15s"
"""The shortest that a server accepts."""
_REAL_NODES: Final = ("node-0", "node-1", "node-2")


async def run_on_simulated_nodes(
    directory: Path, seeds: Iterable[int], servers: int, record: Callable[[Trial], None]
) -> None:
    """Run cases on several servers at once, because they mostly wait."""
    remaining = iter(seeds)

    async def work(server: Orchestrator) -> None:
        await asyncio.to_thread(server.ensure_started)
        api = _client(server.kubeconfig)
        async with trials_in(Lab(api, SimulatedMachines(api), partial(_post, api))) as runner:
            for seed in remaining:
                record(await runner.run(new_case(seed)))

    async with AsyncExitStack() as ending, asyncio.TaskGroup() as tasks:
        for number in range(servers):
            (own := directory / str(number)).mkdir()
            server = Orchestrator(own, DECUBE_ORCHESTRATOR_NODE_TIMEOUT=_NODE_TIMEOUT)
            ending.callback(server.kill)
            tasks.create_task(work(server))


def run_on_real_nodes(
    directory: Path, seeds: Iterable[int], record: Callable[[Trial], None]
) -> None:
    """Run cases on three machines with containerd."""

    async def work(cluster: Cluster) -> None:
        api = _client(cluster.kubeconfig)
        machines = RealMachines(api, dict(zip(_REAL_NODES, cluster.agents, strict=True)))
        node = await api.get(NODES, "", _REAL_NODES[0])
        memory_mib = parse_quantity(node["status"]["allocatable"]["memory"]).value // 1024**2
        async with trials_in(Lab(api, machines, partial(_post, api), quiet_s=2)) as runner:
            for seed in seeds:
                case = new_case(seed, memory_mib // UNITS_PER_NODE, len(_REAL_NODES))
                record(await runner.run(case))

    with cluster_of_machines(
        directory, _REAL_NODES, DECUBE_ORCHESTRATOR_NODE_TIMEOUT=_NODE_TIMEOUT
    ) as cluster:
        asyncio.run(work(cluster))


async def run_on_kubernetes(
    directory: Path, seeds: Iterable[int], record: Callable[[Trial], None]
) -> None:
    """Run cases on Kubernetes' control plane, with simulated nodes and a simulated provisioner."""
    with ControlPlane(directory, node_timeout=_NODE_TIMEOUT) as plane:
        api = _client(plane.kubeconfig)
        plan = partial(_run_command, plane.kubeconfig)
        lab = Lab(api, SimulatedMachines(api), plan, "simulation.decube.io/volumes", quiet_s=3)
        async with trials_in(lab) as runner, asyncio.TaskGroup() as tasks:
            provisioner = tasks.create_task(run_provisioner(api))
            for seed in seeds:
                record(await runner.run(new_case(seed)))
            provisioner.cancel()


def _client(kubeconfig: Path) -> KubernetesClient:
    return KubernetesClient(load_client_config(kubeconfig), timeout_s=200)


async def _post(api: KubernetesClient, case: Case) -> Report:
    return msgspec.convert(
        await api.call("POST", PLANS_URL, PlanBody(changes=case.changes)), Report
    )


async def _run_command(kubeconfig: Path, case: Case) -> Report:
    applied = [json.dumps(change.manifest) for change in case.changes if isinstance(change, Apply)]
    options = [word for change in case.changes for word in _options_of(change)]
    options += ["--kubeconfig", str(kubeconfig), "-n", case.namespace, "-o", "json"]
    options += ["-f", "-"] * bool(applied)
    cli = Cli(reason="the kubeconfig names a cluster without DeCube")
    done = await asyncio.to_thread(cli, "plan", *options, typed="\n---\n".join(applied))
    assert done.returncode in (0, 40, 41), done
    return msgspec.json.decode(done.stdout, type=Report)


def _options_of(change: Change) -> Iterator[str]:
    match change:
        case AddMachines():
            yield from ("--add-machines=1", f"--like={change.like}")
        case Scale():
            yield f"--scale={change.resource}/{change.name}={change.replicas}"
        case Delete():
            yield f"--delete={change.resource}/{change.name}"
        case Drain():
            yield f"--drain={change.node}"
        case LoseMachine():
            yield f"--lose={change.node}"
