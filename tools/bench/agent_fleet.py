"""A server with thousands of replayed agents, and the steps that measure it."""

from __future__ import annotations

import asyncio
import gc
import json
import os
import ssl
import time
from collections import defaultdict
from contextlib import asynccontextmanager, closing, contextmanager
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from tests.support.network.loopback_only import LoopbackOnly

from decube.agent.node_state.lease import RENEW_INTERVAL_S
from decube.client.http_client import Request
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer
from decube.client.kubernetes.kubeconfig import load_client_config, read_cluster
from decube.kit.crypto.pem import load_pem_pair
from decube.kit.crypto.trust import client_context
from decube.kit.process.open_files import raise_open_file_limit
from decube.kit.tasks import cancel_and_wait, for_each_concurrently, run_all
from decube.kube.kinds import CONFIG_MAPS, EVENTS, NODES, PODS, SERVICES
from decube.kube.metadata import name_of
from decube.kube.networks import RESERVED_ADDRESSES_PATH
from decube.kube.nodes import is_node_ready
from tools.bench.crowd import loop_ms
from tools.bench.figures import amount
from tools.bench.planes import KUBECTL, Plane
from tools.bench.replayed_agent import ReplayedAgent, Totals, node_object

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine, Iterator

    from tests.support.orchestrator.server import Orchestrator

    from decube.client.destination import FailoverList
    from decube.client.kubernetes.kubeconfig import ClientConfig

IDLE_S: Final = 30
WARM_UP_S: Final = 10
PODS_PER_APP: Final = 100
LISTS: Final = 3
WAIT_S_MAX: Final = 900
SETTINGS: Final = {"DECUBE_ORCHESTRATOR_POD_NETWORK": "10.128.0.0/9"}


@contextmanager
def network_of_agents() -> Iterator[None]:
    """Prepare this process for thousands of connections, in a network with only `lo`."""
    raise_open_file_limit()
    gc.set_threshold(200_000, 50, 100)
    with closing(LoopbackOnly()) as network, network.entered():
        yield


def widen_port_range(*servers: Orchestrator) -> None:
    """In the thread's own network. `connect` is very slow once half of the range is in use."""
    settings = Path("/proc/sys/net/ipv4")
    ports = [port for server in servers for port in server.ports.values()]
    ports += [int(server.kubernetes_address.rpartition(":")[2]) for server in servers]
    (settings / "ip_local_reserved_ports").write_text(",".join(map(str, ports)))
    (settings / "ip_local_port_range").write_text("1024 65535")


async def node_config(
    admin: KubernetesClient, config: ClientConfig, ca: str, name: str
) -> ClientConfig:
    """Return the configuration of a client with a new certificate of a node."""
    key, pem = ec.generate_private_key(ec.SECP256R1()), serialization.Encoding.PEM
    csr = x509.CertificateSigningRequestBuilder(x509.Name([])).sign(key, hashes.SHA256())
    body = {"node": name, "request": csr.public_bytes(pem).decode()}
    as_node = (("impersonate-user", f"system:node:{name}"), ("impersonate-group", "system:nodes"))
    request = Request(
        "POST", "/decube/v1/node-certificates", json.dumps(body).encode(), headers=as_node
    )
    issued, context = json.loads((await admin.send(request)).body), client_context(ca)
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    # This only saves the client's time: the server does the same work.
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    load_pem_pair(context, issued["certificate"].encode(), private)
    return config._replace(destination=config.destination._replace(context=context), token="")


class Fleet:
    """A server with its agents, and the figures that have been measured."""

    def __init__(self, server: Orchestrator, failover: FailoverList | None = None) -> None:
        self._server = server
        config = load_client_config(server.kubeconfig)
        self._config = config._replace(destination=config.destination._replace(failover=failover))
        self._admin = KubernetesClient(self._config, timeout_s=300)
        self._totals = Totals()
        self._agents: list[ReplayedAgent] = []
        self._tasks: defaultdict[str, list[asyncio.Task[None]]] = defaultdict(list)
        self._figures: dict[str, float] = {}

    async def measure(self, nodes: int, pods_per_node: int) -> dict[str, float]:
        """Fill the cluster, and return all figures."""
        counts = self._totals.counts
        async with self._connected(nodes):
            await self._measure_idle("idle without pods")
            await self._measure_restart("restart without pods")
            await self._stop("reports")
            await self._create_pods(nodes * pods_per_node)
            counts["errors"] = 0
            await self._measure_idle("idle")
            self._record("open files of the server per agent", self._open_files() / nodes)
            self._record("memory of the server, MiB", self._plane().memory_mib())
            await self._measure_requests()
            await self._measure_restart("restart")
            await self._count_lost_nodes()
            self._record("watches that the stream did not carry", counts["rejected watches"])
        return self._figures

    @asynccontextmanager
    async def _connected(self, nodes: int) -> AsyncIterator[None]:
        asyncio.get_running_loop().set_exception_handler(_ignore_broken_connection)
        try:
            await self._create_nodes(nodes)
            await self._open_streams()
            yield
        finally:
            await self._stop(*self._tasks)
            for api in (self._admin, *(agent.api for agent in self._agents)):
                api.close()

    def _record(self, name: str, value: float) -> None:
        self._figures[name] = value
        print(f"  {len(self._agents):,} agents, {name}: {amount(value)}", flush=True)

    def _plane(self) -> Plane:
        return Plane(self._server.kubeconfig, [self._server.pid])

    def _open_files(self) -> int:
        return len(list(Path(f"/proc/{self._server.pid}/fd").iterdir()))

    def _start(self, group: str, work: Coroutine[None, None, None]) -> None:
        self._tasks[group].append(asyncio.create_task(work))

    async def _stop(self, *groups: str) -> None:
        await cancel_and_wait(*(task for group in groups for task in self._tasks.pop(group)))

    async def _until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(WAIT_S_MAX):
            while not condition():
                await asyncio.sleep(0.2)
                for task in chain(*self._tasks.values()):
                    if task.done():
                        task.result()

    async def _create_nodes(self, nodes: int) -> None:
        async def create_agent(number: int) -> None:
            config = await node_config(self._admin, self._config, ca.decode(), f"node-{number}")
            node = await self._admin.create(NODES, "", node_object(f"node-{number}", number))
            agent = agents[number] = ReplayedAgent(config, node, number, self._totals)
            self._start("heartbeats", agent.run_heartbeats())

        _, ca = read_cluster(self._server.kubeconfig)
        agents: dict[int, ReplayedAgent] = {}
        await for_each_concurrently(range(nodes), create_agent)
        self._agents = [agents[number] for number in range(nodes)]
        await for_each_concurrently(self._agents, ReplayedAgent.fetch_reserved_addresses)

    async def _open_streams(self) -> None:
        """Start the first agent alone: the others resume with its digests."""

        async def open_streams(agent: ReplayedAgent) -> None:
            self._start("streams", agent.run_streams())
            while not agent.is_synced:  # noqa: ASYNC110 - it has no event
                await asyncio.sleep(0.02)

        async with asyncio.timeout(WAIT_S_MAX):
            before = self._totals.counts["event bytes"]
            await open_streams(self._agents[0])
            await self._until_events_pause(10_000)
            self._totals.counts["first bytes"] = self._totals.counts["event bytes"] - before
            await for_each_concurrently(self._agents[1:], open_streams)

    async def _create_pods(self, pods: int) -> None:
        async def create_pod(number: int) -> None:
            node, app = self._agents[number % len(self._agents)].name, number // PODS_PER_APP
            await self._admin.create(PODS, "default", _pod(f"app-{app}", number, node))

        self._totals.mounts_volumes = False
        await for_each_concurrently(range(pods), create_pod)
        await self._until(lambda: self._totals.counts["running pods"] >= pods)
        self._record("pods", pods)
        # Without streams, or one process would have to read all endpoints once for each agent.
        await self._stop("streams")
        apps = [f"app-{number}" for number in range(-(-pods // PODS_PER_APP))]
        await for_each_concurrently(apps, self._create_app)
        self._totals.mounts_volumes = True
        for digests in self._totals.shared:
            digests.hashes.clear()
            digests.digests.clear()
        await self._open_streams()
        self._record("MB of events for a new agent", self._totals.counts["first bytes"] / 1e6)
        request = Request("GET", RESERVED_ADDRESSES_PATH, headers=(("accept-encoding", "gzip"),))
        async with self._admin.stream(request, WAIT_S_MAX) as (_, chunks):
            size_bytes = sum([len(chunk) async for chunk in chunks])
        self._record("kB for each agent after a node has joined", size_bytes / 1e3)

    async def _create_app(self, app: str) -> None:
        await self._admin.create(CONFIG_MAPS, "default", {"metadata": {"name": app}})
        spec = {"selector": {"app": app}, "ports": [{"port": 80}]}
        await self._admin.create(SERVICES, "default", {"metadata": {"name": app}, "spec": spec})

    async def _until_events_pause(self, bytes_max: int) -> None:
        counts, before = self._totals.counts, -(10**9)
        async with asyncio.timeout(WAIT_S_MAX):
            while counts["event bytes"] - before > bytes_max:
                before = counts["event bytes"]
                await asyncio.sleep(3)

    def _start_reports(self) -> None:
        gc.collect()
        gc.freeze()  # A collection of all agents' objects would count as the server's latency.
        for agent in self._agents:
            self._start("reports", agent.run_reports())

    async def _until_back_since(self, time_s: float) -> None:
        await self._until(lambda: all(agent.is_back_since(time_s) for agent in self._agents))

    async def _measure_idle(self, title: str) -> None:
        plane, count, latencies_s = self._plane(), len(self._agents), self._totals.latencies_s
        self._start_reports()
        await asyncio.sleep(WARM_UP_S)
        latencies_s.clear()
        cpu_s, traffic, begun_s = plane.cpu_s(), _loopback_bytes(), time.monotonic()
        await asyncio.sleep(IDLE_S)
        cpu_s, traffic = plane.cpu_s() - cpu_s, _loopback_bytes() - traffic
        elapsed_s = time.monotonic() - begun_s
        # On a busy machine the agents send less. That must not make the server look cheaper.
        seconds = min(elapsed_s, RENEW_INTERVAL_S * len(latencies_s["renew_lease"]) / count)
        self._record(f"{title}: % of the heartbeats sent", 100 * seconds / elapsed_s)
        self._record(f"{title}: % of a core", 100 * cpu_s / seconds)
        self._record(f"{title}: MB/s", traffic / seconds / 1e6)
        self._record(f"{title}: CPU us per agent and second", 1e6 * cpu_s / seconds / count)
        self._record(f"{title}: bytes per agent and second", traffic / seconds / count)

    async def _measure_requests(self) -> None:
        """Start the pods of a new Service, ten a second, and list all pods."""
        await self._create_app("new")
        created_s: dict[str, float] = {}
        took_s: dict[str, float] = {}
        totals, before = self._totals, self._totals.counts["event bytes"]

        async def follow() -> None:
            informer = Informer(self._admin, PODS, {"labelSelector": "app=new"})
            async for changes in informer.changes():
                is_following.set()
                for (_, name), pod in changes:
                    if pod and pod["status"].get("phase") == "Running" and name not in took_s:
                        took_s[name] = time.monotonic() - created_s[name]

        async def create(number: int) -> None:
            await asyncio.sleep(number / 10)
            created_s[f"new-{number}"] = time.monotonic()
            with totals.timing("pod create"):
                await self._admin.create(PODS, "default", _pod("new", number, ""))

        is_following = asyncio.Event()
        self._start("informer", follow())
        await self._until(is_following.is_set)
        await run_all(*map(create, range(PODS_PER_APP)))
        await self._until(lambda: len(took_s) == PODS_PER_APP)
        await self._until_events_pause(300 * len(self._agents))  # Only the agents' own Nodes.
        await self._stop("informer")
        events_mb = (totals.counts["event bytes"] - before) / 1e6
        self._record(f"{PODS_PER_APP} new pods of a Service: MB of events", events_mb)
        self._record("p99 of a pod's start, s", _p99(list(took_s.values())))
        slowest_s = max(map(_p99, totals.latencies_s.values()))
        self._record("p99 of the slowest kind of request, s", slowest_s)
        for _ in range(LISTS):
            with totals.timing("list"):
                await self._list_all_pods()
        self._record(f"slowest of {LISTS} lists of all pods, s", max(totals.latencies_s["list"]))
        self._record("failed requests", totals.counts["errors"])

    async def _list_all_pods(self) -> None:
        """In one response, and by another process: decoding it here would delay all agents."""
        kubectl = await asyncio.create_subprocess_exec(
            *(KUBECTL, "get", "--raw", PODS.path()),
            env=self._server.client_environment(),
            stdout=asyncio.subprocess.DEVNULL,
        )
        if await kubectl.wait():
            raise RuntimeError("kubectl cannot list the pods")

    async def _measure_restart(self, title: str) -> None:
        counts = self._totals.counts
        before, begun_s = counts["event bytes"], time.monotonic()
        gc.disable()  # Collecting the broken connections would take a tenth of the time.
        self._server.kill()
        killed_s = time.monotonic()
        await asyncio.to_thread(self._server.ensure_started)
        self._record(f"{title}: s until the server is ready", time.monotonic() - begun_s)
        await self._until_back_since(killed_s)
        self._record(f"{title}: s until all agents are back", time.monotonic() - begun_s)
        self._record(f"{title}: CPU s until then", self._plane().cpu_s())
        self._record(f"{title}: of these in the event loop", loop_ms(self._server.pid) / 1e3)
        self._record(f"{title}: MB of events", (counts["event bytes"] - before) / 1e6)
        gc.enable()

    async def _count_lost_nodes(self) -> None:
        self._record("load average of the machine", os.getloadavg()[0])
        await asyncio.sleep(WARM_UP_S)  # The node monitor acts on a cache that can lag.
        events, _ = await self._admin.list(EVENTS, {"fieldSelector": "reason=NodeNotReady"})
        lost = {event["involvedObject"]["name"] for event in events}
        nodes, _ = await self._admin.list(NODES, {})
        lost |= {name_of(node) for node in nodes if not is_node_ready(node)}
        self._record("nodes that were marked as lost", len(lost))


def _ignore_broken_connection(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Keep uvloop from logging thousands of them. Their requests count as failed."""
    is_reset = isinstance(context.get("exception"), ConnectionResetError)
    if context["message"] != "Fatal error on SSL protocol" and not is_reset:
        loop.default_exception_handler(context)


def _pod(app: str, number: int, node: str) -> dict[str, Any]:
    mount = {"name": "settings", "mountPath": "/settings"}
    spec = {
        "nodeName": node,
        "automountServiceAccountToken": False,
        "containers": [
            {"name": "main", "image": "registry.example/app:1", "volumeMounts": [mount]}
        ],
        "volumes": [{"name": "settings", "configMap": {"name": app}}],
    }
    return {"metadata": {"name": f"{app}-{number}", "labels": {"app": app}}, "spec": spec}


def _loopback_bytes() -> int:
    counters = Path("/proc/thread-self/net/dev").read_text().partition("lo:")[2]
    return int(counters.split()[0])


def _p99(values: list[float]) -> float:
    return sorted(values)[int(0.99 * (len(values) - 1))]
