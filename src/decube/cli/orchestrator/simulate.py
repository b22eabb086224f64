"""`decube simulate`: nodes without machines."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from cyclopts import App, Parameter

from decube.cli.options import Node, Output
from decube.cli.orchestrator.access import find_access
from decube.cli.orchestrator.apply import apply_one
from decube.cli.orchestrator.manifests import Files, Recursive, read_objects, with_kinds
from decube.cli.orchestrator.simulated_runtime import runtime
from decube.cli.orchestrator.simulation_report import print_report
from decube.cli.orchestrator.trial_server import trial_server
from decube.cli.output import print_line, print_object
from decube.cli.program_log import log_to_stderr
from decube.cli.progress import progress_bar
from decube.kit.errors import AlreadyExists, Invalid

if TYPE_CHECKING:
    from decube.parts.orchestrator.simulation.nodes import NodeShape
    from decube.parts.orchestrator.simulation.trial import TrialResult

app = App(name="simulate", help="Try the orchestrator without machines.", version_flags=[])
app.command(runtime)


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Shape:
    """What each simulated node has."""

    cpus: Annotated[int, Parameter(help="The processors of each node.")] = 16
    memory_gib: Annotated[int, Parameter(help="The memory of each node.")] = 64
    max_pods: Annotated[int, Parameter(help="The pods that fit on a node.")] = 110

    def checked(self, count: int, name: str = "simulated") -> "NodeShape":
        """Return the shape of this number of nodes. Raises `Invalid`."""
        from decube.parts.orchestrator.simulation.nodes import NODES_MAX, PODS_MAX, NodeShape

        for option, value, limit in (
            ("count", count, NODES_MAX),
            ("cpus", self.cpus, 1024),
            ("memory-gib", self.memory_gib, 65_536),
            ("max-pods", self.max_pods, PODS_MAX),
        ):
            if not 1 <= value <= limit:
                raise Invalid(f"--{option} must be from 1 to {limit}", field=option)
        return NodeShape(name=name, cpus=self.cpus, memory_gib=self.memory_gib, pods=self.max_pods)


@app.command
def nodes(
    *,
    count: Annotated[int, Parameter(help="The number of nodes.")] = 3,
    shape: Shape = Shape(),
    name: Annotated[str, Parameter(help="The start of the nodes' names.")] = "simulated",
    kubeconfig: Annotated[
        Path | None,
        Parameter(help="The cluster; by default $KUBECONFIG, else the DeCube server."),
    ] = None,
    node: Node = Node(),
) -> int:
    """Run nodes that only pretend to run pods, until SIGTERM or Ctrl-C.

    They register, renew their leases, and report pods as running. Pods of jobs
    succeed after a second. Annotations of a pod change that:

        simulation.decube.io/outcome        succeed, fail, or hang
        simulation.decube.io/start-seconds  the time until it runs
        simulation.decube.io/run-seconds    the time until its containers end
        simulation.decube.io/stop-seconds   the time that it needs to stop
        simulation.decube.io/cpu            what it uses, such as 250m
        simulation.decube.io/memory         what it uses, such as 64Mi

    For example:

        decube simulate nodes
        decube simulate nodes --count 1000 --cpus 32
    """
    from decube.parts.orchestrator.simulation.cluster import run

    log_to_stderr()
    wanted = shape.checked(count, name)
    access = find_access(node, kubeconfig)
    with progress_bar("registering nodes", in_bytes=False) as report:

        def registered(number: int) -> None:
            report(number, count)
            if number == count:
                print_line(f"{count} nodes are ready at {access.destination.address}")

        return run(access, wanted, count, registered)


@app.command
def cluster(
    *,
    count: Annotated[int, Parameter(help="The number of nodes.")] = 1000,
    shape: Shape = Shape(),
    file: Files = (),
    recursive: Recursive = False,
    pods: Annotated[int, Parameter(help="Without files: the pods of one deployment.")] = 1000,
    cpu: Annotated[str, Parameter(help="What each of them requests.")] = "500m",
    memory: Annotated[str, Parameter(help="What each of them requests.")] = "512Mi",
    output: Output = "table",
) -> None:
    """Try objects on a cluster that exists only for this command, and report the result.

    It shows which pods find a place, how fast, how full the nodes are, and why
    pods wait. It needs no server, and no other cluster is used.

    For example:

        decube simulate cluster --count 5000 --pods 20000 --cpu 2
        decube simulate cluster --count 20 --cpus 8 --memory-gib 32 -f manifests/
    """
    log_to_stderr()
    wanted = shape.checked(count)
    objects = read_objects(file, recursive=recursive) if file else [_load(pods, cpu, memory)]
    with progress_bar("registering nodes", in_bytes=False) as report, trial_server() as kubeconfig:
        found = asyncio.run(
            _try_out(kubeconfig, wanted, count, objects, lambda done: report(done, count))
        )
    if output == "table":
        print_report(found)
    else:
        import msgspec

        print_object({"seconds": found.seconds, **msgspec.to_builtins(found.usage)}, output)


def _load(pods: int, cpu: str, memory: str) -> tuple[str, dict[str, Any]]:
    """Return a deployment of pods that request this much."""
    labels = {"app": "load"}
    requests = {"requests": {"cpu": cpu, "memory": memory}}
    container = {"name": "load", "image": "load", "resources": requests}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": pods, "selector": {"matchLabels": labels}, "template": template}
    item = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "load"}}
    return "the deployment", {**item, "spec": spec}


async def _try_out(
    kubeconfig: Path,
    shape: "NodeShape",
    count: int,
    objects: list[tuple[str, dict[str, Any]]],
    registered: Callable[[int], None],
) -> "TrialResult":
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import discover_resources
    from decube.client.kubernetes.kubeconfig import load_client_config
    from decube.parts.orchestrator.simulation.trial import run_trial, wait_until_ready

    api = KubernetesClient(load_client_config(kubeconfig))
    await wait_until_ready(api)
    manifests = with_kinds(await discover_resources(api), objects, "", "default")

    async def create() -> None:
        for namespace in dict.fromkeys(one.namespace for one in manifests if one.namespace):
            with suppress(AlreadyExists):
                await api.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        for manifest in manifests:
            await apply_one(api, manifest, force=False, dry_run=False)

    try:
        return await run_trial(api, shape, count, create, registered)
    finally:
        api.close()
