"""NodeRestriction limits what a node writes to its own Node."""

from __future__ import annotations

import pytest
from tests.support.orchestrator.registries import registry_with_admission

from decube.access.users import User
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import NODES
from decube.parts.orchestrator.registry.options import DeleteOptions, WriteOptions

AGENT = User(name="system:node:one", groups=("system:nodes",), method="certificate")


async def test_a_node_sets_only_the_kubernetes_labels_of_a_kubelet() -> None:
    """Labels were compared by prefix and suffix, without regard to the dots of their domains."""
    async with registry_with_admission() as registry:

        async def register(label: str) -> None:
            node = {"metadata": {"name": "one", "labels": {label: "a"}}}
            await registry.create(NODES, node, WriteOptions(user=AGENT, is_dry_run=True))

        for label in ("csi.x-k8s.io/zone", "feature.node.kubernetes.io/a", "kubernetes.io/os"):
            await register(label)
        for label in ("kubernetes.io/os-trusted", "node-restriction.kubernetes.io/a", "k8s.io/a"):
            with pytest.raises(StatusError, match="not allowed to modify the label"):
                await register(label)


async def test_an_authorized_node_deletes_itself() -> None:
    """The request failed with a KeyError."""
    async with registry_with_admission() as registry:
        await registry.create(NODES, {"metadata": {"name": "one"}}, WriteOptions())
        _, is_gone = await registry.delete(
            NODES, "", "one", DeleteOptions(), WriteOptions(user=AGENT)
        )
    assert is_gone
