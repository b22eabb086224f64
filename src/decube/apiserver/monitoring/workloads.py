"""Attributes what agents report about pods to namespaces and workloads."""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.apiserver.monitoring.rings import add_up
from decube.apiserver.monitoring.usage_history import Series, to_values
from decube.kube.kinds import JOBS, NAMESPACES, PERSISTENT_VOLUME_CLAIMS
from decube.kube.metadata import uid_of
from decube.kube.quantities import parse_quantity
from decube.kube.usage.history import creation_time_s, workload_of

if TYPE_CHECKING:
    from decube.apiserver.monitoring.rings import Values
    from decube.kube.usage.history import NodeSample
    from decube.registry.cache.listers import ObjectLister

_JOB_OF_CRON_JOB: Final = re.compile(r"Job/(.+)-[0-9]{8}")
"""The suffix is the scheduled time in minutes."""


class _Namespace(NamedTuple):
    """A namespace, whose uid is "" if it is gone."""

    uid: str = ""
    created_s: float = 0

    def uid_for_pod(self, pod_created_s: float) -> str:
        """Return "" for a pod of an earlier namespace with the same name."""
        return self.uid if pod_created_s >= self.created_s else ""


class WorkloadResolver:
    """Looks up the objects that agents cannot read."""

    def __init__(self, listers: ObjectLister) -> None:
        self._listers = listers

    async def find_namespace_uid(self, name: str, pod_created_s: float = math.inf) -> str:
        """Return a namespace's uid; "" if it is gone, or the pod was in an earlier one."""
        return (await self._find_namespace(name)).uid_for_pod(pod_created_s)

    async def _find_namespace(self, name: str) -> _Namespace:
        if (found := await self._listers.get_from_cache_or_store(NAMESPACES, "", name)) is None:
            return _Namespace()
        return _Namespace(uid_of(found), creation_time_s(found, 0))

    async def resolve_cron_job(self, namespace: str, workload: str) -> str:
        """Return the CronJob of a Job, by its name if the Job is gone; any other workload as is."""
        if not workload.startswith("Job/"):
            return workload
        name = workload.removeprefix("Job/")
        if job := await self._listers.get_from_cache_or_store(JOBS, namespace, name):
            owner = workload_of(job, "Job")
            return owner if owner.startswith("CronJob/") else workload
        match = _JOB_OF_CRON_JOB.fullmatch(workload)
        return f"CronJob/{match[1]}" if match else workload

    async def sum_by_workload(self, sample: NodeSample) -> dict[Series, Values]:
        """Return a node's part of each workload. A claim that its pods share counts once."""
        sums: dict[Series, Values] = {}
        counted: set[tuple[Series, str]] = set()
        names = {pod.namespace for pod in sample.pods}
        namespaces = {name: await self._find_namespace(name) for name in names}
        for pod in sample.pods:
            if not (scope := namespaces[pod.namespace].uid_for_pod(pod.created_s)):
                continue
            series = Series(scope, await self.resolve_cron_job(pod.namespace, pod.workload))
            used = size = 0.0
            for claim, used_bytes in pod.volumes.items():
                if (series, claim) not in counted:
                    counted.add((series, claim))
                    used += used_bytes
                    size += await self._requested_bytes(pod.namespace, claim)
            values = to_values(pod.usage, pods=1, volumes=used, volumes_request=size)
            sums[series] = add_up(sums[series], values) if series in sums else values
        return sums

    async def _requested_bytes(self, namespace: str, name: str) -> int:
        kind = PERSISTENT_VOLUME_CLAIMS
        if (claim := await self._listers.get_from_cache_or_store(kind, namespace, name)) is None:
            return 0
        requests = claim["spec"].get("resources", {}).get("requests", {})
        return parse_quantity(requests.get("storage", "0")).value
