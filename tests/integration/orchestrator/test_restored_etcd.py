"""An operator restores etcd below a running server, without raising its revision."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.etcd.restores import restore_snapshot, save_snapshot
from tests.support.node import EtcdProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


def test_admission_and_controllers_do_not_wait_for_lost_revisions(tmp_path: Path) -> None:
    """Each create of a pod hung, until etcd had reached the revision of the last write again."""
    etcd = EtcdProcess(tmp_path)
    server = Orchestrator(
        tmp_path, DECUBE_STORE_BACKEND="etcd", DECUBE_STORE_ENDPOINTS=etcd.etcd_address
    )

    def wait_for_pods(count: int) -> None:
        wait_until(
            lambda: len(server.kubectl("get", "pods", "-o", "name").split()) == count,
            f"there are {count} pods",
        )

    with etcd, server:
        etcd.ensure_started()
        server.ensure_started()
        server.kubectl("create", "deployment", "web", "--image=web")
        wait_for_pods(1)
        snapshot = save_snapshot(etcd, tmp_path)
        filler = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "lost-"}}
        server.kubectl("create", "--validate=false", "-f", "-", given=json.dumps(filler) * 200)
        server.kubectl("scale", "deployment", "web", "--replicas=2")
        wait_for_pods(2)
        server.kubectl("create", "quota", "lost", "--hard=pods=2")

        restore_snapshot(etcd, snapshot)
        wait_for_pods(1)
        server.kubectl("scale", "deployment", "web", "--replicas=3")
        wait_for_pods(3)
        server.kubectl("delete", "deployment", "web")
        wait_for_pods(0)
