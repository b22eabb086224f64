"""Many clients watch and list at the same time, each over its own connection."""

from __future__ import annotations

import json
import re
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until
from tools.bench.crowd import Client
from tools.bench.watch_clients import Crowd

from decube.client.kubernetes.kubeconfig import load_client_config

if TYPE_CHECKING:
    from collections.abc import Iterator

WATCHES = 200
KB_EACH_MAX = 100
LARGE_BYTES = 250_000
LISTS = 8
LIST_KB_MAX = 12 * 1024
"""The bound is 64 MiB for lists of any size. This one has 24 MB, and needs about 8.5 MB."""
WATCHES_OF_PODS = re.compile(
    r'^apiserver_longrunning_requests{.*resource="pods".*} (\S+)', re.MULTILINE
)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path) as opened:
        opened.ensure_started()
        opened.kubectl("wait", "--for=create", "serviceaccount/default", "--timeout=30s")
        yield opened


def pod(name: str, text: str) -> dict[str, Any]:
    metadata = {"name": name, "annotations": {"text": text}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": metadata,
        "spec": {"containers": [{"name": "a", "image": "a"}]},
    }


def open_watches(server: Orchestrator) -> int:
    """Return the number of watches by the server's metrics."""
    with urllib.request.urlopen(f"http://{server.rest_address}/metrics") as response:
        text = response.read().decode()
    return sum(int(float(number)) for number in WATCHES_OF_PODS.findall(text))


def memory_kb(server: Orchestrator) -> int:
    status = Path(f"/proc/{server.pid}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0])


@pytest.mark.slow
def test_watches_stay_small_after_a_large_list(server: Orchestrator) -> None:
    """Each connection kept a buffer of the size of the largest piece that it had sent."""
    text = "x" * LARGE_BYTES
    for name in ("a", "b"):
        server.kubectl("create", "-f", "-", given=json.dumps(pod(name, text)))
    access = load_client_config(server.kubeconfig)
    with Crowd(access, "0") as first:
        first.open("everything")
        wait_until(lambda: first.has_events(2), "the first client has both pods")
        before_kb = memory_kb(server)
        with Crowd(access, "0") as crowd:
            for number in range(1, WATCHES + 1):
                crowd.open("everything")
                wait_until(lambda n=number: crowd.has_events(2 * n), "the client has both pods")
            assert (memory_kb(server) - before_kb) / WATCHES < KB_EACH_MAX


def test_watches_are_small_and_end_with_their_clients(server: Orchestrator) -> None:
    access = load_client_config(server.kubeconfig)
    with Crowd(access, "0") as first:  # what the first ones load does not count
        first.open("everything")
        before_kb = memory_kb(server)
        with Crowd(access, "0") as crowd:
            for _ in range(WATCHES):
                crowd.open("everything")
            assert (memory_kb(server) - before_kb) / WATCHES < KB_EACH_MAX
            assert open_watches(server) == WATCHES + 1
            server.kubectl("run", "web", "--image=web")
            wait_until(lambda: crowd.has_events(WATCHES), "each client has an event")
        wait_until(lambda: open_watches(server) == 1, "the watches of clients that left end")
        assert server.stop() == 0
        wait_until(first.is_over, "the last watch ends with the server")


def test_running_lists_are_small(server: Orchestrator) -> None:
    """A list whose client did not read on kept its first eight objects, in several copies."""
    path = "/api/v1/namespaces/default/configmaps"
    writer = Client(server.kubeconfig)
    for number in range(24):
        item = {"metadata": {"name": f"large-{number}"}, "data": {"text": "x" * 1_000_000}}
        writer.call("POST", path, item)
    writer.call("GET", path)  # what the first one loads does not count
    before_kb = memory_kb(server)
    clients = [Client(server.kubeconfig) for _ in range(LISTS)]
    for client in clients:
        client.begin("GET", path).read(1)
    assert (memory_kb(server) - before_kb) / LISTS < LIST_KB_MAX
    for client in (writer, *clients):
        client.close()
