"""Mounts and unmounts the CSI volumes of pods, like the kubelet's CSI volume plugin.

A volume is staged once on the node, and published for each pod. The only state is in the
`vol_data.json` files, so a restarted agent can resume at any point. A missing or failing driver
delays the start or the termination of a pod.

Only calls that may have had an effect are undone: a driver that rejects a volume, for example
because it does not exist, would also reject its unmount for ever.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import msgspec
import structlog

from decube.agent.csi.client import (
    EXPAND_VOLUME,
    STAGE_UNSTAGE_VOLUME,
    VOLUME_MOUNT_GROUP,
    is_final_error,
)
from decube.agent.csi.paths import CsiDirectoryLayout, CsiVolumeData
from decube.agent.csi.registration import CsiDriverRegistry, CsiNodeWriter
from decube.agent.csi.volume_spec import (
    csi_spec_from_inline_volume,
    csi_spec_from_pv,
    driver_token_requests,
    needs_expansion_on_each_node,
    passes_tokens_in_csi_secrets,
    pod_info_volume_attributes,
    requires_republish,
    supports_fs_group,
    volume_capability,
)
from decube.agent.fs_group import apply_fs_group
from decube.agent.mounts import is_mount_point, make_mount_shared
from decube.kit.errors import DecubeError, Internal, Unavailable, Unimplemented
from decube.kit.presence import directory_exists, path_exists
from decube.kube.metadata import is_terminating, name_of, uid_of
from decube.kube.quantities import parse_quantity
from decube.kube.volumes import csi_volume_name_in_node_status
from decube.pb.csi import csi_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

    from decube.agent.csi.client import CsiDriverClient
    from decube.agent.csi.registration import RegisterDevicePlugin
    from decube.agent.csi.volume_spec import CsiVolumeSpec
    from decube.agent.options import AgentOptions
    from decube.agent.references import ClaimWithBoundVolume, PodReferencedObjectReader
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import CSIDriver, PersistentVolume, Pod, Volume

_RESYNC_INTERVAL_S: Final = 10.0
_TOKENS_KEY: Final = "csi.storage.k8s.io/serviceAccount.tokens"
_log = structlog.get_logger("decube.agent")


class CsiMounter:
    """Stages, publishes, expands and unmounts CSI volumes. All methods are idempotent."""

    def __init__(
        self,
        paths: CsiDirectoryLayout,
        drivers: CsiDriverRegistry,
        node_writer: CsiNodeWriter,
        references: PodReferencedObjectReader,
        clock: Clock,
    ) -> None:
        self._paths = paths
        self._drivers = drivers
        self._node_writer = node_writer
        self._references = references
        self._clock = clock
        self._mounted_sizes: dict[tuple[str, str], str] = {}
        """The size that this node has last seen or set, by pod uid and PersistentVolume."""
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def run(self) -> None:
        """Keep the Node's `status.volumesInUse` in line with the mounts, until cancelled."""
        # A previous agent may have exited between unmounting a volume and reporting that.
        while True:
            try:
                await self._report_volumes_in_use()
            except DecubeError as error:
                _log.debug("cannot update volumesInUse", error=error.message)
            await self._clock.sleep(_RESYNC_INTERVAL_S)

    async def mount_inline_volume(
        self, pod: Pod, volume: Volume, *, is_remount: bool = False
    ) -> None:
        """Mount an inline `csi` volume. Raises `DecubeError`.

        With `is_remount`, publishes the volume again only if its driver has `requiresRepublish`.
        """
        driver = await self._references.get_csi_driver(volume["csi"]["driver"])
        if not is_remount or requires_republish(driver):
            spec = csi_spec_from_inline_volume(pod, volume, driver)
            await self._stage_and_publish_volume(pod, spec, driver, is_remount=is_remount)

    async def mount_persistent_volume(
        self, pod: Pod, volume: PersistentVolume, *, is_read_only: bool, is_remount: bool = False
    ) -> None:
        """Mount a PersistentVolume. Raises `DecubeError`."""
        driver = await self._references.get_csi_driver(volume["spec"]["csi"]["driver"])
        node = pod["spec"]["nodeName"]
        spec = csi_spec_from_pv(volume, driver, node, is_read_only=is_read_only)
        if not is_remount or requires_republish(driver):
            await self._stage_and_publish_volume(pod, spec, driver, is_remount=is_remount)

    def mounted_target_path(self, uid: str, name: str) -> Path:
        """Return the target path of a pod's volume. Raises `Unavailable` if it is not mounted."""
        if record := self._paths.read_volume_data_file(uid, name):
            return self._paths.target_path(uid, record)
        raise Unavailable(f"the volume {name} is not mounted")

    async def _stage_and_publish_volume(
        self,
        pod: Pod,
        spec: CsiVolumeSpec,
        csi_driver: CSIDriver | None,
        *,
        is_remount: bool,
    ) -> None:
        uid, record = uid_of(pod), spec.record
        async with self._volume_lock(record):
            saved = self._paths.read_volume_data_file(uid, record.spec_vol_id)
            if is_remount and saved is None:
                return  # The pod has terminated.
            driver = self._drivers.get_client_or_raise(record.driver_name)
            if saved is None:
                saved = msgspec.structs.replace(record, is_unpublished=True)
                self._paths.write_volume_data_file(uid, saved)
            context = await self._mark_in_use_and_get_publish_context(record)
            capabilities = await driver.node_get_capabilities()
            fs_group = pod["spec"].get("securityContext", {}).get("fsGroup")
            capability = volume_capability(spec, capabilities, fs_group)
            staging_path = ""
            if STAGE_UNSTAGE_VOLUME in capabilities and not spec.is_ephemeral:
                staging_path = str(await self._stage_volume(driver, spec, capability, context))
            target_path = self._paths.target_path(uid, record)
            target_path.parent.mkdir(mode=0o750, parents=True, exist_ok=True)
            attributes, secrets = await self._service_account_tokens_for_driver(pod, csi_driver)
            attributes |= pod_info_volume_attributes(pod, spec, csi_driver)
            request = pb.NodePublishVolumeRequest(
                volume_id=record.volume_handle,
                publish_context=context,
                staging_target_path=staging_path,
                target_path=str(target_path),
                volume_capability=capability,
                readonly=spec.is_read_only,
                secrets=await self._references.get_decoded_secret_data(spec.publish_secret)
                | secrets,
                volume_context=spec.source.get("volumeAttributes", {}) | attributes,
            )
            if saved.is_unpublished:
                self._paths.write_volume_data_file(uid, record)
            try:
                await driver.node_publish_volume(request)
            except DecubeError as error:
                if saved.is_unpublished and _has_mount_definitely_failed(error, target_path):
                    self._paths.write_volume_data_file(uid, saved)
                raise
            if (
                fs_group is not None
                and VOLUME_MOUNT_GROUP not in capabilities
                and supports_fs_group(spec, csi_driver)
            ):
                await _apply_fs_group(target_path, pod)

    async def _service_account_tokens_for_driver(
        self, pod: Pod, driver: CSIDriver | None
    ) -> tuple[dict[str, str], dict[str, str]]:
        """Fetch a pod's service account tokens for a CSIDriver's `tokenRequests`.

        Returns (volume attributes, secrets); `serviceAccountTokenInSecrets` selects which holds
        them.
        """
        tokens = {}
        for audience, expiration_s in driver_token_requests(driver):
            token = await self._references.get_service_account_token(pod, audience, expiration_s)
            tokens[audience] = {
                "token": token.token,
                "expirationTimestamp": token.expiration_timestamp,
            }
        if not tokens:
            return {}, {}
        entry = {_TOKENS_KEY: msgspec.json.encode(tokens).decode()}
        return ({}, entry) if passes_tokens_in_csi_secrets(driver) else (entry, {})

    async def _mark_in_use_and_get_publish_context(self, record: CsiVolumeData) -> dict[str, str]:
        """Return a VolumeAttachment's `attachmentMetadata`. Raises `Unavailable` if unattached."""
        if not record.attachment_id:
            return {}
        # Report `volumesInUse` first, so that the volume is not detached during the mount.
        await self._report_volumes_in_use()
        attachment = await self._references.get_volume_attachment_or_empty(record.attachment_id)
        status = attachment.get("status", {})
        if not status.get("attached") or is_terminating(attachment):
            reason = status.get("attachError", {}).get("message", "")
            message = f"the volume {record.spec_vol_id} is not attached to this node yet"
            raise Unavailable(f"{message}: {reason}" if reason else message)
        return status.get("attachmentMetadata", {})

    async def _stage_volume(
        self,
        driver: CsiDriverClient,
        spec: CsiVolumeSpec,
        capability: pb.VolumeCapability,
        context: dict[str, str],
    ) -> Path:
        """Mount a volume once for the node with `NodeStageVolume`, and return the staging path."""
        staging_path = self._paths.staging_path(spec.record)
        request = pb.NodeStageVolumeRequest(
            volume_id=spec.record.volume_handle,
            publish_context=context,
            staging_target_path=str(staging_path),
            volume_capability=capability,
            secrets=await self._references.get_decoded_secret_data(spec.stage_secret),
            volume_context=spec.source.get("volumeAttributes", {}),
        )
        was_staged = self._is_volume_possibly_staged(spec.record)
        _create_staging_directories(staging_path)
        try:
            await driver.node_stage_volume(request)
        except DecubeError as error:
            if not was_staged and _has_mount_definitely_failed(error, staging_path):
                _remove_staging_directories(staging_path)
            raise
        return staging_path

    async def expand_volume(self, pod: Pod, volume: PersistentVolume, size: str) -> None:
        """Expand the filesystem of a mounted volume. Raises `DecubeError`."""
        spec = csi_spec_from_pv(volume, None, pod["spec"]["nodeName"], is_read_only=False)
        uid, record = uid_of(pod), spec.record
        async with self._volume_lock(record):
            driver = self._drivers.get_client_or_raise(record.driver_name)
            capabilities = await driver.node_get_capabilities()
            if EXPAND_VOLUME not in capabilities:
                raise Unimplemented(f"the CSI driver {record.driver_name} cannot expand volumes")
            is_staged = STAGE_UNSTAGE_VOLUME in capabilities
            staging_path = self._paths.staging_path(record) if is_staged else ""
            await driver.node_expand_volume(
                pb.NodeExpandVolumeRequest(
                    volume_id=record.volume_handle,
                    volume_path=str(self._paths.target_path(uid, record)),
                    capacity_range=pb.CapacityRange(required_bytes=parse_quantity(size).value),
                    staging_target_path=str(staging_path),
                    volume_capability=volume_capability(spec, capabilities, None),
                    secrets=await self._references.get_decoded_secret_data(spec.expand_secret),
                )
            )
            self._mounted_sizes[uid, record.spec_vol_id] = size

    async def expand_read_write_many_volume(self, pod: Pod, bound: ClaimWithBoundVolume) -> None:
        """Repeat another node's expansion of a `ReadWriteMany` volume. Raises `DecubeError`."""
        size = bound.claim["status"].get("capacity", {}).get("storage")
        if not size or not needs_expansion_on_each_node(bound.claim):
            return
        key = (uid_of(pod), name_of(bound.volume))
        mounted_size = self._mounted_sizes.setdefault(key, size)
        if parse_quantity(size).nano > parse_quantity(mounted_size).nano:
            with suppress(Unimplemented):  # The driver's controller has done it all.
                await self.expand_volume(pod, bound.volume, size)
            self._mounted_sizes[key] = size

    async def unmount_pod_volumes(self, uid: str) -> None:
        """Unpublish a pod's volumes, and unstage the unused ones. Raises `DecubeError`."""
        errors = []
        for _, record in list(self._paths.read_volume_data_files(uid)):
            try:
                await self._unpublish_and_unstage_volume(uid, record)
            except DecubeError as error:  # Other nodes may be waiting for the other volumes.
                errors.append(error)
        if errors:
            raise errors[0]

    async def _unpublish_and_unstage_volume(self, uid: str, record: CsiVolumeData) -> None:
        async with self._volume_lock(record):
            target_path = self._paths.target_path(uid, record)
            if not record.is_unpublished:
                driver = self._drivers.get_client_or_raise(record.driver_name)
                await driver.node_unpublish_volume(record.volume_handle, target_path)
            _remove_empty_mount_point(target_path)
            staging_path = self._paths.staging_path(record)
            is_last = not any(
                (user_uid, used) != (uid, record) and self._paths.staging_path(used) == staging_path
                for user_uid, used in self._paths.read_volume_data_files()
            )
            if is_last and self._is_volume_possibly_staged(record):
                await self._unstage_volume(record)
            self._paths.remove_volume_data_file(uid, record)
            self._mounted_sizes.pop((uid, record.spec_vol_id), None)
        if record.attachment_id:
            await self._report_volumes_in_use()

    async def _unstage_volume(self, record: CsiVolumeData) -> None:
        driver = self._drivers.get_client_or_raise(record.driver_name)
        staging_path = self._paths.staging_path(record)
        if STAGE_UNSTAGE_VOLUME in await driver.node_get_capabilities():
            try:
                await driver.node_unstage_volume(record.volume_handle, staging_path)
            except DecubeError:
                # The driver may have removed the directory, which the retry looks for.
                with suppress(OSError):
                    _create_staging_directories(staging_path)
                raise
        _remove_staging_directories(staging_path)

    def _is_volume_possibly_staged(self, record: CsiVolumeData) -> bool:
        path = self._paths.staging_path(record)
        # Block volumes share the parent. `stat` of a dead network filesystem would hang.
        return path_exists(path.parent) and (not record.is_block or path in path.parent.iterdir())

    def uids_of_pods_with_volumes(self) -> set[str]:
        """Return the uids of the pods that have CSI volumes."""
        return {uid for uid, _ in self._paths.list_volumes_mounted_by_agent()}

    async def _report_volumes_in_use(self) -> None:
        names = {
            csi_volume_name_in_node_status(record.volume_handle, record.driver_name)
            for _, record in self._paths.list_volumes_mounted_by_agent()
            if record.attachment_id
        }
        await self._node_writer.write_volumes_in_use(sorted(names))

    def _volume_lock(self, record: CsiVolumeData) -> asyncio.Lock:
        """Return the lock of a volume: drivers reject concurrent calls for the same volume."""
        name = f"{record.driver_name}/{record.volume_handle}"
        return self._locks.setdefault(name, asyncio.Lock())


def _has_mount_definitely_failed(error: DecubeError, path: Path) -> bool:
    return is_final_error(error) and not is_mount_point(path)


def _create_staging_directories(staging_path: Path) -> None:
    staging_path.parent.mkdir(mode=0o750, parents=True, exist_ok=True)
    with suppress(FileExistsError):  # No `stat`: it hangs on a dead network filesystem.
        staging_path.mkdir(mode=0o750)


def _remove_staging_directories(staging_path: Path) -> None:
    _remove_empty_mount_point(staging_path)
    _remove_empty_mount_point(staging_path.parent)


def _remove_empty_mount_point(path: Path) -> None:
    """Remove a leftover mount point, unless it is still mounted or has content."""
    with suppress(OSError):
        if directory_exists(path):
            path.rmdir()
        elif not path.stat().st_size:
            path.unlink()


async def _apply_fs_group(path: Path, pod: Pod) -> None:
    try:
        await asyncio.to_thread(apply_fs_group, path, pod)
    except OSError as error:
        message = f"the files of a volume cannot get the pod's fsGroup: {error.strerror}"
        raise Internal(message) from error


class CsiVolumePlugin:
    """The agent's CSI support: it holds the registry of drivers and the volume mounter."""

    def __init__(
        self,
        api: KubernetesClient,
        references: PodReferencedObjectReader,
        options: AgentOptions,
        register_device_plugin: RegisterDevicePlugin,
        clock: Clock,
    ) -> None:
        paths, node_writer = CsiDirectoryLayout(options.kubelet), CsiNodeWriter(api, options.name)
        paths.create_directories()
        try:
            make_mount_shared(paths.root)
        except OSError as error:
            _log.warning("CSI drivers in pods cannot mount volumes", error=str(error))
        self.node_writer = node_writer
        self._drivers = CsiDriverRegistry(
            paths.registry, node_writer, register_device_plugin, clock
        )
        self.volumes = CsiMounter(paths, self._drivers, node_writer, references, clock)

    async def run(self) -> None:
        """Register drivers and report the volumes in use, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._drivers.run(), name="agent-csi-drivers")
            tasks.create_task(self.volumes.run(), name="agent-csi-volumes")
