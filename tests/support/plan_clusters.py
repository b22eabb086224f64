"""Copies of clusters for plans. The control plane itself makes them, in a child process."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec

from decube.plans.types import AddMachines, Apply, Change, Identity, PlanRequest

Object = dict[str, Any]
NOW = "2026-01-01T00:10:00Z"
_CREATED = "2026-01-01T00:00:00Z"


def new_cluster(nodes: int, manifests: list[Object], after_s: float = 300) -> list[bytes]:
    """Return the objects of nodes with 4 CPUs and 8 GiB, some time after an apply."""
    changes: list[Change] = [AddMachines(count=nodes, cpu="4", memory="8Gi")]
    changes += (Apply(manifest=manifest) for manifest in manifests)
    made = subprocess.run(
        [sys.executable, "-P", Path(__file__), str(after_s)],
        input=msgspec.json.encode(changes),
        stdout=subprocess.PIPE,
        check=True,
    )
    return made.stdout.splitlines()


def manifest(api_version: str, kind: str, name: str, **fields: Any) -> Object:  # noqa: ANN401
    """Return an object, by default for the namespace `default`."""
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def workload(
    name: str, replicas: int, *, kind: str = "Deployment", memory: str = "64Mi", image: str = "a:1"
) -> Object:
    """Return a workload whose pods have the label `app`."""
    container = {"name": "main", "image": image, "resources": {"requests": {"memory": memory}}}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return manifest("apps/v1", kind, name, spec=spec)


def service(name: str) -> Object:
    """Return the Service of a workload."""
    return manifest(
        "v1", "Service", name, spec={"selector": {"app": name}, "ports": [{"port": 80}]}
    )


async def _make(changes: list[Change], after_s: float) -> list[bytes]:
    from decube.kube import kinds  # noqa: PLC0415 - only the child needs these
    from decube.plans.sandbox.changes import ChangeMaker  # noqa: PLC0415
    from decube.plans.sandbox.loading import ClusterLoader  # noqa: PLC0415
    from decube.plans.sandbox.memory_store import MemoryStore  # noqa: PLC0415
    from decube.plans.sandbox.planner import start_sandbox  # noqa: PLC0415

    store = MemoryStore()
    loader = ClusterLoader(store, is_foreign=False)
    plane, tracker = await start_sandbox(store, loader, PlanRequest(now=_CREATED))
    maker = ChangeMaker(plane, tracker, Identity())
    await maker.make([Apply(manifest=manifest("v1", "Namespace", "default")), *changes])
    assert not [entry for entry in maker.entries if entry.category == "rejected"], maker.entries
    await asyncio.sleep(after_s)
    prefixes = {kind.key_prefix for kind in plane.caches.catalogue} - {kinds.EVENTS.key_prefix}
    return [row.value for prefix in sorted(prefixes) for row in store.rows_under(prefix.encode())]


if __name__ == "__main__":
    import os

    from decube.plans.sandbox.virtual_time import VirtualTimeLoop

    _output = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    _changes = msgspec.json.decode(sys.stdin.buffer.read(), type=list[Change])
    _loop = VirtualTimeLoop(lambda: None, allows_connections=False)
    _output.write(b"\n".join(_loop.run_until_complete(_make(_changes, float(sys.argv[1])))))
    _output.flush()
    os._exit(0)
