"""`decube simulate`: simulated nodes, a throwaway cluster, and a fake container runtime."""

import asyncio
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Annotated, Any, Final

from cyclopts import App, Parameter

from decube.cli.kubernetes.connection import find_client_config
from decube.cli.kubernetes.manifests import Files, Recursive, read_objects, resolve_manifests
from decube.cli.options import Output, Server
from decube.cli.orchestrator.apply import apply_manifest
from decube.cli.terminal.output import log_to_stderr, print_line, print_object
from decube.cli.terminal.progress import progress_bar, sleep_between_polls
from decube.cli.terminal.table import print_table
from decube.kit.errors import AlreadyExists, Invalid, Unavailable
from decube.kit.process.interpreter import python_command

if TYPE_CHECKING:
    from decube.agent.simulation.capacity_planning import SimulationResult
    from decube.agent.simulation.nodes import SimulatedNodeTemplate

app = App(name="simulate", help="Try the orchestrator without machines.", version_flags=[])
_ANY_PORT: Final = "127.0.0.1:0"
_SETTINGS: Final = (
    f"orchestrator.address={_ANY_PORT}",
    "api.grpc.enabled=false",
    "jobs.enabled=false",
)
_START_S_MAX: Final = 60.0
_STOP_S_MAX: Final = 10.0


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class NodeSize:
    """The capacity of each simulated node."""

    cpus: Annotated[int, Parameter(help="The CPUs of each node.")] = 16
    memory_gib: Annotated[int, Parameter(help="The memory of each node.")] = 64
    max_pods: Annotated[int, Parameter(help="The pods that fit on a node.")] = 110

    def validated(self, count: int, name: str = "simulated") -> SimulatedNodeTemplate:
        """Validate the capacity and node count, and return a node template. Raises `Invalid`."""
        from decube.agent.simulation.nodes import NODES_MAX, PODS_MAX, SimulatedNodeTemplate

        for option, value, limit in (
            ("count", count, NODES_MAX),
            ("cpus", self.cpus, 1024),
            ("memory-gib", self.memory_gib, 65_536),
            ("max-pods", self.max_pods, PODS_MAX),
        ):
            if not 1 <= value <= limit:
                raise Invalid(f"--{option} must be from 1 to {limit}", field=option)
        return SimulatedNodeTemplate(
            name=name, cpus=self.cpus, memory_gib=self.memory_gib, pods=self.max_pods
        )


@app.command
def nodes(
    *,
    count: Annotated[int, Parameter(help="The number of nodes.")] = 3,
    shape: NodeSize = NodeSize(),
    name: Annotated[str, Parameter(help="The prefix of the node names.")] = "simulated",
    kubeconfig: Annotated[
        Path | None,
        Parameter(help="The cluster; by default $KUBECONFIG, else the DeCube server."),
    ] = None,
    server: Server = Server(),
) -> int:
    """Run simulated nodes, which run no containers, until SIGTERM or Ctrl-C.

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
    from decube.agent.simulation.cluster import run_simulated_nodes

    log_to_stderr()
    node_shape = shape.validated(count, name)
    access = find_client_config(server, kubeconfig)
    with progress_bar("registering nodes", in_bytes=False) as report:

        def registered(number: int) -> None:
            report(number, count)
            if number == count:
                print_line(f"{count} nodes are ready at {access.destination.address}")

        return run_simulated_nodes(access, node_shape, count, registered)


@app.command
def cluster(
    *,
    count: Annotated[int, Parameter(help="The number of nodes.")] = 1000,
    shape: NodeSize = NodeSize(),
    file: Files = (),
    recursive: Recursive = False,
    pods: Annotated[int, Parameter(help="Without files: the pods of one deployment.")] = 1000,
    cpu: Annotated[str, Parameter(help="The CPU request of each pod.")] = "500m",
    memory: Annotated[str, Parameter(help="The memory request of each pod.")] = "512Mi",
    output: Output = "table",
) -> None:
    """Try objects on a cluster that exists only for this command, and report the result.

    It shows which pods are scheduled, how fast, how full the nodes are, and why
    pods are pending. It needs no server, and no other cluster is used.

    For example:

        decube simulate cluster --count 5000 --pods 20000 --cpu 2
        decube simulate cluster --count 20 --cpus 8 --memory-gib 32 -f manifests/
    """
    log_to_stderr()
    node_shape = shape.validated(count)
    objects = (
        read_objects(file, recursive=recursive)
        if file
        else [_load_test_deployment(pods, cpu, memory)]
    )
    with (
        progress_bar("registering nodes", in_bytes=False) as report,
        _temporary_server() as kubeconfig,
    ):
        result = asyncio.run(
            _run_simulation(
                kubeconfig, node_shape, count, objects, lambda done: report(done, count)
            )
        )
    if output == "table":
        _print_report(result)
    else:
        import msgspec

        print_object({"seconds": result.seconds, **msgspec.to_builtins(result.usage)}, output)


@app.command
def runtime(
    *,
    socket: Annotated[Path, Parameter(help="The socket at which agents find the runtime.")] = Path(
        "decube-runtime.sock"
    ),
    images: Annotated[
        Path | None, Parameter(help="A file with images; by default every name can be pulled.")
    ] = None,
    faults: Annotated[
        Path | None, Parameter(help="A file with errors and delays, which can change at any time.")
    ] = None,
    cni_dir: Annotated[
        Path | None,
        Parameter(help="The network configuration; by default pods have the machine's network."),
    ] = None,
) -> None:
    """Run a container runtime for tests of node agents, until SIGTERM or Ctrl-C.

    It speaks the Container Runtime Interface, version 1. A container with a
    command is a process that sees the files of this machine, and changes only its
    own copy. Without a command it needs no process, so thousands fit on a machine.
    Containers are not protected from each other. It needs root.

    The file of images says what can be pulled:

        - names: [localhost/web:1]
          root: /srv/web                  # by default the files of this machine
          command: [httpd, -f]
          environment: {PATH: /bin}
          user: "1000"

    The file of faults names calls of the interface:

        RunPodSandbox: {message: no address is left}    # fails
        PullImage: {seconds: 5}                         # is slow
        StartContainer: {code: UNAVAILABLE, times: 2}   # fails twice

    For example:

        decube simulate runtime --socket /run/simulated.sock
        decube agent --containerd /run/simulated.sock
    """
    from decube.daemon.simulated_runtime import SimulatedRuntimeOptions, serve
    from decube.kit.process.signals import run_until_signal

    log_to_stderr()
    options = SimulatedRuntimeOptions(socket=socket, images=images, faults=faults, cni=cni_dir)
    run_until_signal(serve(options, lambda: print_line(f"the runtime is ready at {socket}")))


def _load_test_deployment(pods: int, cpu: str, memory: str) -> tuple[str, dict[str, Any]]:
    """Return a source name, and a Deployment with this replica count and these requests."""
    labels = {"app": "load"}
    requests = {"requests": {"cpu": cpu, "memory": memory}}
    container = {"name": "load", "image": "load", "resources": requests}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": pods, "selector": {"matchLabels": labels}, "template": template}
    header = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "load"}}
    return "the deployment", {**header, "spec": spec}


async def _run_simulation(
    kubeconfig: Path,
    shape: SimulatedNodeTemplate,
    count: int,
    objects: list[tuple[str, dict[str, Any]]],
    registered: Callable[[int], None],
) -> SimulationResult:
    from decube.agent.simulation.capacity_planning import (
        run_simulation,
        wait_for_default_service_account,
    )
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import discover_resources
    from decube.client.kubernetes.kubeconfig import load_client_config

    api = KubernetesClient(load_client_config(kubeconfig))
    await wait_for_default_service_account(api)
    manifests = resolve_manifests(await discover_resources(api), objects, "", "default")

    async def create() -> None:
        for namespace in dict.fromkeys(
            manifest.namespace for manifest in manifests if manifest.namespace
        ):
            with suppress(AlreadyExists):
                await api.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        for manifest in manifests:
            await apply_manifest(api, manifest, force=False, dry_run=False)

    try:
        return await run_simulation(api, shape, count, create, registered)
    finally:
        api.close()


def _print_report(trial: SimulationResult) -> None:
    """Print how many pods were scheduled, how full the nodes are, and why pods are pending."""
    usage, seconds = trial
    scheduled = usage.running + usage.ended
    rate = f", {scheduled / seconds:,.0f} a second" if seconds else ""
    print_line(f"{scheduled:,} of {usage.pods:,} pods ran within {seconds:.1f} s{rate}")
    print_line("")
    rows = [
        (name, *(f"{100 * part:.0f} %" for part in (share.total, share.fullest, share.emptiest)))
        for name, share in usage.shares.items()
    ]
    print_table((f"{usage.nodes:,} NODES", "REQUESTED", "FULLEST", "EMPTIEST"), rows)
    if usage.waiting:
        print_line("")
        print_table(
            ("WAITING", "REASON"),
            [(f"{count:,}", reason) for reason, count in usage.waiting.items()],
        )


@contextmanager
def _temporary_server() -> Iterator[Path]:
    """Run a throwaway server with the orchestrator; yield its kubeconfig. Raises `Unavailable`."""
    with TemporaryDirectory(prefix="decube-simulation-") as directory:
        data, log = Path(directory) / "data", Path(directory) / "log"
        command = python_command(sys.argv[0], "up", "--orchestrator", "--data-dir", str(data))
        command += ["--rest-address", _ANY_PORT, "--etcd-address", _ANY_PORT]
        command += [f"--set={setting}" for setting in _SETTINGS]
        with log.open("wb") as output:
            process = subprocess.Popen(command, stdout=output, stderr=output)  # noqa: S603 - itself
        try:
            yield _wait_for_kubeconfig(process, data / "kubernetes" / "kubeconfig", log)
        finally:
            process.terminate()
            try:
                process.wait(_STOP_S_MAX)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def _wait_for_kubeconfig(process: subprocess.Popen[bytes], file: Path, log: Path) -> Path:
    deadline = time.monotonic() + _START_S_MAX
    while not file.exists():
        if process.poll() is not None or time.monotonic() > deadline:
            last = log.read_text(errors="replace").strip().rpartition("\n")[2]
            raise Unavailable(f"the server of the simulation did not start: {last}")
        sleep_between_polls()
    return file
