"""An eviction never removes a healthy pod without checking its PodDisruptionBudget."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, POD_DISRUPTION_BUDGETS, PODS
from decube.registry.eviction import evict
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry


async def test_a_pod_that_becomes_ready_during_its_eviction_stays() -> None:
    """It was deleted as a pending pod, for which no budget is checked."""
    async with embedded() as store:
        registry, key = Registry(store, SystemClock(), RandomIds()), ("default", "web")
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        spec = {"containers": [{"name": "web", "image": "web"}]}
        pod = {"metadata": {"name": "web", "namespace": "default"}, "spec": spec}
        await registry.create(PODS, pod, WriteOptions())
        pending = await registry.get(PODS, *key)
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        options = WriteOptions(subresource="status")
        await registry.update(PODS, key, lambda item: {**item, "status": status}, options)
        with pytest.raises(StatusError, match="became ready"):
            await evict(store, registry, SystemClock(), pending, DeleteOptions())
        ready = await registry.get(PODS, *key)
        await evict(store, registry, SystemClock(), ready, DeleteOptions())


async def test_a_denied_eviction_says_why_its_budget_cannot_be_computed() -> None:
    """It said that the budget "needs 0 healthy pods and has 3"."""
    async with embedded() as store:
        registry, key = Registry(store, SystemClock(), RandomIds()), ("default", "web")
        await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
        failed = {
            "type": "DisruptionAllowed",
            "status": "False",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
            "reason": "SyncFailed",
            "message": "no scale",
        }
        objects: list[Any] = [
            (PODS, {"containers": [{"name": "web", "image": "web"}]}, {"phase": "Running"}),
            (
                POD_DISRUPTION_BUDGETS,
                {"selector": {}},
                {"observedGeneration": 1, "conditions": [failed]},
            ),
        ]
        for kind, spec, status in objects:
            obj = {"metadata": {"name": "web", "namespace": "default"}, "spec": spec}
            await registry.create(kind, obj, WriteOptions())
            set_status = partial(dict, status=status)
            await registry.update(kind, key, set_status, WriteOptions(subresource="status"))
        with pytest.raises(StatusError) as denied:
            await evict(
                store, registry, SystemClock(), await registry.get(PODS, *key), DeleteOptions()
            )
        assert denied.value.details["causes"][0]["message"].endswith("failed sync: no scale")
