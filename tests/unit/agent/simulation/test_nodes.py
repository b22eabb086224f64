"""The addresses of simulated nodes."""

from __future__ import annotations

from decube.agent.simulation.nodes import (
    SimulatedNodeTemplate,
    allocate_node_ip_and_pod_cidr_indexes,
    new_node,
)
from decube.kit.clock import ManualClock


def test_nodes_of_several_templates_have_different_addresses() -> None:
    """A second `decube simulate nodes` requested the pod CIDRs of the first, and failed."""
    indexes = {"small-0": 0, "large-1": 300, "small-1": 2}
    existing = [
        new_node(SimulatedNodeTemplate(), name, index, ManualClock().now())
        for name, index in indexes.items()
    ]
    assigned = allocate_node_ip_and_pod_cidr_indexes(["large-0", "large-1", "large-2"], existing)
    assert assigned == {"large-0": 1, "large-1": 300, "large-2": 3}


def test_a_dual_stack_node_keeps_its_addresses() -> None:
    shape = SimulatedNodeTemplate(ip_families=("IPv6", "IPv4"))
    node = new_node(shape, "dual", 259, ManualClock().now())
    assert node["spec"]["podCIDRs"] == ["fd51:10:129:3::/64", "10.129.3.0/24"]
    assert node["status"]["addresses"][0]["address"] == "fd51:172:16:1::10"
    assert allocate_node_ip_and_pod_cidr_indexes(["dual"], [node]) == {"dual": 259}
