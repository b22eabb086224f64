"""Masquerades the packets of pods that leave the cluster, with an nftables table per IP family."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.agent.service_proxy.nft import commit_transaction
from decube.agent.service_proxy.nftables_monitor import watch_nftables_tables
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Unavailable
from decube.kit.net.ip_families import IPV4, IPV6, ip_family_of
from decube.kit.tasks import wait_for_any
from decube.kube.nftables_syntax import NFTABLES_SYNTAX, nft_delete_table_script

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.agent.network.pod_cidrs import PodCidrTracker
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.kit.clock import Clock
    from decube.model.cluster_networks import ClusterNetworks

TABLE_NAME: Final = "decube_pods"
_LINK_SCOPED: Final = {IPV4: "224.0.0.0/4", IPV6: "fe80::/10, ff00::/8"}
"""With `br_netfilter`, the rule also sees these packets between the pods of the bridge."""
_PAUSE_S: Final = 0.5
"""Between two loads, so that a firewall's reload causes few."""
_RETRIES: Final = BackoffPolicy(initial_s=1.0, max_s=120.0)
_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "MasqueradeFailed")


class MasqueradeController:
    """Keeps the masquerade rules in sync with the pod CIDRs, and repairs outside changes."""

    def __init__(
        self,
        pod_cidrs: PodCidrTracker,
        networks: ClusterNetworks,
        problems: NodeProblemTracker,
        clock: Clock,
    ) -> None:
        self._pod_cidrs = pod_cidrs
        self._networks = networks
        self._problems = problems
        self._clock = clock

    async def run(self) -> None:
        """Keep the masquerade rules loaded until cancelled, and leave them in place."""
        backoff, is_modified = Backoff(_RETRIES, clock=self._clock), asyncio.Event()
        while True:
            try:
                with watch_nftables_tables({TABLE_NAME}, is_modified.set):
                    while True:
                        is_modified.clear()
                        cidrs = self._pod_cidrs.cidrs
                        await load_masquerade_rules(cidrs, self._networks)
                        self._problems.clear(_FAILED)
                        backoff.reset()
                        await self._clock.sleep(_PAUSE_S)
                        await wait_for_any(
                            is_modified.wait(), self._pod_cidrs.wait_for_change(cidrs)
                        )
            except Unavailable as error:
                message = f"pods cannot reach addresses outside of the cluster: {error.message}"
                self._problems.report(_FAILED, message)
                await backoff.pause()


async def load_masquerade_rules(pod_cidrs: Sequence[str], networks: ClusterNetworks) -> None:
    """Atomically replace the masquerade rules for a node's pod CIDRs. Raises `Unavailable`."""
    await commit_transaction([_nft_masquerade_script(cidr, networks) for cidr in pod_cidrs])


def _nft_masquerade_script(pod_cidr: str, networks: ClusterNetworks) -> str:
    family = ip_family_of(pod_cidr)
    ip = NFTABLES_SYNTAX[family].ip
    internal = networks.pod_cidr_of(family), networks.service_cidr_of(family), _LINK_SCOPED[family]
    excluded = ", ".join(filter(None, internal))
    return f"""\
{nft_delete_table_script(family, TABLE_NAME)}table {ip} {TABLE_NAME} {{
  chain out {{
    type nat hook postrouting priority srcnat + 1;
    {ip} saddr {pod_cidr} {ip} daddr != {{ {excluded} }} masquerade fully-random;
  }}
}}
"""
