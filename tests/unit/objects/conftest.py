"""Stored pods on a store in memory, with a manual clock and predictable ids."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import pytest
from prometheus_client import CollectorRegistry
from tests.support.store.backends import embedded

from decube.api.pods.service import PODS
from decube.api.pods.types import Pod, PodSpec, PodStatus
from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, Namespace
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store
    from decube.store.types import Revision


@dataclass(frozen=True)
class Scene:
    """The store of a test, its pods, clock and metrics."""

    store: Store
    pods: Objects[Pod]
    clock: ManualClock
    metrics: CollectorRegistry

    async def put(self, key: str, value: bytes) -> Revision:
        """Write directly to the store."""
        result = await self.store.txn(Txn(success=(Put(key.encode(), value),)))
        return result.revision

    def unreadable(self) -> float:
        """Return the counted reads of unreadable rows."""
        name = "decube_registry_unreadable_rows_total"
        return self.metrics.get_sample_value(name, {"resource": "pods"}) or 0


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    async with embedded() as store:
        clock, metrics = ManualClock(), CollectorRegistry()
        unreadable = UnreadableRows(metrics)
        pods = Objects(store, PODS, unreadable, clock=clock, ids=SequentialIds())
        yield Scene(store, pods, clock, metrics)


def pod(
    name: str, namespace: str = "default", *, node_name: str = "", phase: str = "", **labels: str
) -> Pod:
    """Make a pod without storing it."""
    metadata = ObjectMeta(name=Name(name), namespace=Namespace(namespace), labels=labels)
    return Pod(metadata, PodSpec(node_name), PodStatus(phase))
