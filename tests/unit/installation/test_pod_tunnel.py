"""Pod traffic between public addresses is encrypted in a new cluster, and reported in others."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from decube.doctor.checks.cluster import report_public_tunnel
from decube.installation.configuration import resolve_settings
from decube.installation.layout import Installation, Layout

if TYPE_CHECKING:
    from pathlib import Path

PUBLIC = "9.9.9.9"


@pytest.mark.parametrize(
    ("host", "given", "is_new", "mode"),
    [
        (PUBLIC, {}, True, "wireguard"),
        (PUBLIC, {"orchestrator.pod_tunnel": "auto"}, True, "auto"),
        (PUBLIC, {}, False, ""),
        ("10.0.0.1", {}, True, ""),
    ],
)
def test_a_new_cluster_on_a_public_address_uses_wireguard(
    tmp_path: Path, host: str, given: dict[str, Any], *, is_new: bool, mode: str
) -> None:
    installation = Installation(name="a", host=host, roles=("server",))
    server = resolve_settings(Layout(tmp_path), installation, given, is_new_cluster=is_new)
    assert server.settings.orchestrator.pod_tunnel == mode


def node(address: str, mode: str = "auto") -> Any:  # noqa: ANN401 - JSON
    return {
        "metadata": {"name": address, "annotations": {"decube.io/pod-tunnel": mode}},
        "spec": {},
        "status": {"addresses": [{"type": "InternalIP", "address": address}]},
    }


def test_only_unencrypted_traffic_of_public_nodes_is_reported() -> None:
    private = node("10.0.0.1")
    assert PUBLIC in next(report_public_tunnel([node(PUBLIC), private])).message
    for nodes in ([node(PUBLIC)], [private, private], [node(PUBLIC, "wireguard")] * 2):
        assert not list(report_public_tunnel(nodes))
