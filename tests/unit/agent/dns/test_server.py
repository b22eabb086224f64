"""The upstream servers of cluster DNS."""

from __future__ import annotations

from decube.agent.dns.resolv_conf import NameServer, name_servers_of
from decube.agent.dns.server import ClusterDnsServer
from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.node_state.services import ServiceAndEndpointInformers
from decube.client.destination import Destination
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.cri.types import DnsConfig
from decube.kit.clock import ManualClock


async def test_it_never_asks_itself() -> None:
    """The machine can use the cluster's names too, and then its file has this server."""
    api = KubernetesClient(ClientConfig(Destination("", "127.0.0.1", 1, "", None, None), "", ""))
    objects = ServiceAndEndpointInformers(api)
    for own, text in (("10.96.0.10", "10.96.0.10"), ("fd00::a", "FD00:0::A")):
        upstreams = name_servers_of(DnsConfig(servers=(text, "192.0.2.1")))
        server = ClusterDnsServer(
            objects,
            own,
            53,
            lambda found=upstreams: found,
            ManualClock(),
            problems=NodeProblemTracker(),
        )
        assert server._upstreams_without_self() == [NameServer("192.0.2.1")]
