"""The leader's work for replicated databases: observes each, follows its plan, and reports.

It polls, because the primary's view of its standbys is in no object. All state is in the objects,
except for how long a standby or an agent has been absent, which a new leader counts anew.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from decube.applications.databases.lifecycle import plan_database
from decube.applications.databases.manifests import CLUSTERS
from decube.applications.databases.observed import ObservedDatabase, has_files, serving_primary_of
from decube.applications.databases.operator import apply, prepare_for
from decube.applications.names import APPLICATION_LABEL, RESOURCES
from decube.applications.objects import PODS, claims_of
from decube.client.kubernetes.own_api import connect
from decube.kit.errors import AlreadyExists, Conflict, DecubeError, Denied, Invalid, NotFound
from decube.kube import kinds
from decube.kube.databases.instances import stage_of
from decube.kube.databases.replicated import (
    CLUSTER_SUFFIX,
    DATABASE_LABEL,
    STATUS_ANNOTATION,
    STOPPED_ANNOTATION,
    DatabaseStatus,
    digest_of,
    is_replicated_database,
    last_status_of,
)
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    node_name_of_local_volume,
    volume_directory_state,
)
from decube.kube.metadata import annotations_of, labels_of, name_of, uid_of
from decube.kube.nodes import is_node_unreachable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.databases.observed import Step
    from decube.applications.needs import ApplicationsNeeds
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.kit.clock import Clock
    from decube.kube.api import PersistentVolume
    from decube.kube.kinds import ResourceKind

_BUSY_POLL_S: Final = 0.5
_POLL_S: Final = 3.0
_PRIMARY_TIMEOUT_S: Final = 5.0
_STREAMING_AGE_S_MAX: Final = 20.0
"""For this long, the last response stands for a primary that is too busy to give another."""
_MISSING: Final = VolumeDirectoryState.MISSING
_LABELS: Final = frozenset((DATABASE_LABEL,))
_KINDS: Final = (kinds.DEPLOYMENTS, kinds.PERSISTENT_VOLUME_CLAIMS, kinds.JOBS, kinds.PODS)
_RESOURCES: Final = RESOURCES | {"Pod": PODS, "Cluster": CLUSTERS}


class DatabaseController:
    """Runs one database, whose Cluster has or will have the `name`."""

    def __init__(self, needs: ApplicationsNeeds, clock: Clock, namespace: str, name: str) -> None:
        self._needs, self._caches, self._clock = needs, needs.listers, clock
        self._namespace, self._name = namespace, name
        self._response = "", 0.0, _InstanceStatus()
        """The last response of a primary, after its name and the time."""
        self._absent_since_s: dict[str, float] = {}
        self._unreachable_since_s: dict[str, float] = {}

    async def run(self) -> None:
        """Return when nothing is left to do until one of its objects changes."""
        with connect(self._needs.kubeconfig) as admin:
            while True:
                is_busy = False
                with suppress(DecubeError):  # The store or the API is away, which has its problem.
                    observed = await self._observe(admin)
                    if _is_idle(observed):
                        return
                    is_busy = await self._reconcile(admin, observed)
                await self._clock.sleep(_BUSY_POLL_S if is_busy else _POLL_S)

    async def _reconcile(self, admin: KubernetesClient, observed: ObservedDatabase) -> bool:
        """Return whether a user is likely to wait for the next round."""
        try:
            status, steps = plan_database(observed)
            for step in steps:
                await _write(admin, step)
        except Conflict, NotFound, AlreadyExists:  # Something has changed since it was observed.
            return True
        except DecubeError as error:
            is_final = isinstance(error, Invalid | Denied)
            status = DatabaseStatus(
                state="Failed" if is_final else "Starting",
                detail=error.message,
                next_step=str(error.details.get("hint", "")),
            )
        except LookupError, TypeError, AttributeError, ValueError:  # Users can write these objects.
            status = DatabaseStatus(
                state="Failed", detail="it has a malformed object", next_step="deploy it again"
            )
        if observed.deployment:
            await self._report(admin, observed, observed.deployment, status)
        return status is not None and status.state in ("Starting", "Copying")

    async def _report(
        self,
        admin: KubernetesClient,
        observed: ObservedDatabase,
        deployment: Object,
        status: DatabaseStatus | None,
    ) -> None:
        text = None
        if status and is_replicated_database(deployment):
            last, digest = last_status_of(deployment), digest_of(deployment)
            claims = filter(has_files, observed.claims)
            status = replace(
                status,
                since=last.since if last.state == status.state else "",
                observed=digest,
                rolled_out=digest if status.state == "Ready" else last.rolled_out,
                has_data=last.has_data or any(not stage_of(claim) for claim in claims),
            )
            now = f"{self._clock.now():%Y-%m-%dT%H:%M:%SZ}"
            text = msgspec.json.encode(replace(status, since=status.since or now)).decode()
        if text != annotations_of(deployment).get(STATUS_ANNOTATION):
            annotations = {STATUS_ANNOTATION: text}
            if not is_replicated_database(deployment):
                annotations[STOPPED_ANNOTATION] = None  # It would stop the next conversion.
            metadata = {"uid": uid_of(deployment), "annotations": annotations}
            key = self._namespace, name_of(deployment)
            await admin.patch(RESOURCES["Deployment"], *key, {"metadata": metadata})

    async def _observe(self, admin: KubernetesClient) -> ObservedDatabase:
        # This can take seconds, so the objects on which the plan rests are read after it.
        cluster = await self._read_cluster(admin)
        await self._ask_primary(admin, serving_primary_of(cluster))
        cluster = cluster and await self._read_cluster(admin)
        await self._caches.wait_until_current(_KINDS)
        deployment = await self._get(kinds.DEPLOYMENTS, self._name.removesuffix(CLUSTER_SUFFIX))
        claims = await self._list(kinds.PERSISTENT_VOLUME_CLAIMS)
        volumes = await self._read_volumes(deployment) if deployment else {}
        pods = await self._list(kinds.PODS)
        if cluster is None:
            names = {*volumes, *map(name_of, claims)}
            everyone: Any = await self._caches.list_objects(kinds.PODS, self._namespace)
            pods += [pod for pod in everyone if names & claims_of(pod) and pod not in pods]
        primary, asked_s, response = self._response
        standbys = [s.application_name for s in response.replication_info or () if s.is_current]
        is_fresh = self._clock.monotonic_s() - asked_s < _STREAMING_AGE_S_MAX
        is_known = bool(is_fresh and primary and primary == serving_primary_of(cluster))
        nodes = {name_of(node): node for node in await self._caches.list_objects(kinds.NODES)}
        bound = await self._read_bound_volumes([*claims, *volumes.values()])
        return ObservedDatabase(
            name=self._name,
            namespace_uid=await self._needs.find_namespace_uid(self._namespace),
            deployment=deployment,
            cluster=cluster,
            claims=claims,
            volumes=volumes,
            jobs=await self._list(kinds.JOBS),
            pods=pods,
            nodes=nodes,
            unreachable_s=self._measure_silence(nodes),
            nodes_of_claims={name: node_name_of_local_volume(pv) for name, pv in bound.items()},
            missing=[name for name, pv in bound.items() if volume_directory_state(pv) == _MISSING],
            is_cloning=is_known and bool(response.pg_stat_basebackups_info),
            streaming=standbys if is_known else None,
            absent_s=self._measure_absence(claims if is_known else (), {primary, *standbys}),
        )

    async def _read_cluster(self, admin: KubernetesClient) -> Object | None:
        """Ask the API, since a kind that is not served yet must not look like a missing object."""
        with suppress(NotFound):
            cluster = await admin.get(CLUSTERS, self._namespace, self._name)
            return cluster if labels_of(cluster).get(DATABASE_LABEL) == self._name else None
        return None

    async def _ask_primary(self, admin: KubernetesClient, primary: str) -> None:
        if not primary:
            return
        path = f"{PODS.path(self._namespace)}/https:{primary}:8000/proxy/pg/status"
        with suppress(DecubeError, TimeoutError, ValueError):
            async with asyncio.timeout(_PRIMARY_TIMEOUT_S):
                status = msgspec.convert(await admin.call("GET", path), _InstanceStatus)
            self._response = primary, self._clock.monotonic_s(), status

    def _measure_absence(self, claims: Sequence[Object], present: set[str]) -> dict[str, float]:
        now_s, earlier = self._clock.monotonic_s(), self._absent_since_s
        absent = {
            uid_of(claim): name_of(claim) for claim in claims if name_of(claim) not in present
        }
        self._absent_since_s = {uid: earlier.get(uid, now_s) for uid in absent}
        return {name: now_s - self._absent_since_s[uid] for uid, name in absent.items()}

    def _measure_silence(self, nodes: dict[str, Any]) -> dict[str, float]:
        now_s, earlier = self._clock.monotonic_s(), self._unreachable_since_s
        names = (name for name, node in nodes.items() if is_node_unreachable(node))
        self._unreachable_since_s = {name: earlier.get(name, now_s) for name in names}
        return {name: now_s - since_s for name, since_s in self._unreachable_since_s.items()}

    async def _read_volumes(self, deployment: Object) -> dict[str, Object]:
        application, volumes = labels_of(deployment).get(APPLICATION_LABEL), {}
        for name in claims_of(deployment["spec"]["template"]):
            claim = await self._get(kinds.PERSISTENT_VOLUME_CLAIMS, name)
            if claim and labels_of(claim).get(APPLICATION_LABEL) == application:
                volumes[name] = claim
        return volumes

    async def _read_bound_volumes(self, claims: Sequence[Object]) -> dict[str, PersistentVolume]:
        volumes = {}
        for claim in filter(has_files, claims):
            key = kinds.PERSISTENT_VOLUMES, "", claim["spec"]["volumeName"]
            if volume := await self._caches.get_from_cache_or_store(*key):
                volumes[name_of(claim)] = volume
        return volumes

    async def _get(self, kind: ResourceKind, name: str) -> Object | None:
        found: Object | None = await self._caches.get_from_cache_or_store(
            kind, self._namespace, name
        )
        return found

    async def _list(self, kind: ResourceKind) -> list[Object]:
        found = await self._caches.list_with_labels(kind, self._namespace, _LABELS)
        return [obj for obj in found if labels_of(obj)[DATABASE_LABEL] == self._name]


class _Standby(msgspec.Struct, rename="camel"):
    application_name: str = ""
    state: str = ""

    @property
    def is_current(self) -> bool:
        return self.state == "streaming"


class _InstanceStatus(msgspec.Struct, rename="camel"):
    replication_info: list[_Standby] | None = None
    pg_stat_basebackups_info: list[object] | None = None


def _is_idle(observed: ObservedDatabase) -> bool:
    deployment = observed.deployment
    if observed.cluster or (deployment and is_replicated_database(deployment)):
        return False
    has_status = deployment and STATUS_ANNOTATION in annotations_of(deployment)
    return not (has_status or (deployment and stage_of(observed.primary)))


async def _write(admin: KubernetesClient, step: Step) -> None:
    obj, metadata = step.obj, step.obj["metadata"]
    resource, namespace = _RESOURCES[obj["kind"]], metadata["namespace"]
    match step.verb:
        case "start":
            await prepare_for(admin, obj)
            await apply(admin, resource, obj)
        case "create":
            await admin.create(resource, namespace, obj)
        case "apply":
            await apply(admin, resource, obj)
        case "patch":
            version = {"resourceVersion": metadata["resourceVersion"]}
            await admin.patch(
                resource, namespace, name_of(obj), {"metadata": step.metadata | version}
            )
        case "delete" | "force":
            # The status of a Cluster or a pod changes all the time.
            fields = (
                ("uid", "resourceVersion") if obj["kind"] == "PersistentVolumeClaim" else ("uid",)
            )
            options: Object = {"preconditions": {field: metadata[field] for field in fields}}
            options["propagationPolicy"] = "Background"
            options |= {"gracePeriodSeconds": 0} if step.verb == "force" else {}
            await admin.delete(resource, namespace, name_of(obj), options)
