"""What a rollout does for its databases before it changes anything else. It can be repeated.

A database that is to be replicated keeps serving until the operator accepts it. One that is no
longer replicated gets its data back before its own pod may start.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.applications.compose.databases.translation import format_of, with_database_spec
from decube.applications.databases.guards import replicated_data, require_usable_data
from decube.applications.databases.manifests import new_cluster
from decube.applications.databases.operator import prepare_for
from decube.applications.names import RESOURCES, SERVICE_LABEL
from decube.applications.objects import claims_of
from decube.applications.rollout import RolloutFailed
from decube.kit.errors import Unavailable
from decube.kube.databases.instances import VOLUME_ANNOTATION, database_of
from decube.kube.databases.replicated import (
    CLUSTER_SUFFIX,
    DatabaseSpec,
    is_replicated_database,
    spec_of,
    status_of,
)
from decube.kube.metadata import annotations_of, name_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.applications.objects import Application
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.kit.clock import Clock

_POLL_S: Final = 0.5


class Conversions:
    """Acts as the user, except on the operator. All methods raise `DecubeError`."""

    def __init__(
        self,
        application: Application,
        admin: KubernetesClient,
        progress: Callable[[str, str], Awaitable[None]],
        clock: Clock,
    ) -> None:
        self._application, self._admin = application, admin
        self._progress, self._clock = progress, clock

    async def run(self, objects: Sequence[Object], timeout_s: float) -> None:
        """Return when the objects can be applied. The time of a copy does not count."""
        api, namespace = self._application.api, self._application.namespace
        claims, _ = await api.list(RESOURCES["PersistentVolumeClaim"], {}, namespace)
        data, stored = replicated_data(claims), await self._application.read(["Deployment"])
        require_usable_data(objects, stored, claims)  # also for the return to an earlier revision
        volumes = {database_of(c): annotations_of(c).get(VOLUME_ANNOTATION, "") for c in claims}
        for new in (obj for obj in objects if obj["kind"] == "Deployment"):
            name, old = name_of(new), stored.get(f"deployment/{name_of(new)}")
            old_spec = spec_of(old) if old and is_replicated_database(old) else None
            if is_replicated_database(new):
                if old_spec is None:
                    await self._wait_for_operator(new, timeout_s)
            elif old_spec:
                await self._move_back(new, old_spec.volume, objects, timeout_s)
            elif (volume := volumes.get(name + CLUSTER_SUFFIX, "")) in claims_of(
                new["spec"]["template"]
            ):
                is_bound = any(name_of(c) == volume and "volumeName" in c["spec"] for c in claims)
                # A restore can have put an earlier, single database beside the instances.
                if old is None or (name in data and not is_bound):
                    await self._move_back(new, volume, objects, timeout_s)

    async def _wait_for_operator(self, new: Object, timeout_s: float) -> None:
        if (spec := spec_of(new)) is None:
            return None
        placed = new | {"metadata": new["metadata"] | {"namespace": self._application.namespace}}
        cluster = new_cluster(placed, spec, is_initialized=False)
        deadline_s = self._clock.monotonic_s() + timeout_s
        while True:
            try:
                return await prepare_for(self._admin, cluster)
            except Unavailable as error:
                if self._clock.monotonic_s() >= deadline_s:
                    raise RolloutFailed(f"{error.message}; see `decube addons list`") from error
            await self._progress(_service_of(new), "waiting for the operator CloudNativePG")
            await self._clock.sleep(_POLL_S)

    async def _move_back(
        self, new: Object, volume: str, objects: Sequence[Object], timeout_s: float
    ) -> None:
        image, service = new["spec"]["template"]["spec"]["containers"][0]["image"], _service_of(new)
        spec = DatabaseSpec(volume=volume, format=format_of(image) or "0", size="", is_single=True)
        await self._application.apply(with_database_spec(new, spec))
        claims = [
            o for o in objects if (o["kind"], name_of(o)) == ("PersistentVolumeClaim", volume)
        ]
        deadline_s = self._clock.monotonic_s() + timeout_s
        while stored := await self._application.get(new):
            if (status := status_of(stored)).state == "Single":
                return
            if status.state == "Copying":
                deadline_s = self._clock.monotonic_s() + timeout_s
            if status.state == "Failed" or self._clock.monotonic_s() >= deadline_s:
                advice = status.next_step and f"; {status.next_step}"
                raise RolloutFailed(f"{service} cannot be converted: {status.detail}{advice}")
            for claim in claims:
                if await self._application.get(claim) is None:
                    await self._application.apply(claim)
            await self._progress(service, status.detail)
            await self._clock.sleep(_POLL_S)
        raise RolloutFailed(f"deployment/{name_of(new)} was deleted meanwhile")


def _service_of(deployment: Object) -> str:
    return str(deployment["metadata"]["labels"][SERVICE_LABEL])
