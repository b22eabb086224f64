"""An autoscaler changes the size of its workload, and says why."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.controllers import cluster, new_aggregator
from tests.support.orchestrator.sample_objects import kind_named, sample
from tests.support.store.backends import embedded

from decube.controllers.autoscaler.controller import HorizontalPodAutoscalerController
from decube.controllers.autoscaler.metrics_client import MetricsClient
from decube.controllers.custom_resource_definition import CustomResourceDefinitionController
from decube.controllers.runtime.controller import ControllerContext
from decube.controllers.runtime.runner import ControllerRunner
from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.kinds import (
    CUSTOM_RESOURCE_DEFINITIONS,
    DEPLOYMENTS,
    HORIZONTAL_POD_AUTOSCALERS,
    PODS,
    ResourceKind,
    built_in_kind,
)
from decube.kube.usage.reports import ResourceUsageCache, parse_usage_reports
from decube.model.timestamps import rfc3339
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object

KEY = ("default", "web")
LABELS = {"app": "web"}
CONTAINER = {"name": "a", "image": "a", "resources": {"requests": {"cpu": "1"}}}


class Scene:
    """A Deployment with an autoscaler, on a manual clock."""

    def __init__(self, registry: Registry, caches: WatchCacheManager, clock: ManualClock) -> None:
        self.registry = registry
        self.caches = caches
        self.clock = clock
        self.usage = ResourceUsageCache(clock)
        metrics = MetricsClient(self.usage, new_aggregator(caches), caches.catalogue)
        self.reconciler = ControllerRunner(HorizontalPodAutoscalerController(metrics))
        self.context = ControllerContext(registry, caches, clock, "horizontal-pod-autoscaler")

    async def create(self, kind: ResourceKind, name: str, **fields: object) -> None:
        namespace = "default" if kind.is_namespaced else ""
        metadata = {"name": name, "namespace": namespace, "labels": LABELS}
        await self.registry.create(kind, {"metadata": metadata, **fields}, WriteOptions())

    async def add_pod(self, name: str) -> None:
        now = rfc3339(self.clock.now())
        await self.create(PODS, name, spec={"nodeName": "one", "containers": [CONTAINER]})
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": now}
        status = {"phase": "Running", "startTime": now, "conditions": [ready]}
        options = WriteOptions(subresource="status")
        key = ("default", name)
        await self.registry.update(PODS, key, lambda pod: {**pod, "status": status}, options)

    def report(self, pod: str, cpu_milli: int) -> None:
        used = {"name": "a", "cpuNanoCores": cpu_milli * 10**6, "memoryBytes": 2**20}
        pods = [{"namespace": "default", "name": pod, "containers": [used]}]
        node = {**used, "name": "one", "windowSeconds": 1, "pods": pods}
        self.usage.store_reports(parse_usage_reports({"nodes": [node]}))

    async def reconcile(self, key: tuple[str, str] = KEY) -> Object:
        """Reconcile an autoscaler once, and return it."""
        newest = Revision(await self.registry.current_store_revision())
        for kind in (PODS, HORIZONTAL_POD_AUTOSCALERS):
            await self.caches.for_kind(kind).cache.wait_until(newest)
        assert await self.reconciler.reconcile(key, self.context) == 15
        return await self.registry.get(HORIZONTAL_POD_AUTOSCALERS, *key)

    async def autoscale(self, api_version: str, kind: str, name: str) -> Object:
        """Create another autoscaler, reconcile it once, and return it."""
        target = {"apiVersion": api_version, "kind": kind, "name": name}
        spec = {"scaleTargetRef": target, "maxReplicas": 5}
        await self.create(HORIZONTAL_POD_AUTOSCALERS, name, spec=spec)
        return await self.reconcile(("default", name))

    async def autoscale_pool(self, scope: str, selector: str) -> Object:
        """Create a custom resource with a `scale`, and return its reconciled autoscaler."""
        scale = {
            "specReplicasPath": ".spec.replicas",
            "statusReplicasPath": ".status.replicas",
            "labelSelectorPath": ".status.selector",
        }
        schema = {
            "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        }
        version = {"name": "v1", "served": True, "storage": True, "schema": schema}
        spec = {
            "group": "example.com",
            "scope": scope,
            "names": {"plural": "pools", "kind": "Pool"},
            "versions": [{**version, "subresources": {"scale": scale}}],
        }
        definition = {"metadata": {"name": "pools.example.com"}, "spec": spec}
        await self.registry.create(CUSTOM_RESOURCE_DEFINITIONS, definition, WriteOptions())
        establisher = ControllerRunner(CustomResourceDefinitionController(self.caches.owner_graph))
        for _ in range(2):  # The second pass waits until the cache has the first one's write.
            await establisher.reconcile(("", "pools.example.com"), self.context)
        (kind,) = self.caches.catalogue.custom_kinds()
        await self.create(kind, "pool", spec={"replicas": 1}, status={"selector": selector})
        return await self.autoscale("example.com/v1", "Pool", "pool")

    async def size(self) -> int:
        found: int = (await self.registry.get(DEPLOYMENTS, *KEY))["spec"]["replicas"]
        return found


@asynccontextmanager
async def scene(**spec: Any) -> AsyncIterator[Scene]:  # noqa: ANN401
    async with embedded() as store:
        clock = ManualClock()
        caches = WatchCacheManager(store)
        listers = ObjectLister(store, caches, clock)
        registry = Registry(store, clock, SequentialIds(), listers=listers)
        running = asyncio.create_task(caches.run())
        namespaces = built_in_kind("v1", "Namespace")
        await registry.create(namespaces, {"metadata": {"name": "default"}}, WriteOptions())
        found = Scene(registry, caches, clock)
        await found.create(kind_named("ServiceAccount"), "default")
        template = {"metadata": {"labels": LABELS}, "spec": {"containers": [CONTAINER]}}
        desired = {"replicas": 1, "selector": {"matchLabels": LABELS}, "template": template}
        await found.create(DEPLOYMENTS, "web", spec=desired)
        target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
        await found.create(
            HORIZONTAL_POD_AUTOSCALERS,
            "web",
            spec={"scaleTargetRef": target, "maxReplicas": 5, **spec},
        )
        yield found
        running.cancel()


def conditions(item: Object) -> dict[str, tuple[str, str]]:
    return {
        condition["type"]: (condition["status"], condition["reason"])
        for condition in item["status"]["conditions"]
    }


async def test_a_busy_deployment_grows_and_shrinks_later() -> None:
    async with scene() as it:
        await it.add_pod("a")
        await it.clock.advance(10)
        it.report("a", 2400)
        found = await it.reconcile()
        assert await it.size() == 3
        assert conditions(found) == {
            "AbleToScale": ("True", "SucceededRescale"),
            "ScalingActive": ("True", "ValidMetricFound"),
            "ScalingLimited": ("False", "DesiredWithinRange"),
            "ScaledToZero": ("False", "NotScaledToZero"),
        }
        assert found["status"]["currentMetrics"][0]["resource"]["current"] == {
            "averageUtilization": 240,
            "averageValue": "2400m",
        }
        for seconds, size in ((200, 3), (200, 1)):
            await it.clock.advance(seconds)
            it.report("a", 10)
            await it.reconcile()
            assert await it.size() == size


async def test_without_reports_the_size_stays() -> None:
    async with scene() as it:
        await it.add_pod("a")
        found = await it.reconcile()
        assert await it.size() == 1
        assert conditions(found)["ScalingActive"] == ("False", "FailedGetResourceMetric")


async def test_a_workload_has_at_least_its_minimum() -> None:
    async with scene(minReplicas=3) as it:
        assert (await it.reconcile())["status"]["desiredReplicas"] == 3
        assert await it.size() == 3


async def test_the_kind_of_a_target_can_be_in_lower_case() -> None:
    """Kubernetes accepts it, but the autoscaler never scaled."""
    target = {"apiVersion": "apps/v1", "kind": "deployment", "name": "web"}
    async with scene(scaleTargetRef=target, minReplicas=3) as it:
        await it.reconcile()
        assert await it.size() == 3


async def test_an_autoscaler_without_a_workload_says_so() -> None:
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "gone"}
    async with scene(scaleTargetRef=target) as it:
        found = await it.reconcile()
    assert conditions(found) == {"AbleToScale": ("False", "FailedGetScale")}


async def test_a_target_without_a_selector_does_not_stop_other_autoscalers() -> None:
    """All autoscalers of its namespace reported `AmbiguousSelector`."""
    async with scene() as it:
        pool = await it.autoscale_pool("Namespaced", selector="")
        assert conditions(pool)["ScalingActive"] == ("False", "InvalidSelector")
        await it.add_pod("a")
        await it.clock.advance(10)
        it.report("a", 2400)
        assert conditions(await it.reconcile())["ScalingActive"] == ("True", "ValidMetricFound")


@pytest.mark.parametrize(("scope", "selector"), [("Cluster", "a=b"), ("Namespaced", "map[a:b]")])
async def test_a_target_without_a_valid_scale_is_not_scaled(scope: str, selector: str) -> None:
    """Any namespace could scale a cluster-scoped object. A bad selector left the status empty."""
    async with scene() as it:
        found = await it.autoscale_pool(scope, selector)
    assert conditions(found) == {"AbleToScale": ("False", "FailedGetScale")}


async def test_only_active_autoscalers_compete_for_pods() -> None:
    """The autoscaler of a Deployment without replicas stopped the other one."""
    async with scene() as it:
        spec = (await it.registry.get(DEPLOYMENTS, *KEY))["spec"]
        await it.create(DEPLOYMENTS, "canary", spec=spec)
        await it.autoscale("apps/v1", "Deployment", "canary")
        await it.add_pod("a")
        await it.clock.advance(10)
        it.report("a", 2400)
        assert conditions(await it.reconcile())["ScalingActive"][1] == "AmbiguousSelector"
        canary, scale_to_zero = ("default", "canary"), partial(dict, spec={**spec, "replicas": 0})
        await it.registry.update(DEPLOYMENTS, canary, scale_to_zero, WriteOptions())
        await it.reconcile(canary)
        assert conditions(await it.reconcile())["ScalingActive"][1] == "ValidMetricFound"


async def test_a_resource_without_measurements_does_not_scale() -> None:
    """Bytes of memory counted as GPUs, which scaled the workload to its maximum."""
    gpus = {"name": "nvidia.com/gpu", "target": {"type": "AverageValue", "averageValue": "1"}}
    async with scene(metrics=[{"type": "Resource", "resource": gpus}]) as it:
        await it.add_pod("a")
        it.report("a", 10)
        found = await it.reconcile()
    assert conditions(found)["ScalingActive"] == ("False", "FailedGetResourceMetric")


@pytest.mark.parametrize(("denied", "size"), [("deployments", 3), ("deployments/scale", 1)])
async def test_admission_sees_the_scale_subresource(denied: str, size: int) -> None:
    """A policy for Deployments stopped autoscaling, and one for their scale was bypassed."""
    policy = sample("ValidatingAdmissionPolicy", "deny")
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": [denied]}
    policy["spec"] = {
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "false"}],
    }
    binding = sample("ValidatingAdmissionPolicyBinding", "deny")
    del binding["spec"]["matchResources"]
    async with scene(minReplicas=3) as it:
        for obj in (policy, binding):
            await it.registry.create(kind_named(obj["kind"]), obj, WriteOptions())
        await it.reconcile()
        assert await it.size() == size


async def test_a_changed_spec_is_evaluated_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A new `minReplicas` took up to 15 seconds to apply."""
    monkeypatch.setattr(HorizontalPodAutoscalerController, "resync_period_s", None)
    async with cluster() as running:
        target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "gone"}
        spec = {"scaleTargetRef": target, "maxReplicas": 5}
        await running.create(HORIZONTAL_POD_AUTOSCALERS, {"metadata": {"name": "a"}, "spec": spec})

        def observed() -> object:
            (found,) = running.all(HORIZONTAL_POD_AUTOSCALERS)
            return found.get("status", {}).get("observedGeneration")

        await running.until(lambda: observed() == 1, "the first evaluation")
        await running.change(
            HORIZONTAL_POD_AUTOSCALERS, "a", lambda item: item["spec"].update(minReplicas=2)
        )
        await running.until(lambda: observed() == 2, "the second evaluation")


async def test_autoscalers_of_other_pods_add_no_work_for_each_pod() -> None:
    """Each autoscaler matched its pods against the selectors of all others."""
    count = 30
    async with scene() as it:
        for number in range(count):
            await it.add_pod(f"pod-{number}")
        await it.reconcile()
        alone = await calls_on_loop(it.reconcile)
        for name in map("other-{}".format, range(count)):
            template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [CONTAINER]}}
            spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
            await it.create(DEPLOYMENTS, name, spec=spec)
            await it.autoscale("apps/v1", "Deployment", name)
        await it.reconcile()
        assert await calls_on_loop(it.reconcile) < alone + 2 * count * count
