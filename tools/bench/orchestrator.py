"""The orchestrator beside a real Kubernetes control plane, with the same simulated nodes."""

from __future__ import annotations

import asyncio
import statistics
import time
from platform import python_version
from typing import TYPE_CHECKING, Any

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kube.kinds import CONFIG_MAPS, DEPLOYMENTS, PODS
from tools.bench import planes
from tools.bench.figures import MET, MISSED, Bench, Figure, Section
from tools.bench.processes import cpu_s

if TYPE_CHECKING:
    from tools.bench.planes import Plane, Start

ABOUT = f"""\
The real control plane is kube-apiserver, kube-controller-manager and kube-scheduler 1.34.3 on etcd
3.7.1, with 5,000 requests in a second allowed instead of 20 or 50. DeCube runs on Python
{python_version()}. `decube simulate nodes` runs the nodes of both.
All share the cores. CPU for each pod includes that of the nodes."""
NODES, MANY_NODES = 1000, 5000
CLIENTS = 32
POD_CPU_MS_MAX = 5.4
MANY_NODES_RATIO = 0.7
IDLE_S = 10.0
SETTLE_S = 5.0
_START_S_MAX = 60.0
Values = dict[str, float]


def deployment(name: str, replicas: int, *, apart: bool = False) -> dict[str, Any]:
    """Return a Deployment, whose pods can each want their own node."""
    labels = {"app": name}
    spec: dict[str, Any] = {"containers": [{"name": "web", "image": "web"}]}
    if apart:
        term = {"labelSelector": {"matchLabels": labels}, "topologyKey": "kubernetes.io/hostname"}
        anti = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
        spec["affinity"] = {"podAntiAffinity": anti}
    return {
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    }


async def roll_out(api: KubernetesClient, expected: dict[str, Any]) -> float:
    """Create a Deployment; return the seconds until all its pods are available."""
    begun_s, name = time.monotonic(), expected["metadata"]["name"]
    await api.call("POST", DEPLOYMENTS.path("default"), expected)
    while True:
        status = (await api.call("GET", DEPLOYMENTS.path("default", name))).get("status", {})
        if status.get("availableReplicas") == expected["spec"]["replicas"]:
            return time.monotonic() - begun_s
        await asyncio.sleep(0.1)


async def pod_latency_ms(api: KubernetesClient, number: int, image: str = "a") -> float:
    """Return the median time from the request for a pod until a watch shows that it runs."""
    listed = await api.call("GET", PODS.path("default"))
    running: asyncio.Queue[str] = asyncio.Queue()

    async def watch() -> None:
        # Open before the first request, as the watches of controllers are.
        async for events in api.watch(PODS, {}, listed["metadata"]["resourceVersion"], "default"):
            for _, pod in events:
                if pod.get("status", {}).get("phase") == "Running":
                    running.put_nowait(pod["metadata"]["name"])

    found = []
    watching = asyncio.create_task(watch())
    for index in range(number + 1):
        container = {"name": "a", "image": image}
        pod = {"metadata": {"name": f"one-{index}"}, "spec": {"containers": [container]}}
        begun_s = time.monotonic()
        await api.call("POST", PODS.path("default"), pod)
        async with asyncio.timeout(_START_S_MAX):
            while await running.get() != f"one-{index}":
                pass
        found.append(1000 * (time.monotonic() - begun_s))
    watching.cancel()
    return statistics.median(found[1:])  # the first one may wait for the watch


async def config_map_rate(api: KubernetesClient, number: int) -> float:
    """Return the objects that clients create in a second."""
    left = list(range(number))

    async def create() -> None:
        while left:
            item = {"metadata": {"name": f"map-{left.pop()}"}, "data": {"key": "value" * 20}}
            await api.call("POST", CONFIG_MAPS.path("default"), item)

    begun_s = time.monotonic()
    await asyncio.gather(*(create() for _ in range(CLIENTS)))
    return number / (time.monotonic() - begun_s)


def small(plane: Plane, bench: Bench) -> Values:
    """Measure a control plane without nodes, and with 100 nodes and 3,000 pods."""
    time.sleep(SETTLE_S)  # noqa: TID251 - until the programs have started everything
    found = {"memory": plane.memory_mib(), "cpu": planes.share_of_a_core(plane, IDLE_S)}
    api = KubernetesClient(load_client_config(plane.kubeconfig))
    with plane.nodes(100):

        async def load() -> None:
            found["pod"] = await pod_latency_ms(api, 20)
            for number in range(30):
                await roll_out(api, deployment(f"web-{number}", bench.sized(3000) // 30))
            found["maps"] = await config_map_rate(api, bench.sized(4000))
            api.close()

        asyncio.run(load())
        time.sleep(SETTLE_S)  # noqa: TID251 - until the controllers have finished
        found["cpu of 3,000 pods"] = planes.share_of_a_core(plane, IDLE_S)
        found["memory of 3,000 pods"] = plane.memory_mib()
        plane.kubectl("get", "nodes")  # kubectl keeps what the API has for the next commands
        begun_s = time.monotonic()
        for _ in range(3):
            plane.kubectl("get", "pods", "-A")
        found["get"] = (time.monotonic() - begun_s) / 3
    return found


def pods(plane: Plane, bench: Bench, nodes: int) -> Values:
    """Measure Deployments with many nodes: pods in a second, and CPU for each."""
    api, found, number = (
        KubernetesClient(load_client_config(plane.kubeconfig)),
        {},
        bench.sized(1000),
    )
    with plane.nodes(bench.sized(nodes)) as process:

        async def measure() -> None:
            for name, apart in (("plain", False), ("apart", True)):
                before_s = plane.cpu_s() + cpu_s(process)
                took_s = await roll_out(api, deployment(name, number, apart=apart))
                used_s = plane.cpu_s() + cpu_s(process) - before_s
                found[name], found[f"{name} cpu"] = number / took_s, 1000 * used_s / number
            api.close()

        asyncio.run(measure())
    return found


def measure(bench: Bench) -> Section:
    """Measure both, each on new servers."""
    found: dict[str, Values] = {}
    starts: tuple[tuple[str, Start], ...] = (
        ("kubernetes", planes.kubernetes),
        ("decube", planes.decube),
    )
    for name, start in starts:
        with start(bench.directory / f"{name}-small") as plane:
            found[name] = small(plane, bench)
        with start(bench.directory / f"{name}-large") as plane:
            found[name] |= pods(plane, bench, NODES)
        print(f"  {name}: {found[name]}", flush=True)
    with planes.decube(bench.directory / "decube-largest") as plane:
        largest = pods(plane, bench, MANY_NODES)
    peer, own = found["kubernetes"], found["decube"]

    def compared(what: str, unit: str, key: str, target: float | None) -> Figure:
        return Figure(what, unit, peer[key], own[key], target)

    def time_each(what: str, key: str, target: float) -> Figure:
        return Figure(what, "ms", 1000 / peer[key], 1000 / own[key], target)

    figures = [
        compared("memory, idle", "MiB", "memory", 0.25),
        compared("memory, 100 nodes and 3,000 pods", "MiB", "memory of 3,000 pods", 0.25),
        time_each("time for each pod of a Deployment, 1,000 nodes", "plain", 0.2),
        compared("CPU for each of them", "ms", "plain cpu", None),
        time_each("time for each pod with required anti-affinity", "apart", 0.2),
        compared("one pod, from the request to Running", "ms", "pod", 0.3),
        time_each("time for each ConfigMap of 32 clients", "maps", 0.5),
        compared("`kubectl get pods -A`, 3,000 pods", "s", "get", 0.7),
        compared("CPU, idle", "% of a core", "cpu", 0.5),
        compared("CPU, 100 nodes and 3,000 pods", "% of a core", "cpu of 3,000 pods", 0.25),
    ]
    cpu_ms, ratio = own["plain cpu"], largest["plain"] / own["plain"]
    lines = [
        (
            f"- CPU for each pod of a Deployment: {cpu_ms:.2f} ms "
            f"(target: {POD_CPU_MS_MAX} ms: {MET if cpu_ms <= POD_CPU_MS_MAX else MISSED})"
        ),
        (
            f"- with 5,000 nodes: {ratio:.2f}x of DeCube's own rate with 1,000 "
            f"(target: {MANY_NODES_RATIO}x: {MET if ratio >= MANY_NODES_RATIO else MISSED})"
        ),
    ]
    return Section("Orchestrator", ABOUT, planes.KUBERNETES, figures=figures, lines=lines)
