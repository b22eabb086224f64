"""Runs `verify --restore`: restores a backup into a scratch copy, and starts its pods there.

Each attempt has a namespace of its own. `cleanup.py` removes it, however the attempt has ended.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.backups.server.images import ImageRestorer
from decube.backups.server.maintenance import verify
from decube.backups.server.manifest import SavedImages, read_manifest
from decube.backups.server.restore_volumes import VolumeRestorer
from decube.backups.server.restoring.cleanup import remove_scratch_copy, scratch_name
from decube.backups.server.restoring.objects import ObjectWriter, split_owners
from decube.backups.server.restoring.plan import RestorePlan, Write
from decube.backups.server.restoring.readiness import wait_until_ready
from decube.backups.server.restoring.scratch import (
    ISOLATION,
    ScratchPlan,
    plan_scratch,
    scratch_namespace,
    unused_quota,
    with_original_names,
)
from decube.backups.server.restoring.target import resolve_kinds
from decube.backups.types import Backup, Restore, RestoreRequest, Verification
from decube.kit.errors import Conflict, DecubeError, Unavailable
from decube.kube import kinds
from decube.kube.metadata import annotations_of, name_of, uid_of
from decube.kube.networks import ISOLATES_PODS, NETWORKS_PATH
from decube.kube.nodes import is_node_ready
from decube.kube.volumes import LOCAL_PROVISIONER, SUPPORTS_LOCAL_VOLUMES
from decube.model.cluster_networks import ClusterNetworks
from decube.object_transfer.cleaning import clean
from decube.object_transfer.reading import get_item
from decube.object_transfer.volumes import claims_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.backups.server.context import BackupContext
    from decube.backups.server.nodes import ProgressByClaim
    from decube.client.kubernetes.client import KubernetesClient
    from decube.object_transfer.items import Item

_READY_S: Final = 300
_QUOTA_S_MAX: Final = 30.0
_POLL_S: Final = 0.2


async def rehearse(
    context: BackupContext, verification: Verification, progress: ProgressByClaim
) -> Verification:
    """Return the finished verification. Raises `DecubeError`."""
    verification = await verify(context, verification)
    backup = await context.records.get(verification.namespace, verification.request.backup)
    if verification.errors or not isinstance(backup, Backup):
        return replace(verification, phase="Failed")
    with context.api() as api:
        rehearsal = _Rehearsal(context, api, verification, backup)
        try:
            errors = await rehearsal.run(progress)
        except DecubeError as error:
            errors = [error.message]
        if not await remove_scratch_copy(context, api, rehearsal.name):
            rehearsal.notes.append(f"the namespace {rehearsal.name} is still being removed")
    gaps = [f"the backup lacks: {gap}" for gap in backup.errors]
    if not backup.has_failed:  # A problem of its own says that no backup can have them.
        rehearsal.notes, gaps = [*rehearsal.notes, *gaps], []
    return replace(
        verification,
        phase="Failed" if errors else "Partial" if gaps else "Succeeded",
        errors=(*errors, *gaps),
        notes=(*verification.notes, *rehearsal.notes),
        started=0 if errors else rehearsal.started,
    )


class _Rehearsal:
    def __init__(
        self,
        context: BackupContext,
        api: KubernetesClient,
        verification: Verification,
        backup: Backup,
    ) -> None:
        self._context, self._api = context, api
        self._verification, self._backup, self._source = verification, backup, backup.namespace
        self.name = scratch_name(verification)
        self.notes: list[str] = []
        self.started = 0

    async def run(self, progress: ProgressByClaim) -> list[str]:
        context, api, backup = self._context, self._api, self._backup
        repository = context.repository(self._source, "objects", backup.holder)
        manifest = await read_manifest(context, repository, backup.manifest)
        blank = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self._source}}
        items, _ = split_owners((await resolve_kinds(api, [*manifest.items, blank]))[0])
        classes, _ = await api.list(kinds.STORAGE_CLASSES, {})
        local = [name_of(found) for found in classes if found["provisioner"] == LOCAL_PROVISIONER]
        plan = plan_scratch(items, self._source, self.name, local)
        self.notes += plan.notes
        uid = await self._create_namespace(items)
        writer = ObjectWriter(api, api, self._source, RestorePlan())
        saved = await self._restore_volumes(plan, progress)
        images = ImageRestorer(context, backup, manifest.images or SavedImages(), self.name)

        async def write(objects: Sequence[Item]) -> None:
            for item in objects:
                moved = item.with_object(images.with_new_references(item.obj))
                await writer.write(Write(moved, replaces=item.type == "ServiceAccount"))

        errors = await images.run(api, uid)
        await write([*plan.objects, *(claim for claim in plan.claims if claim.name not in saved)])
        if not (errors or writer.errors):
            await write(await self._with_original_names(plan.workloads))
        if errors or writer.errors:
            return errors + writer.errors
        used = {name for item in plan.workloads for name in claims_of(item, saved)}
        self.notes += [f"no pod has used the volume {name}" for name in saved if name not in used]
        if not plan.workloads:
            self.notes.append("the backup has no workload to start")
        self.started = len(plan.workloads)
        timeout_s = self._verification.request.ready_s or _READY_S
        return await wait_until_ready(api, context.clock, plan.workloads, timeout_s)

    async def _create_namespace(self, items: Sequence[Item]) -> str:
        """Create it with its isolation and its limits, and return its uid."""
        api, name, source = self._api, self.name, self._source
        saved = next(item for item in items if item.type == "Namespace")
        present = await get_item(api, saved)
        mark = f"{source}/{self._verification.id}"
        body = scratch_namespace(clean(present or saved), name, mark)
        namespace = await api.create(kinds.NAMESPACES, "", body)
        await api.create(kinds.NETWORK_POLICIES, name, ISOLATION)
        for limits in (await api.list(kinds.LIMIT_RANGES, {}, source))[0]:
            body = {"metadata": {"name": name_of(limits)}, "spec": limits["spec"]}
            await api.create(kinds.LIMIT_RANGES, name, body)
        for quota in (await api.list(kinds.RESOURCE_QUOTAS, {}, source))[0]:
            await api.create(kinds.RESOURCE_QUOTAS, name, unused_quota(dict(quota)))
        clock = self._context.clock
        deadline_s = clock.monotonic_s() + _QUOTA_S_MAX
        while any(
            quota["spec"].get("hard") and not quota.get("status", {}).get("used")
            for quota in (await api.list(kinds.RESOURCE_QUOTAS, {}, name))[0]
        ):
            if clock.monotonic_s() > deadline_s:
                raise Unavailable("the quota of the copy is not enforced: see `decube health`")
            await clock.sleep(_POLL_S)
        return uid_of(namespace)

    async def _restore_volumes(self, plan: ScratchPlan, progress: ProgressByClaim) -> list[str]:
        """Return the names of the restored claims."""
        verification, claims = self._verification, {item.name: item.obj for item in plan.claims}
        saved = [v for v in self._backup.volumes if v.state == "Saved" and v.name in claims]
        restore = Restore(
            id=verification.id,
            namespace=self._source,
            namespace_uid=verification.namespace_uid,
            user=verification.user,
            created_at=verification.created_at,
            updated_at=verification.updated_at,
            request=RestoreRequest(backup=self._backup.id, to_namespace=self.name),
        )
        volumes = VolumeRestorer(self._context, restore, self._api, self._api)
        await volumes.plan(saved, claims)
        await volumes.run(self._backup, claims, progress)
        return [volume.name for volume in saved]

    async def _with_original_names(self, workloads: Sequence[Item]) -> list[Item]:
        """Return the workloads to start. Raises `Conflict` if a node would not isolate them."""
        api = self._api
        for node in (await api.list(kinds.NODES, {}))[0] if workloads else ():
            marks = annotations_of(node)  # Simulated nodes have neither.
            is_unable = SUPPORTS_LOCAL_VOLUMES in marks and marks.get(ISOLATES_PODS) != "true"
            if is_unable and is_node_ready(node):
                raise Conflict(
                    f"the node {name_of(node)} cannot isolate pods: that needs an agent of this "
                    "release with the built-in pod network"
                )
        domain = ClusterNetworks.from_fields(await api.call("GET", NETWORKS_PATH)).cluster_domain
        addresses = {
            name_of(service): address
            for service in (await api.list(kinds.SERVICES, {}, self.name))[0]
            if (address := service["spec"].get("clusterIP")) and address != "None"
        }
        return [with_original_names(item, addresses, self._source, domain) for item in workloads]
