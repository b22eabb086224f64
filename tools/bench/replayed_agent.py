"""Sends the requests of an idle agent, with its own certificate and connections, but runs nothing.

`tests/integration/containers/test_replayed_agent.py` compares them with a real agent's. Thousands
of these share a process, so only the first reads the views that all agents get. The others count
their bytes, and resume with the first one's digests.
"""

from __future__ import annotations

import asyncio
import random  # noqa: TID251 - spreads the agents over their intervals
import time
from collections import Counter, defaultdict
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.agent.node_state.lease import RENEW_INTERVAL_S, NodeLeaseRenewer
from decube.agent.node_state.pod_status import patch_pod_status
from decube.agent.simulation.nodes import SimulatedNodeTemplate, new_node
from decube.client.destination import FailoverList, ServerAddress
from decube.client.http_client import Request, split_lines
from decube.client.kubernetes.client import KubernetesClient
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.http.messages import is_success
from decube.kit.tasks import run_all
from decube.kube.kinds import CONFIG_MAPS, NODES
from decube.kube.local_volumes import NODE_LABEL
from decube.kube.metadata import name_of
from decube.kube.networks import RESERVED_ADDRESSES_PATH
from decube.kube.nodes import node_owner_reference
from decube.kube.pod_tunnel import TUNNEL_CONFIG_MAP
from decube.kube.usage.history import (
    USAGE_PATH,
    NodeSample,
    PodSample,
    ResourceUsage,
    SampleList,
    creation_time_s,
)
from decube.kube.usage.kinds import NODE_REPORTS
from decube.kube.usage.reports import ContainerUsage, NodeUsage, PodUsage
from decube.kube.watch_stream.messages import (
    DigestSet,
    StreamEvent,
    StreamRequest,
    WatchRequest,
    WatchSpec,
    is_cluster_large,
    stretch_interval_s,
    watch_stream_path,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kube.api import Node, Pod

SHARED_WATCHES: Final = (
    WatchSpec("nodes", "peer"),
    WatchSpec("services"),
    WatchSpec("endpointslices"),
    WatchSpec("networkpolicies"),
)
_CLOCK: Final = SystemClock()
_DECODER: Final = msgspec.json.Decoder(StreamEvent)
_IDLE_TIMEOUT_S: Final = 150.0
_HEARTBEAT_TIMEOUT_S: Final = 8.0
_VOLUME_RESYNC_S: Final = 600.0
_IMAGES: Final = 20
"""With these, a Node has about 5 kB."""


@dataclass
class Totals:
    """What all agents share: their counters, and the digests of `SHARED_WATCHES`."""

    counts: Counter[str] = field(default_factory=Counter)
    latencies_s: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """By the kind of request."""
    mounts_volumes: bool = True
    """Whether the agent of a new pod reads its ConfigMap, and opens a stream that watches it."""
    shared: list[DigestSet] = field(default_factory=lambda: [DigestSet() for _ in SHARED_WATCHES])
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def wait_for_turn(self) -> None:
        """Let only one agent reconnect in each iteration of the event loop.

        A real agent has a CPU for its TLS handshake. Thousands on one core would all time out.
        """
        async with self._turn:
            await asyncio.sleep(0)

    @contextmanager
    def timing(self, kind: str) -> Iterator[None]:
        """Record the latency of a request, also of one that fails."""
        begun_s = time.monotonic()
        try:
            yield
        finally:
            self.latencies_s[kind].append(time.monotonic() - begun_s)


def watches_of(node: str, config_maps: Iterable[str]) -> list[WatchSpec]:
    """Return the watches of an agent whose pods mount these ConfigMaps of `default`."""
    namespace, name = TUNNEL_CONFIG_MAP
    return [
        *SHARED_WATCHES,
        WatchSpec("pods", field_selector=f"spec.nodeName={node}"),
        WatchSpec("nodes", field_selector=f"metadata.name={node}"),
        WatchSpec("persistentvolumes", label_selector=f"{NODE_LABEL}={node}"),
        WatchSpec("configmaps", "", namespace, f"metadata.name={name}"),
        *(
            WatchSpec("configmaps", "version", "default", f"metadata.name={mounted}")
            for mounted in config_maps
        ),
    ]


def node_object(name: str, number: int) -> Node:
    """Return a Node like a real agent's. The server gives it a pod CIDR."""
    node = new_node(SimulatedNodeTemplate(), name, number, _CLOCK.now())
    node["spec"] = {}
    node["status"]["images"] = [
        {"names": [f"registry.example/app-{index}@sha256:{index:064}"], "sizeBytes": 10**8}
        for index in range(_IMAGES)
    ]
    return node


class ReplayedAgent:
    """The agent of one node. It reports each new pod as running at once."""

    def __init__(self, config: ClientConfig, node: Node, number: int, totals: Totals) -> None:
        name = name_of(node)
        only = ServerAddress(config.destination.host, config.destination.port or 0)
        self._servers = (config.destination.failover or FailoverList([only])).all()
        destination = config.destination._replace(failover=FailoverList(self._servers))
        self.api = KubernetesClient(config._replace(destination=destination))
        self.api.multiplexer = self  # type: ignore[assignment] - as far as reports need one
        self.name = name
        self.is_synced = False
        self._opened_s = self._heartbeat_s = 0.0
        self._config, self._number, self._totals = config, number, totals
        self._heartbeat = NodeLeaseRenewer(self.api.with_timeout(_HEARTBEAT_TIMEOUT_S), name)
        self._owner = node_owner_reference(node)
        self._pods: dict[str, float] = {}
        """The time of each one's creation, by its name."""
        self._config_maps: list[str] = []
        self._digests = dict(zip(SHARED_WATCHES, totals.shared, strict=True))
        self._pending: asyncio.Queue[Pod] = asyncio.Queue()
        self._spread_s = 0.0
        self._deadline: asyncio.Timeout | None = None
        self._reserved_version = ""

    def poll_interval_s(self, usual_s: float) -> float:
        """Return the interval of a periodic request, as the agent's `WatchStream` does."""
        return stretch_interval_s(usual_s, self._spread_s)

    @property
    def is_cluster_large(self) -> bool:
        """Whether the server asks for longer intervals."""
        return is_cluster_large(self._spread_s)

    @property
    def is_interrupted(self) -> bool:
        """Whether the stream has yet to come back."""
        return not self.is_synced

    def is_back_since(self, time_s: float) -> bool:
        """Return whether a later heartbeat has succeeded, and a later stream is in sync."""
        return self.is_synced and min(self._opened_s, self._heartbeat_s) > time_s

    def reports(self) -> dict[Callable[[], Awaitable[None]], float]:
        """Return each periodic request besides the heartbeat, with its interval in seconds."""
        reports = {
            self._report_usage: self.poll_interval_s(10),
            self.fetch_reserved_addresses: self.poll_interval_s(10),
            self._report_history: 60,
            self._report_status: 300,
        }
        if self._config_maps:
            reports[self._read_volume] = self.poll_interval_s(_VOLUME_RESYNC_S) / len(self._pods)
        return reports

    async def run_heartbeats(self) -> None:
        """Renew the lease until cancelled."""
        await self._repeat(self.renew_lease, RENEW_INTERVAL_S)

    async def run_reports(self) -> None:
        """Send the other periodic requests until cancelled."""
        await run_all(*(self._repeat(*report) for report in self.reports().items()))

    async def run_streams(self) -> None:
        """Keep the streams open and start new pods, until cancelled."""
        try:
            await run_all(self._watch(), self._start_pods(), *map(self._await_tasks, self._servers))
        finally:
            self.is_synced = False

    async def _repeat(self, send: Callable[[], Awaitable[None]], interval_s: float) -> None:
        await asyncio.sleep(random.uniform(0, interval_s))  # noqa: S311 - no secret
        while True:
            try:
                with self._totals.timing(send.__name__):
                    await send()
            except DecubeError:
                self._totals.counts["errors"] += 1
                if send == self.renew_lease:
                    await asyncio.sleep(3 + self._jitter_s() / 2)
                    await self._totals.wait_for_turn()
                    continue
            await asyncio.sleep(interval_s)

    async def renew_lease(self) -> None:
        """Send a heartbeat."""
        sent_s = time.monotonic()
        await self._heartbeat.send(_CLOCK.now(), self._owner)
        self._heartbeat_s = sent_s

    async def _read_volume(self) -> None:
        await self.api.get(CONFIG_MAPS, "default", random.choice(self._config_maps))  # noqa: S311

    async def _report_usage(self) -> None:
        pods = tuple(
            PodUsage("default", pod, (ContainerUsage(name="main", **_random_usage()),))
            for pod in self._pods
        )
        node = NodeUsage(name=self.name, window_seconds=10, pods=pods, **_random_usage())
        await self.api.post_report(NODE_REPORTS.path(), msgspec.json.encode({"nodes": [node]}))

    async def fetch_reserved_addresses(self) -> None:
        """Ask for the set, which the server sends only if it has changed."""
        path = f"{RESERVED_ADDRESSES_PATH}?version={self._reserved_version}"
        response = await self.api.send(Request("GET", path))
        if is_success(response.status):
            self._reserved_version = msgspec.json.decode(response.body, type=_Versioned).version

    async def _report_history(self) -> None:
        now_s = _CLOCK.unix_s()
        pods = tuple(
            PodSample(
                "default", f"Deployment/{pod.rpartition('-')[0]}", created_s, _random_minute()
            )
            for pod, created_s in self._pods.items()
        )
        sample = NodeSample(self.name, int(now_s // 60), _random_minute(), pods)
        content = msgspec.json.encode(SampleList((sample,)))
        await run_all(*(self.api.post_report(USAGE_PATH, content, to) for to in self._servers))

    async def _report_status(self) -> None:
        status: dict[str, Any] = {**node_object(self.name, self._number)["status"]}
        del status["addresses"]
        path, media_type = (
            NODES.path("", self.name, "status"),
            "application/strategic-merge-patch+json",
        )
        await self.api.call("PATCH", path, {"status": status}, media_type=media_type)

    async def _pause_before_reconnecting(self) -> None:
        await asyncio.sleep(1 + self._jitter_s())
        await self._totals.wait_for_turn()

    def _jitter_s(self) -> float:
        return random.uniform(0, self._spread_s)  # noqa: S311 - no secret

    async def _await_tasks(self, server: ServerAddress) -> None:
        only = self._config.destination._replace(host=server.host, port=server.port, failover=None)
        api = KubernetesClient(self._config._replace(destination=only))
        request = Request("GET", f"/decube/v1/agents/{self.name}/tasks")
        while True:
            with suppress(DecubeError):
                async with api.stream(request, _IDLE_TIMEOUT_S) as (_, chunks):
                    async for _chunk in chunks:
                        pass
            await self._pause_before_reconnecting()

    async def _watch(self) -> None:
        while True:
            specs = watches_of(self.name, self._config_maps)
            sets = [self._digests.setdefault(spec, DigestSet()) for spec in specs]
            # The digests are those of now: the first agent may be back before this one.
            watches = [WatchRequest(spec, self._digests[spec].digests) for spec in specs]
            body = msgspec.json.encode(StreamRequest(watches))
            request = Request("POST", watch_stream_path(self.name), body)
            if self.is_synced:
                self.is_synced = False
                await self._pause_before_reconnecting()
            try:
                async with asyncio.timeout(None) as self._deadline:
                    while not await self._read_stream(request, sets):
                        await self._pause_before_reconnecting()
            except TimeoutError:  # There is a further watch.
                self.is_synced = False
            finally:
                self._deadline = None

    async def _read_stream(self, request: Request, sets: list[DigestSet]) -> bool:
        """Read a stream to its end, and return whether it was opened."""
        index, first_own = -1, len(SHARED_WATCHES) if self._number else 0
        self._opened_s = time.monotonic()
        with suppress(DecubeError):
            async with self.api.stream(request, _IDLE_TIMEOUT_S) as (_, chunks):
                async for lines in split_lines(chunks):
                    self._totals.counts["event bytes"] += sum(map(len, lines))
                    for line in lines:
                        if line.startswith(b'{"type":"WATCH"'):
                            index = _DECODER.decode(line).index
                        elif index < 0:
                            self._spread_s = _DECODER.decode(line).spread_s
                        elif index >= first_own:
                            self._apply(_DECODER.decode(line), sets, index)
        return index >= 0

    def _apply(self, event: StreamEvent, sets: list[DigestSet], index: int) -> None:
        known, is_pod = sets[index], index == len(SHARED_WATCHES)
        if event.type in ("PUT", "PATCH"):
            known.put(event.key, event.hash)
            if is_pod and event.key[1] not in self._pods:
                self._pods[event.key[1]] = creation_time_s(event.object, 0)
                self._pending.put_nowait(event.object)
        elif event.type in ("DELETE", "RESET"):
            for key in known.keys_in(event.buckets) or [event.key]:
                known.discard(key)
        elif event.type == "ENDED":
            self._totals.counts["rejected watches"] += 1
        self.is_synced |= index == len(sets) - 1

    async def _start_pods(self) -> None:
        while True:
            pod = await self._pending.get()
            self._totals.counts["pods"] += 1
            count = self._totals.counts["pods"]
            ip = f"10.{64 + (count >> 16)}.{count >> 8 & 255}.{count & 255}"
            ready: Any = [{"type": "Ready", "status": "True"}]
            status: Any = {
                "phase": "Running",
                "podIP": ip,
                "podIPs": [{"ip": ip}],
                "conditions": ready,
            }
            try:
                await self._mount_volumes(pod)
                with self._totals.timing("pod status"):
                    await patch_pod_status(self.api, pod, status)
                self._totals.counts["running pods"] += 1
            except DecubeError:
                self._totals.counts["errors"] += 1
                await asyncio.sleep(1)
                self._pending.put_nowait(pod)

    async def _mount_volumes(self, pod: Pod) -> None:
        for volume in pod["spec"].get("volumes", ()):
            if not (name := volume.get("configMap", {}).get("name")):
                continue
            if is_new := name not in self._config_maps:
                self._config_maps.append(name)
            if not self._totals.mounts_volumes:
                continue
            if is_new and self._deadline is not None and self._deadline.when() is None:
                self._deadline.reschedule(asyncio.get_running_loop().time() + 1)
            with self._totals.timing(self._read_volume.__name__):
                await self.api.get(CONFIG_MAPS, "default", name)


def _random_usage() -> dict[str, Any]:
    """Equal figures would compress better than real ones."""
    cpu, pages = random.randrange(10**8), random.randrange(10**5)  # noqa: S311 - no secret
    return {"cpu_nano_cores": cpu, "memory_bytes": 4096 * pages}


def _random_minute() -> ResourceUsage:
    cpu, memory = _random_usage().values()
    return ResourceUsage(cpu=round(cpu / 1e9, 6), memory=memory, disk=memory // 4096 % 100 * 4096)


class _Versioned(msgspec.Struct):
    version: str
