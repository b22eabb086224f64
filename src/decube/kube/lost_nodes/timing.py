"""Predicts how soon the loss of a machine is noticed, for plans and the verdict on survival."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.fencing.marks import FENCING_LABEL
from decube.kube.fencing.protocol import EXPIRY_WAIT_S
from decube.kube.metadata import annotations_of, labels_of
from decube.kube.networks import ISOLATES_PODS
from decube.kube.nodes import is_node_ready

if TYPE_CHECKING:
    from decube.kube.api import Node

LOST_AFTER_S: Final = 5.0
"""From a power cut to the verdict of the witnesses."""
CUT_OFF_AFTER_S: Final = EXPIRY_WAIT_S + 1.5
"""From the verdict to the end of a fence's term, which its partner has to confirm first."""


def can_be_witness(node: Node) -> bool:
    """Return whether a node pings its peers. That came with fences, and needs DeCube's network."""
    has_own_network = annotations_of(node).get(ISOLATES_PODS) == "true"
    return is_node_ready(node) and has_own_network and FENCING_LABEL in labels_of(node)
