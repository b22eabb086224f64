"""A server imports large modules only when it needs them, because each costs memory for good."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.support.peers import etcd_of
from tests.support.replication.three_machines import free_peer_port
from tests.unit.daemon.test_import_budget import modules_of_server
from tools.ports import free_port

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess

UNNEEDED = {
    "decube.store.migration",
    "decube.pb",
    "decube.serving.grpc.router",
    "google.protobuf.descriptor_pool",
    "grpc",
}


@pytest.mark.cold_start
def test_a_server_that_is_only_scraped_imports_nothing_unneeded(node: NodeProcess) -> None:
    node.command.append("--orchestrator")
    node.environment = {
        **node.environment,
        "DECUBE_ORCHESTRATOR_ADDRESS": "127.0.0.1:0",
        "PYTHONPROFILEIMPORTTIME": "1",
    }
    node.ensure_started()
    metrics = httpx2.get(f"http://{node.rest_address}/metrics").text
    for method in ("GetPod", "proto.DeCubeJobService/GetRun"):
        assert f'decube_grpc_requests_total{{code="OK",method="{method}"}} 0.0' in metrics
    imported = set(re.findall(r"import time:.*\| +(\S+)", node.log.read_text()))
    assert "decube.serving.grpc.app" in imported
    assert not imported & UNNEEDED


def test_a_server_with_its_own_etcd_imports_no_terminal_libraries(tmp_path: Path) -> None:
    """This backend imported structlog first, and with it rich and Pygments."""
    modules = modules_of_server(
        tmp_path,
        DECUBE_STORE_BACKEND="cluster",
        DECUBE_NODE_LISTEN_ADDRESS=f"127.0.0.1:{free_port()}",
        DECUBE_NODE_PEER_ADDRESSES=f"127.0.0.1:{free_peer_port()}",
        DECUBE_CLUSTER_ETCD_BINARY=str(etcd_of("3.7")),
    )
    assert "decube.daemon.backends.cluster" in modules
    assert not modules & {"rich", "pygments"}
