"""Which networks an agent uses, with a current server, an older one, and none."""

from __future__ import annotations

import json
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send

from decube.agent.cluster_networks import ClusterNetworkConfigLoader, read_saved_network_config
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.kit.clock import SystemClock
from decube.kit.exit_codes import StartFailure
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

OWN = ClusterNetworks("10.42.0.0/16", "10.43.0.0/16", "shop.internal")
CURRENT = (json.dumps({**OWN._asdict(), "later": "field"}).encode(), 200)
OLDER = (b'{"kind": "Status", "reason": "NotFound"}', 404)
DOWN = (b'{"kind": "Status", "reason": "ServiceUnavailable"}', 503)


@pytest.fixture
def responses() -> list[tuple[bytes, int]]:
    return []


@pytest.fixture
def api(responses: list[tuple[bytes, int]]) -> Iterator[KubernetesClient]:
    with responding(lambda request: send(request, *responses[-1])) as address:
        destination = RestClient(f"http://{address}", 30).destination
        yield KubernetesClient(ClientConfig(destination, "", ""))


async def test_the_last_response_counts_until_there_is_another(
    api: KubernetesClient, responses: list[tuple[bytes, int]], tmp_path: Path
) -> None:
    with closing(api):
        for response, expected in ((CURRENT, OWN), (DOWN, OWN), (OLDER, DEFAULT_NETWORKS)):
            responses.append(response)
            tracker = ClusterNetworkConfigLoader(api, tmp_path)
            await tracker.fetch_config_or_use_saved()
            assert tracker.networks == expected


async def test_an_agent_that_assumed_other_networks_exits_and_then_knows_them(
    api: KubernetesClient, responses: list[tuple[bytes, int]], tmp_path: Path
) -> None:
    with closing(api):
        responses.append(DOWN)
        tracker = ClusterNetworkConfigLoader(api, tmp_path)
        await tracker.fetch_config_or_use_saved()
        responses.append(CURRENT)
        with pytest.raises(StartFailure, match=r"the cluster has 10\.42\.0\.0/16"):
            await tracker.verify_config_matches_api_server(SystemClock())
    assert read_saved_network_config(tmp_path) == OWN
