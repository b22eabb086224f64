"""A server imports large modules only when it needs them, because each costs memory for good."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import httpx2
import pytest

if TYPE_CHECKING:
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
