"""Runs the rebalancer and the prefetcher over all applications, from the watch caches."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.applications.names import APPLICATION_LABEL
from decube.applications.placement.prefetcher import Prefetcher
from decube.applications.placement.rebalancer import Rebalancer
from decube.applications.placement.replicas import group_replicas
from decube.client.kubernetes.own_api import connect
from decube.kit.errors import DecubeError
from decube.kube.kinds import DEPLOYMENTS, NODES, PERSISTENT_VOLUME_CLAIMS, PODS, REPLICA_SETS
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.kube.namespaces import is_scratch_namespace
from decube.kube.placement.pods import PREFETCH

if TYPE_CHECKING:
    from decube.applications.needs import ApplicationsNeeds
    from decube.applications.placement.problems import Errors
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock

_ROUND_S: Final = 15.0
_STEP_S: Final = 2.0
"""Between the steps of a namespace in which a move or a pull is under way."""
_OF_APPLICATION: Final = frozenset((APPLICATION_LABEL,))
_log = structlog.get_logger("decube.applications")


async def prepare_for_lost_machines(needs: ApplicationsNeeds, clock: Clock, errors: Errors) -> None:
    """Spread replicas and images until cancelled. Keeps the namespaces that fail in `errors`."""
    await clock.sleep(_ROUND_S)
    try:
        with connect(needs.kubeconfig) as api:
            await _PlacementLoop(needs, api, clock, errors).run()
    finally:
        errors.clear()


class _PlacementLoop:
    def __init__(
        self, needs: ApplicationsNeeds, api: KubernetesClient, clock: Clock, errors: Errors
    ) -> None:
        self._caches, self._clock, self._errors = needs.listers, clock, errors
        self._rebalancer = Rebalancer(api, needs.simulate_scheduler, clock)
        self._prefetcher = Prefetcher(api, clock)
        self._uids: set[str] = set()
        """The ReplicaSets that this round has seen."""

    async def run(self) -> None:
        while True:
            end_s = self._clock.monotonic_s() + _ROUND_S
            deployments = await self._caches.list_with_labels(DEPLOYMENTS, "", _OF_APPLICATION)
            namespaces = sorted(set(map(namespace_of, deployments)))
            busy = [name for name in namespaces if not is_scratch_namespace(name)]
            self._uids.clear()
            for gone in self._errors.keys() - set(busy):
                del self._errors[gone]
            while busy and self._clock.monotonic_s() < end_s:
                busy = await self._step_all(busy)
                await self._clock.sleep(_STEP_S)
            self._rebalancer.keep_only(self._uids)
            self._prefetcher.keep_only(self._uids)
            await self._clock.sleep(max(0.0, end_s - self._clock.monotonic_s()))

    async def _step_all(self, namespaces: list[str]) -> list[str]:
        """Return the namespaces that need a further step soon."""
        try:
            await self._caches.wait_until_current((DEPLOYMENTS, REPLICA_SETS, PODS, NODES))
        except DecubeError:  # The store's failure has its own reports.
            return namespaces
        return [namespace for namespace in namespaces if await self._try_step(namespace)]

    async def _try_step(self, namespace: str) -> bool:
        await asyncio.sleep(0)
        try:
            is_busy = await self._step(namespace)
        except DecubeError as error:
            _log.warning("cannot spread replicas", namespace=namespace, error=error.message)
            message = error.message
        except LookupError, TypeError, ValueError:  # One team's objects must not stop the others'.
            _log.exception("cannot spread replicas", namespace=namespace)
            message = "an object of its namespace is malformed; the leader's log has the details"
        else:
            self._errors.pop(namespace, None)
            return is_busy
        since, _ = self._errors.get(namespace, (self._clock.now(), ""))
        self._errors[namespace] = since, message
        return False

    async def _step(self, namespace: str) -> bool:
        caches = self._caches
        nodes = await caches.list_objects(NODES)
        services = group_replicas(
            await caches.list_with_labels(DEPLOYMENTS, namespace, _OF_APPLICATION),
            await caches.list_with_labels(REPLICA_SETS, namespace, _OF_APPLICATION),
            await caches.list_with_labels(PODS, namespace, _OF_APPLICATION),
        )
        requests = await caches.list_with_labels(PODS, namespace, frozenset((PREFETCH,)))
        self._uids.update(uid_of(service.replica_set) for service in services)
        claims = await caches.list_objects(PERSISTENT_VOLUME_CLAIMS, namespace)
        by_name = {name_of(claim): claim for claim in claims}
        is_moving = await self._rebalancer.step(services, nodes)
        return await self._prefetcher.step(services, nodes, by_name, requests) or is_moving
