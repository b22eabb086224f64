"""Addresses in `cluster.yaml` are rejected at the start if etcd could not listen on them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.etcd_clusters.configuration.file import read_cluster_file
from decube.etcd_clusters.configuration.translation import translate
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.etcd_clusters.process.options import MemberOptions


def member(text: str) -> MemberOptions:
    return translate(read_cluster_file(text, "cluster.yaml")).options.member


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("metrics: {addr: db.example.com}", "metrics.addr: etcd cannot listen on the name db.ex"),
        ("metrics: {addr: '10.0.0.1:port'}", 'metrics.addr: "10.0.0.1:port" has a bad port'),
        ("metrics: {addr: 'http://10.0.0.1:4001'}", "metrics.addr: .* without a URL"),
        ("metrics: {addr: ':0'}", "metrics.addr: 0.0.0.0:0 needs a port"),
        ("metrics: {addr: ':2379'}", "metrics.addr: clientAddr uses the port 2379 already"),
        ("clientAddr: db.example.com:2379", "clientAddr: etcd cannot listen on the name"),
        ("apiAddr: ':2380'", "apiAddr: peerAddr uses the port 2380 already"),
    ],
)
def test_an_address_that_etcd_cannot_use_is_rejected(text: str, reason: str) -> None:
    """Etcd ended at once, and was started again without an end."""
    with pytest.raises(Invalid, match=reason):
        member(text)


@pytest.mark.parametrize(
    ("text", "url"),
    [
        ("10.0.0.1", "http://10.0.0.1:4001"),
        ("'[::1]'", "http://[::1]:4001"),
        ("{port: 4002}", "http://0.0.0.0:4002"),
        ("{host: 10.0.0.1}", "http://10.0.0.1:4001"),
        ("''", ""),
    ],
)
def test_an_address_can_lack_its_port(text: str, url: str) -> None:
    """Files of e2d with such an address did not load."""
    assert member(f"metrics: {{addr: {text}}}").tuning.metrics_url == url


def test_each_address_has_the_port_of_e2d() -> None:
    found = member("clientAddr: 10.0.0.1\npeerAddr: {host: 10.0.0.1}")
    assert found.client_url == "http://10.0.0.1:2379"
    assert found.peer_url == "http://10.0.0.1:2380"
