"""Runs everything that connects pods: routes, Services, DNS, and the way to the API.

Each part fails alone, and its failure becomes a condition of the node.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import DecubeError, system_reason
from decube.kit.programs import run_program
from decube.kit.supervision import run_supervised
from decube.parts.orchestrator.agent.network import policy_table, setup
from decube.parts.orchestrator.agent.network.routes import (
    OWN_ROUTES,
    TUNNEL,
    NodeRoutes,
    RouteController,
)
from decube.parts.orchestrator.agent.network.setup import BRIDGE, FILE, WAY_OUT_REMOVAL
from decube.parts.orchestrator.model.kinds import NODES
from decube.parts.orchestrator.model.networks import API_ADDRESS, DNS_ADDRESS
from decube.parts.orchestrator.node_state.problems import (
    DNS_DEGRADED,
    NETWORK_DEGRADED,
    NETWORK_UNAVAILABLE,
    POLICY_DEGRADED,
    PROXY_DEGRADED,
    Problem,
)
from decube.parts.orchestrator.service_proxy.nft import commit, has_nftables
from decube.parts.orchestrator.service_proxy.relays import TcpRelay

if TYPE_CHECKING:
    from decube.client.destination import FailoverList
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.node_state.problems import NodeProblems

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from decube.client.destination import FailoverList
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.network.policy_controller import NetworkPolicyController
    from decube.parts.orchestrator.agent.options import AgentOptions
    from decube.parts.orchestrator.node_state.problems import NodeProblems
    from decube.parts.orchestrator.node_state.services import ServiceInformers

    Work = Callable[[], Awaitable[None]]

DNS_PORT: Final = 53
_LOOK_S: Final = 0.2
_RETRY_S: Final = 5.0
_CHECK_S: Final = 10.0
_RANGE_S_MAX: Final = 30.0
_RECOVERED_S: Final = 5.0
"""A task that was restarted works again when it has run for this time."""
_NO_ADDRESSES: Final = Problem(NETWORK_DEGRADED, "LocalAddressesFailed")
_NO_BRIDGE: Final = Problem(NETWORK_UNAVAILABLE, "PodNetworkFailed")
_NO_FILTER: Final = Problem(NETWORK_DEGRADED, "BridgeFilterFailed")
_NO_MASQUERADE: Final = Problem(NETWORK_DEGRADED, "MasqueradeFailed")
_CONSEQUENCES: Final = {
    _NO_ADDRESSES: "pods cannot reach DNS and the API",
    _NO_BRIDGE: "the network of pods cannot be set up",
    _NO_FILTER: "Services and network policies do not work between pods of this node",
    _NO_MASQUERADE: "pods cannot reach addresses outside of the cluster",
}


class _Task(NamedTuple):
    name: str
    run: Work


class NetworkManager:
    """The network of one node."""

    def __init__(
        self, api: KubernetesClient, options: AgentOptions, problems: NodeProblems, clock: Clock
    ) -> None:
        self._api = api
        self._options = options
        self._problems = problems
        self._clock = clock
        self._has_masquerade = False
        self._ports: set[str] = set()

    async def run(
        self,
        servers: FailoverList,
        nodes: SharedInformer,
        objects: ServiceInformers,
        policies: NetworkPolicyController | None,
    ) -> None:
        """Set the network up, and keep it until cancelled.

        `nodes` has the own node. Without `policies`, the network is that of another program, which
        also has to keep these.
        """
        from decube.parts.orchestrator.service_proxy.proxy import ServiceProxy  # noqa: PLC0415

        name, problems, clock = self._options.name, self._problems, self._clock
        pod_range = "" if policies is None else await self._wait_for_pod_range()
        await self._ensure_machine(pod_range)
        work: dict[Problem, Work] = {
            Problem(NETWORK_DEGRADED, "NetworkSetupCrashed"): partial(self._keep, pod_range),
            Problem(NETWORK_DEGRADED, "APIRelayCrashed"): partial(
                lead_to_server, servers, problems, clock
            ),
            Problem(DNS_DEGRADED, "DNSCrashed"): partial(self._serve_dns, objects),
            Problem(PROXY_DEGRADED, "ServiceProxyCrashed"): (
                lambda: ServiceProxy(nodes, objects, name, problems, clock).run()
            ),
        }
        if policies is not None:
            paths = NodeRoutes(self._options.address, pod_range)
            routes = RouteController(self._api, name, paths, problems, clock)
            work[Problem(NETWORK_DEGRADED, "RoutesCrashed")] = routes.run
            work[Problem(POLICY_DEGRADED, "PoliciesCrashed")] = policies.run
        async with asyncio.TaskGroup() as tasks:
            for crash, run in work.items():
                part = crash.reason.removesuffix("Crashed").lower()
                task = _Task(f"agent-{part}", partial(self._report_crash, crash, run))
                tasks.create_task(run_supervised(task, clock), name=task.name)

    async def _serve_dns(self, objects: ServiceInformers) -> None:
        from decube.parts.orchestrator.dns.resolv_conf import ResolvConf  # noqa: PLC0415
        from decube.parts.orchestrator.dns.server import ClusterDns  # noqa: PLC0415

        upstreams = ResolvConf(Path("/etc/resolv.conf"), self._clock).servers
        await ClusterDns(
            objects, DNS_ADDRESS, DNS_PORT, upstreams, self._clock, problems=self._problems
        ).run()

    async def _report_crash(self, crash: Problem, run: Work) -> None:
        """Run a task. An unexpected error is a problem until the next run has lasted."""
        loop = asyncio.get_running_loop()
        recovery = loop.call_later(_RECOVERED_S, self._problems.clear, crash)
        try:
            await run()
        except Exception as error:
            cause: BaseException = error
            while isinstance(cause, ExceptionGroup):
                cause = cause.exceptions[0]
            self._problems.report(crash, f"a task of the agent failed and restarts: {cause!r}")
            raise
        finally:
            recovery.cancel()

    async def _wait_for_pod_range(self) -> str:
        """Wait until the node has a range of addresses for its pods, and return it."""
        late_s = self._clock.monotonic_s() + _RANGE_S_MAX
        while True:
            try:
                node = await self._api.call("GET", NODES.path(name=self._options.name))
            except DecubeError:  # The registration reports it.
                await self._clock.sleep(_RETRY_S)
                continue
            if found := node.get("spec", {}).get("podCIDR"):
                return str(found)
            if self._clock.monotonic_s() > late_s:
                self._problems.report(_NO_BRIDGE, "the server assigns no podCIDR to this node")
            await self._clock.sleep(_LOOK_S)

    async def _keep(self, pod_range: str) -> None:
        """Repeat what has failed, and restore what other programs have removed."""
        while True:
            await self._clock.sleep(_CHECK_S)
            await self._ensure_machine(pod_range)

    async def _ensure_machine(self, pod_range: str) -> None:
        """Set up as much as possible. Without a range, pods have another program's network."""
        with self._reporting(_NO_ADDRESSES):
            await setup.ensure_local_addresses((API_ADDRESS, DNS_ADDRESS))
        if not pod_range:
            return
        with self._reporting(_NO_FILTER):
            await setup.ensure_bridge_filter()
        with self._reporting(_NO_MASQUERADE):
            await setup.ensure_masquerade(pod_range, is_known=self._has_masquerade)
            self._has_masquerade = True
        with self._reporting(_NO_BRIDGE):
            await setup.ensure_bridge(pod_range)
            options = self._options
            setup.ensure_configuration(pod_range, options.cni, options.data / "addresses")
            self._ports = await setup.ensure_ports(self._ports)

    @contextmanager
    def _reporting(self, problem: Problem) -> Iterator[None]:
        """Report the error of a step as a problem, or clear that."""
        try:
            yield
        except DecubeError as error:
            self._problems.report(problem, f"{_CONSEQUENCES[problem]}: {error.message}")
        else:
            self._problems.clear(problem)


# MERGED Leads the address of `kubernetes.default` to a server, also if that listens only on loopback.
# MERGED
# MERGED The connections are passed on as they are, so pods talk to the server with its own certificate.

API_PORT: Final = 443
_RETRY_S: Final = 2.0
_NOT_LISTENING: Final = Problem(NETWORK_DEGRADED, "APIAddressUnavailable")


async def lead_to_server(servers: FailoverList, problems: NodeProblems, clock: Clock) -> None:
    """Serve the address until cancelled, as soon as no other program has its port."""
    relays = TcpRelay()

    def choose(_: str) -> str:
        host, port = servers.all()[0]
        return f"{host} . {port}"

    while True:
        try:
            listening = await relays.listen(choose, API_ADDRESS, API_PORT)
        except OSError as error:
            text = f"pods cannot reach the API at {API_ADDRESS}:{API_PORT}: {system_reason(error)}"
            problems.report(_NOT_LISTENING, text)
            await clock.sleep(_RETRY_S)
        else:
            break
    problems.clear(_NOT_LISTENING)
    try:
        async with listening:
            await listening.serve_forever()
    finally:
        relays.close()


# MERGED Removes the network of pods from a machine.


async def remove_network(directory: Path) -> None:
    """Remove the configuration, rules, routes and devices of the agent. Raises `Unavailable`."""
    (directory / FILE).unlink(missing_ok=True)
    if has_nftables():
        await policy_table.remove_tables()
        await commit([WAY_OUT_REMOVAL])
    await run_program("ip", "route", "flush", "proto", OWN_ROUTES)
    for address in (API_ADDRESS, DNS_ADDRESS):
        await run_program("ip", "address", "flush", "dev", "lo", "to", f"{address}/32")
    for _, name in socket.if_nameindex():
        if name in (BRIDGE, TUNNEL):
            await run_program("ip", "link", "delete", name)
