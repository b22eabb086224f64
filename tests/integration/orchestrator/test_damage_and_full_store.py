"""An administrator repairs unreadable rows and a full store with kubectl."""

from __future__ import annotations

import asyncio
import json
import subprocess
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.node import EtcdProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.peers import PATIENT_ETCDCTL
from tests.support.store.backends import remote
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.kube.local_volumes import (
    STATE,
    VolumeDirectoryState,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
)
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_QUOTA_BYTES = 4 * 1024 * 1024
_HELD = {
    "apiVersion": "v1",
    "kind": "ConfigMap",
    "metadata": {"name": "held", "finalizers": ["example.com/hold"]},
}
_NODE = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}}
_ROOT = "/decube/kubernetes/core"


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[EtcdProcess]:
    with EtcdProcess(tmp_path, f"--quota-backend-bytes={_QUOTA_BYTES}") as process:
        yield process


def on_etcd(directory: Path, etcd: EtcdProcess) -> Orchestrator:
    etcd.ensure_started()
    secret = directory / "secret"
    secret.write_text("s" * 40)
    (directory / "server").mkdir()
    return Orchestrator(
        directory / "server",
        DECUBE_STORE_BACKEND="etcd",
        DECUBE_STORE_ENDPOINTS=etcd.etcd_address,
        DECUBE_ORCHESTRATOR_SECRET_KEY_FILE=str(secret),
    )


def health(server: Orchestrator, query: str = "") -> tuple[int, str]:
    response = server.get_from_rest_port(f"/health{query}")
    return response.status_code, response.json().get("reason", "")


def probe(server: Orchestrator, path: str) -> tuple[int, str]:
    response = server.get_from_rest_port(f"/kubernetes{path}")
    return response.status_code, response.text


async def put(etcd: EtcdProcess, rows: dict[str, str]) -> None:
    async with remote(etcd.etcd_address) as store:
        puts = tuple(Put(key.encode(), value.encode()) for key, value in rows.items())
        await store.txn(Txn(success=puts))


def test_unreadable_rows_are_named_and_can_be_deleted(tmp_path: Path, etcd: EtcdProcess) -> None:
    """They stopped all controllers, failed their lists, and kept namespaces from being removed."""
    node = {"metadata": {"name": "bad", "uid": "1"}, "status": {"allocatable": {"cpu": "lots"}}}
    rows = {
        f"{_ROOT}/nodes/bad": json.dumps(node),
        f"{_ROOT}/services/default/bad": "not JSON",
        f"{_ROOT}/secrets/old/db": json.dumps({"encrypted": "QUJD" * 20}, separators=(",", ":")),
    }
    with on_etcd(tmp_path, etcd) as server:
        server.ensure_started()
        server.kubectl("create", "namespace", "old")
        server.kubectl("create", "role", "reader", "--verb=get", "--resource=pods")
        asyncio.run(put(etcd, rows))
        named = "unreadable objects: nodes bad, secrets old/db, services default/bad"
        wait_until(lambda: health(server) == (200, named), "health names the rows")
        assert probe(server, "/readyz") == (200, f"degraded: {named}")
        assert health(server, "?exclude=NOSPACE") == (200, "")
        metrics = server.get_from_rest_port("/metrics").text
        assert 'decube_orchestrator_unreadable_objects{resource="secrets"} 1.0' in metrics

        assert server.kubectl("get", "services", "-o", "name").split() == ["service/kubernetes"]
        warned = server.kubectl("get", "secrets", "-A", "--warnings-as-errors", is_ok=False)
        assert "secrets old/db is unreadable (it cannot be decrypted" in warned
        assert "delete it with kubectl" in server.kubectl("get", "node", "bad", is_ok=False)
        server.kubectl("create", "deployment", "web", "--image=any")
        wait_until(lambda: server.kubectl("get", "pods", "-o", "name"), "controllers work")

        server.kubectl("delete", "node/bad", "service/bad", "namespace/old")
        wait_until(lambda: health(server) == (200, ""), "the server is healthy")
        assert probe(server, "/readyz") == (200, "ok")


def fill(server: Orchestrator) -> None:
    """Create ConfigMaps in the namespace `large` until the store is full."""
    server.kubectl("create", "namespace", "large")
    items = [
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": f"map-{number}"},
            "data": {"text": "x" * 500_000},
        }
        for number in range(24)
    ]
    given = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    rejected = server.kubectl("create", "-n", "large", "-f", "-", given=given, is_ok=False)
    assert "decube kv alarm disarm" in rejected


def free_space(address: str) -> None:
    """Do what the manual says after the deletions on an external etcd."""
    cli = Cli({"DECUBE_ENDPOINTS": address}, reason="an external etcd takes no login")
    assert cli("kv", "compact", "--physical").returncode == 0
    subprocess.run(
        [require("etcdctl"), *PATIENT_ETCDCTL, f"--endpoints={address}", "defrag"],
        check=True,
        timeout=60,
    )
    assert cli("kv", "alarm", "disarm").returncode == 0


@pytest.mark.parametrize("backend", ["embedded", "etcd"])
def test_deletions_work_on_a_full_store_after_a_restart(
    tmp_path: Path, etcd: EtcdProcess, backend: str
) -> None:
    """No controller started, and no deletion that needs a write worked."""
    with ExitStack() as stack:
        quota = {"DECUBE_ETCD_QUOTA_BACKEND_BYTES": str(_QUOTA_BYTES)}
        server = on_etcd(tmp_path, etcd) if backend == "etcd" else Orchestrator(tmp_path, **quota)
        stack.enter_context(server).ensure_started()
        for name in ("background", "foreground", "orphan"):
            server.kubectl("create", "deployment", name, "--image=any")
        server.kubectl("create", "job", "once", "--image=any")
        # Without its Node, garbage collection would remove the pod after 40 s.
        server.kubectl("create", "-f", "-", given=json.dumps(_NODE) + json.dumps(_HELD))
        server.kubectl("run", "bound", "--image=any", '--overrides={"spec":{"nodeName":"a"}}')
        server.kubectl("delete", "configmap", "held", "--wait=false")
        wait_until(lambda: len(server.kubectl("get", "pods", "-o", "name").split()) == 5, "pods")
        fill(server)
        server.stop()
        server.ready_url = f"http://{server.rest_address}/kubernetes/readyz"
        server.ensure_started()
        wait_until(lambda: health(server) == (503, "ALARM NOSPACE"), "health shows the alarm")
        # All servers left their load balancer, through which objects have to be deleted.
        assert probe(server, "/readyz")[0] == probe(server, "/healthz")[0] == 200
        assert probe(server, "/readyz/etcd") == (500, "ALARM NOSPACE")
        assert probe(server, "/readyz/etcd?exclude=NOSPACE") == (200, "ok")
        assert probe(server, "/livez") == (200, "ok")

        for name in ("background", "foreground"):
            server.kubectl("delete", "deployment", name, f"--cascade={name}")
        orphaning = ("delete", "deployment", "orphan", "--cascade=orphan")
        if backend == "etcd":
            assert "needs a write" in server.kubectl(*orphaning, is_ok=False)
            server.kubectl("delete", "deployment", "orphan")
        else:
            server.kubectl(*orphaning)
            server.kubectl("delete", "replicasets", "--selector=app=orphan")
        server.kubectl("delete", "job", "once")
        server.kubectl("patch", "configmap", "held", "-p", '{"metadata":{"finalizers":null}}')
        server.kubectl("delete", "pod", "bound", "--wait=false")
        if backend == "embedded":
            assert "Terminating" in server.kubectl("get", "pod", "bound")
            server.kubectl("delete", "pod", "bound", "--force")  # as its agent does
        server.kubectl("delete", "namespace", "large")
        wait_until(lambda: not server.kubectl("get", "pods", "-o", "name"), "all pods are gone")
        assert not server.kubectl("get", "configmaps", "-n", "large", "-o", "name")

        if backend == "etcd":
            assert "space exceeded" in server.kubectl("create", "namespace", "new", is_ok=False)
            free_space(etcd.etcd_address)
        wait_until(lambda: health(server) == (200, ""), "the server is healthy")
        server.kubectl("create", "deployment", "web", "--image=any")
        wait_until(lambda: server.kubectl("get", "pods", "-o", "name"), "all controllers work")


def test_a_local_volume_is_deleted_on_a_full_store(tmp_path: Path) -> None:
    """The request and the agent's confirmation are both writes."""
    metadata = new_local_volume_metadata("one", "data", VolumeDirectoryState.PRESENT)
    modes, size = {"accessModes": ["ReadWriteOnce"]}, {"storage": "1Mi"}
    volume = {**modes, **local_volume_path_and_affinity("one", "data"), "capacity": size}
    volume["persistentVolumeReclaimPolicy"] = "Delete"
    claim = {**modes, "volumeName": "data", "resources": {"requests": size}}
    items = [
        {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "one"}},
        {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": volume},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}}
        | {"spec": claim},
    ]
    with Orchestrator(tmp_path, DECUBE_ETCD_QUOTA_BACKEND_BYTES=str(_QUOTA_BYTES)) as server:
        server.ensure_started()
        server.kubectl("create", "-f", "-", given="".join(map(json.dumps, items)))
        server.kubectl("wait", "--for=jsonpath={.status.phase}=Bound", "pv/data", "pvc/data")
        fill(server)
        server.kubectl("delete", "pvc", "data")
        server.kubectl("wait", "--for=jsonpath={.status.phase}=Released", "pv/data")
        as_node = ("--as=system:node:one", "--as-group=system:nodes")
        server.kubectl("annotate", "--overwrite", "pv", "data", f"{STATE}=Deleted", *as_node)
        wait_until(lambda: not server.kubectl("get", "pv", "-o", "name"), "the volume is gone")
