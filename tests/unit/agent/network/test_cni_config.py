"""Which CNI configurations of other programs take the pod network from the agent."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from decube.agent.network.cni_config import find_third_party_config

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize(
    ("config", "is_own"),
    [
        ({"type": "multus-shim", "clusterNetwork": "/host/etc/cni/net.d/10-decube.conflist"}, True),
        ({"type": "multus", "delegates": [{"name": "decube"}]}, True),
        ({"plugins": [{"type": "multus", "delegates": [{"name": "decube"}]}]}, True),
        ({"type": "multus", "delegates": [{"name": "cbr0"}, {"name": "decube"}]}, False),
        ({"type": "multus-shim", "clusterNetwork": "/etc/cni/net.d/10-calico.conflist"}, False),
        ({"type": "flannel"}, False),
        ([], False),
    ],
)
def test_only_multus_on_top_of_the_agent_leaves_it_the_network(
    tmp_path: Path, config: object, *, is_own: bool
) -> None:
    (tmp_path / "00-other.conf").write_text(json.dumps(config))
    assert (find_third_party_config(tmp_path) is None) is is_own
