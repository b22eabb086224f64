"""Requests to the Kubernetes API while thousands of clients watch pods and one lists all of them.

    python -m tools.bench.crowd KUBECONFIG

lists all pods again and again until its input ends.
"""

from __future__ import annotations

import asyncio
import http.client
import json
import select
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.kubernetes.resource import Resource
from tools.bench import planes
from tools.bench.figures import MET, MISSED, Bench, Figure, Section
from tools.bench.programs import held

if TYPE_CHECKING:
    from tools.bench.planes import Plane

ABOUT: Final = """\
A client reads pods and updates every tenth: first alone, then with 10,000 watches of the pods of
one node each, 100 of all pods, one that never reads, and a client that lists all 50,000 pods in a
loop. All share the cores. The second row has the CPU time that the server's event loop uses
between a request and its response, which depends less on other programs."""
PEER: Final = "alone"
NODES: Final = 10_000
PODS_OF_A_NODE: Final = 5
WATCHES_OF_ALL: Final = 100
RUNNING_LISTS: Final = 20
REQUESTS: Final = 3_000
CLIENTS: Final = 32
PAUSE_S: Final = 0.005
SETTLE_S: Final = 5.0
WATCH_KB_MAX: Final = 100.0
LIST_KB_MAX: Final = 64 * 1024.0
PODS: Final = Resource("v1", "pods")
_BUFFER_BYTES: Final = 256 * 1024
_OK: Final = (200, 201)


async def fill(kubeconfig: Path, nodes: int) -> None:
    """Create nodes and their pods, which no agent runs."""
    api = KubernetesClient(load_client_config(kubeconfig))
    spec = {
        "containers": [{"name": "web", "image": "web", "env": [{"name": "A", "value": "b" * 100}]}],
        "tolerations": [{"operator": "Exists"}],
    }

    async def create(numbers: range) -> None:
        for node in numbers:
            name = f"node-{node}"
            await api.call("POST", Resource("v1", "nodes").path(), {"metadata": {"name": name}})
            for number in range(node * PODS_OF_A_NODE, (node + 1) * PODS_OF_A_NODE):
                pod = {"metadata": {"name": f"pod-{number}"}, "spec": {**spec, "nodeName": name}}
                await api.call("POST", PODS.path("default"), pod)

    await asyncio.gather(*(create(range(first, nodes, CLIENTS)) for first in range(CLIENTS)))
    api.close()


class Client:
    """One connection to an API."""

    def __init__(self, kubeconfig: Path) -> None:
        to = load_client_config(kubeconfig).destination
        self._connection = http.client.HTTPSConnection(to.host, to.port, context=to.context)
        self._buffer = bytearray(_BUFFER_BYTES)

    def begin(self, method: str, path: str, body: Any = None) -> http.client.HTTPResponse:  # noqa: ANN401 - any JSON
        """Send a request, and return its response without the content."""
        content = None if body is None else json.dumps(body)
        patch = "application/merge-patch+json"
        headers = {"Content-Type": patch if method == "PATCH" else "application/json"}
        self._connection.request(method, path, content, headers)
        response = self._connection.getresponse()
        if response.status not in _OK:
            raise ConnectionError(f"{path}: {response.read().decode()}")
        return response

    def call(self, method: str, path: str, body: Any = None) -> None:  # noqa: ANN401 - any JSON
        """Send a request, and read its response."""
        response = self.begin(method, path, body)
        while response.readinto(self._buffer):
            pass

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()


def loop_ms(pid: int) -> float:
    """Return the CPU time of a server's event loop."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e6


def p99_ms(plane: Plane, pods: int, requests: int) -> tuple[float, float]:
    """Read pods, and update every tenth.

    Return the 99th percentiles of the times, and of the event loop's CPU time in them.
    """
    client, pid = Client(plane.kubeconfig), plane.pids[0]
    found, used = [], []
    for number in range(requests):
        path = PODS.path("default", f"pod-{number % pods}")
        before_ms, begun_s = loop_ms(pid), time.perf_counter()
        if number % 10:
            client.call("GET", path)
        else:
            client.call("PATCH", f"{path}/status", {"status": {"message": str(begun_s)}})
        found.append(1000 * (time.perf_counter() - begun_s))
        used.append(loop_ms(pid) - before_ms)
        time.sleep(PAUSE_S)  # noqa: TID251 - the load is not as high as possible
    client.close()
    index = requests * 99 // 100
    return sorted(found)[index], sorted(used)[index]


def list_kb(plane: Plane, lists: int) -> float:
    """Return the memory that a running list needs while its client has stopped reading."""
    before_mib = plane.memory_mib()
    clients = [Client(plane.kubeconfig) for _ in range(lists)]
    for client in clients:
        client.begin("GET", PODS.path())
    time.sleep(SETTLE_S)  # noqa: TID251 - until the server waits for the clients
    used_mib = plane.memory_mib() - before_mib
    for client in clients:
        client.close()
    return 1024 * used_mib / lists


def measure(bench: Bench) -> Section:
    """Measure both on one server."""
    nodes, requests = bench.sized(NODES), bench.sized(REQUESTS)
    with planes.decube(bench.directory / "crowd") as plane, ExitStack() as clients:
        own = plane.kubeconfig
        asyncio.run(fill(own, nodes))
        time.sleep(SETTLE_S)  # noqa: TID251 - until the controllers have finished
        used_kb = list_kb(plane, RUNNING_LISTS)
        alone = p99_ms(plane, nodes, requests)
        version = json.loads(plane.kubectl("get", "--raw", "/api/v1/pods?limit=1"))["metadata"]
        watches = ["--nodes", nodes, "--everything", WATCHES_OF_ALL, "--stalled", 1]
        watches += ["--version", version["resourceVersion"]]
        before_mib = plane.memory_mib()
        command = [sys.executable, "-m", "tools.bench.watch_clients", own, *watches]
        clients.enter_context(held(list(map(str, command)))).wait_for_output("open")
        time.sleep(SETTLE_S)  # noqa: TID251 - until the server has freed its memory
        watch_kb = 1024 * (plane.memory_mib() - before_mib) / (nodes + WATCHES_OF_ALL + 1)
        lists = clients.enter_context(held([sys.executable, "-m", __name__, str(own)]))
        crowd = p99_ms(plane, nodes, requests)
        print(f"  {lists.end()['lists']} lists at the same time", flush=True)
    names = ("p99 of a request", "p99 of the event loop's CPU time")
    figures = [Figure(names[index], "ms", alone[index], crowd[index], 3.0) for index in range(2)]
    lines = [
        _limited("a watch", watch_kb, WATCH_KB_MAX),
        _limited("a running list whose client has stopped reading", used_kb, LIST_KB_MAX),
    ]
    print("  " + "\n  ".join([*(figure.line() for figure in figures), *lines]), flush=True)
    return Section("Many watches", ABOUT, PEER, figures=figures, lines=lines)


def _limited(what: str, used_kb: float, kb_max: float) -> str:
    verdict = MET if used_kb <= kb_max else MISSED
    return f"- memory of {what}: {used_kb:,.0f} KiB (target: at most {kb_max:,.0f}: {verdict})"


def list_in_a_loop(kubeconfig: Path) -> int:
    """List all pods until the input ends; return how often."""
    client, lists = Client(kubeconfig), 0
    while not select.select([sys.stdin], [], [], 0)[0]:
        client.call("GET", PODS.path())
        lists += 1
    return lists


if __name__ == "__main__":
    print(json.dumps({"lists": list_in_a_loop(Path(sys.argv[1]))}))
