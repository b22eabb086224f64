"""A cluster of several machines: a server, and nodes that each have a container runtime."""

from __future__ import annotations

import json
import os
import signal
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from tests.support.network.switch import Switch
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, private_containerd

from decube.kit.net.ip_families import IPV4

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

LEAVES_AT_ONCE: Final = [
    {"key": f"node.kubernetes.io/{name}", "operator": "Exists", "effect": "NoExecute"}
    | {"tolerationSeconds": 0}
    for name in ("not-ready", "unreachable")
]
"""Tolerations with which pods leave a lost node after its timeout, without a time of their own."""


@contextmanager
def cluster_of_machines(
    directory: Path, names: Sequence[str], families: Sequence[str] = (IPV4,), **settings: str
) -> Iterator[Cluster]:
    """Run a server and these nodes, each on a machine of its own."""
    switch = Switch(families=families)
    with ExitStack() as ending:
        ending.callback(switch.close)
        own, *machines = (switch.add() for _ in ("server", *names))
        ending.enter_context(switch.entered())
        server = Cluster(directory, own.address, **settings)
        server.network = own
        with own.entered():
            ending.enter_context(server)
            server.ensure_started()
        # A server that listens on all interfaces gives its owner a loopback address.
        file = server.kubeconfig
        if "//127.0.0.1:" in (text := file.read_text()):
            file.write_text(text.replace("//127.0.0.1:", f"//{own.address}:"))
        for name, machine in zip(names, machines, strict=True):
            containerd = ending.enter_context(private_containerd(machine))
            containerd.set_network(has_pods=False)
            agent = Agent(server, containerd, name, machine.address)
            agent.machine = machine
            agent.start()
            ending.callback(agent.stop)
            server.agents.append(agent)
        yield server


def deployment(name: str, replicas: int, script: str, **spec: object) -> dict[str, Any]:
    """Return a Deployment of a shell script, whose pods prefer different nodes."""
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    term = {
        "labelSelector": {"matchLabels": {"app": name}},
        "topologyKey": "kubernetes.io/hostname",
    }
    preferred = [{"weight": 100, "podAffinityTerm": term}]
    affinity = {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    pod = {"containers": [container], "terminationGracePeriodSeconds": 1, "affinity": affinity}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {**pod, **spec}},
        },
    }


def create(cluster: Cluster, item: dict[str, Any]) -> None:
    """Create a Deployment, and wait until all its pods are available."""
    cluster.kubectl("create", "-f", "-", given=json.dumps(item))
    name = item["metadata"]["name"]
    cluster.kubectl("rollout", "status", f"deployment/{name}", "--timeout=60s")


def cut_power(agent: Agent) -> None:
    """End everything on the machine of a node at once."""
    assert agent.machine is not None
    pids = set(agent.machine.processes())
    parents = {}
    for status in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            parents[int(status.parent.name)] = int(status.read_text().rpartition(")")[2].split()[1])
    # Containers have networks of their own, but descend from processes of the machine.
    while found := {pid for pid, parent in parents.items() if parent in pids} - pids:
        pids |= found
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    agent.kill()
    agent.containerd.stop()


def restore_power(agent: Agent) -> None:
    """Start the programs of a node again."""
    agent.containerd.start()
    agent.start()
