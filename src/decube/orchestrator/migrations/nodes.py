"""Finds the Nodes whose `podCIDR` got routes in release a9347073, and gets none now."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.nodes import has_pod_cidr_outside, is_simulated
from decube.model.cluster_networks import DEFAULT_NETWORKS
from decube.orchestrator.migrations.planning import plan_mark
from decube.registry.upgrade_marks import POD_CIDR

if TYPE_CHECKING:
    from decube.kube.api import Node
    from decube.kube.kinds import ResourceKind
    from decube.orchestrator.migrations.planning import Change, MigrationContext


def plan_pod_cidr(kind: ResourceKind, node: Node, _: MigrationContext) -> Change | None:
    """Mark a Node outside of the pod network, which was always the default one in that release.

    Its `podCIDR` stays for now, because an old agent would not follow a change.
    """
    if is_simulated(node) or not has_pod_cidr_outside(node, DEFAULT_NETWORKS.pod_cidrs):
        return None
    message = (
        f"has a podCIDR outside of {DEFAULT_NETWORKS.pod_network}, to which upgraded nodes do not "
        "route; once its agent is upgraded and has a peer, it gets another, and its pods restart"
    )
    return plan_mark(kind, node, POD_CIDR, message)
