"""Mounts the CSI volumes of pods, and unmounts them.

A volume is made ready once on this node, and then mounted for each pod. Which pods have it is only
in the files of `places`, so another agent can continue after any step. A driver that is not there,
or fails, delays the start or the end of a pod.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import msgspec
import structlog

from decube.kit.errors import DecubeError, Internal, Unavailable, Unimplemented
from decube.parts.orchestrator.agent.csi.client import GROWS, SETS_GROUP, STAGES
from decube.parts.orchestrator.agent.csi.paths import Places
from decube.parts.orchestrator.agent.csi.registration import Drivers, NodeObjects
from decube.parts.orchestrator.agent.csi.volume_spec import (
    about_pod,
    capability,
    size_to_reach,
    takes_group,
    takes_tokens_as_secrets,
    use_of_claimed,
    use_of_own,
    wanted_tokens,
    wants_renewal,
)
from decube.parts.orchestrator.agent.fs_group import give_to_group
from decube.parts.orchestrator.agent.mounts import share_mounts
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.model.volumes import unique_volume_name
from decube.pb.csi import csi_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.csi.client import Driver
    from decube.parts.orchestrator.agent.csi.paths import Record
    from decube.parts.orchestrator.agent.csi.volume_spec import Use
    from decube.parts.orchestrator.agent.options import AgentOptions
    from decube.parts.orchestrator.agent.references import Claimed, References
    from decube.parts.orchestrator.model.metadata import Object

_REPORT_S: Final = 10.0
_TOKENS: Final = "csi.storage.k8s.io/serviceAccount.tokens"
_log = structlog.get_logger("decube.agent")


class CsiVolumes:
    """The volumes of CSI drivers on a node. All methods can be repeated."""

    def __init__(
        self,
        places: Places,
        drivers: Drivers,
        objects: NodeObjects,
        references: References,
        clock: Clock,
    ) -> None:
        self._places = places
        self._drivers = drivers
        self._objects = objects
        self._references = references
        self._credentials = Credentials(references)
        self._clock = clock
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def run(self) -> None:
        """Correct what the server knows of mounted volumes, until cancelled.

        An agent can end after it has unmounted one, and before it reports that.
        """
        while True:
            try:
                await self._write_in_use()
            except DecubeError as error:
                _log.debug("mounted volumes are reported later", error=error.message)
            await self._clock.sleep(_REPORT_S)

    async def mount_own(self, pod: Object, volume: Object, *, is_renewal: bool = False) -> None:
        """Mount a volume that begins and ends with its pod. Raises `DecubeError`.

        For a running pod, this is a renewal, which only some drivers want.
        """
        driver = await self._references.csi_driver(volume["csi"]["driver"])
        if not is_renewal or wants_renewal(driver):
            use = use_of_own(pod, volume, driver)
            await self._mount(pod, use, driver, is_renewal=is_renewal)

    async def mount_claimed(
        self, pod: Object, claimed: Claimed, *, is_read_only: bool, is_renewal: bool = False
    ) -> None:
        """Mount a persistent volume, and let it grow. Raises `DecubeError`."""
        volume = claimed.volume
        driver = await self._references.csi_driver(volume["spec"]["csi"]["driver"])
        node = pod["spec"]["nodeName"]
        use = use_of_claimed(volume, driver, node, is_read_only=is_read_only)
        if not is_renewal or wants_renewal(driver):
            await self._mount(pod, use, driver, is_renewal=is_renewal)
        if not is_read_only and (size := size_to_reach(claimed)):
            await self._grow(pod["metadata"]["uid"], use, size)
            await self._references.note_size(claimed.claim, size)

    def find(self, uid: str, name: str) -> Path:
        """Return where a pod has a volume. Raises `Unavailable` if it is not mounted."""
        for _, record in self._places.records(uid):
            if record.spec_vol_id == name:
                return self._places.published(uid, record)
        raise Unavailable(f"the volume {name} is not mounted")

    async def _mount(
        self, pod: Object, use: Use, about: Object | None, *, is_renewal: bool
    ) -> None:
        uid, record = pod["metadata"]["uid"], use.record
        async with self._lock(record):
            if is_renewal and not self._places.has(uid, record):
                return  # The pod has ended.
            driver = self._drivers.get(record.driver_name)
            self._places.write(uid, record)
            context = await self._attached(record)
            abilities = await driver.abilities()
            security = pod["spec"].get("securityContext", {})
            group = security.get("fsGroup")
            how = capability(use, abilities, group)
            staged = ""
            if STAGES in abilities and not use.is_ephemeral:
                staged = str(await self._stage(driver, use, how, context))
            place = self._places.published(uid, record)
            place.parent.mkdir(mode=0o750, parents=True, exist_ok=True)
            attributes, secrets = await self._credentials.tokens(pod, about)
            attributes |= use.source.get("volumeAttributes", {}) | about_pod(pod, use, about)
            request = pb.NodePublishVolumeRequest(
                volume_id=record.volume_handle,
                publish_context=context,
                staging_target_path=staged,
                target_path=str(place),
                volume_capability=how,
                readonly=use.is_read_only,
                secrets=secrets | await self._credentials.secret(use.publish_secret),
                volume_context=attributes,
            )
            await driver.publish(request)
            if group is not None and SETS_GROUP not in abilities and takes_group(use, about):
                is_checked = security.get("fsGroupChangePolicy") == "OnRootMismatch"
                await _give_to_group(place, group, is_checked=is_checked)

    async def _attached(self, record: Record) -> dict[str, str]:
        """Return what the driver has to know about an attached volume. Raises `Unavailable`."""
        if not record.attachment_id:
            return {}
        # Before the volume is used here, so that it is not detached in between.
        await self._write_in_use()
        found = await self._references.attachment(record.attachment_id)
        status = found.get("status", {})
        if not status.get("attached") or "deletionTimestamp" in found["metadata"]:
            reason = status.get("attachError", {}).get("message", "")
            text = f"the volume {record.spec_vol_id} is not attached to this node yet"
            raise Unavailable(f"{text}: {reason}" if reason else text)
        context: dict[str, str] = status.get("attachmentMetadata", {})
        return context

    async def _stage(
        self, driver: Driver, use: Use, how: pb.VolumeCapability, context: dict[str, str]
    ) -> Path:
        """Make a volume ready for all pods of this node."""
        place = self._places.staged(use.record)
        place.parent.mkdir(mode=0o750, parents=True, exist_ok=True)
        with suppress(FileExistsError):  # not looked at: a mounted file server can be silent
            place.mkdir(mode=0o750)
        request = pb.NodeStageVolumeRequest(
            volume_id=use.record.volume_handle,
            publish_context=context,
            staging_target_path=str(place),
            volume_capability=how,
            secrets=await self._credentials.secret(use.stage_secret),
            volume_context=use.source.get("volumeAttributes", {}),
        )
        await driver.stage(request)
        return place

    async def _grow(self, uid: str, use: Use, size: str) -> None:
        """Let a mounted volume reach a size."""
        record = use.record
        async with self._lock(record):
            driver = self._drivers.get(record.driver_name)
            abilities = await driver.abilities()
            if GROWS not in abilities:
                raise Unimplemented(f"the CSI driver {record.driver_name} enlarges no volumes here")
            staged = self._places.staged(record) if STAGES in abilities else ""
            await driver.expand(
                pb.NodeExpandVolumeRequest(
                    volume_id=record.volume_handle,
                    volume_path=str(self._places.published(uid, record)),
                    capacity_range=pb.CapacityRange(required_bytes=parse_quantity(size).value),
                    staging_target_path=str(staged),
                    volume_capability=capability(use, abilities, None),
                    secrets=await self._credentials.secret(use.growth_secret),
                )
            )

    async def unmount(self, uid: str) -> None:
        """Unmount all volumes of a pod that has ended. Raises `DecubeError`."""
        for _, record in list(self._places.records(uid)):
            async with self._lock(record):
                driver = self._drivers.get(record.driver_name)
                place = self._places.published(uid, record)
                await driver.unpublish(record.volume_handle, place)
                _remove_empty(place)
                is_last = not any(
                    other != uid and _is_same(one, record) for other, one in self._places.records()
                )
                if is_last and STAGES in await driver.abilities():
                    await self._unstage(driver, record)
                self._places.remove(uid, record)
            if record.attachment_id:
                await self._write_in_use()

    async def _unstage(self, driver: Driver, record: Record) -> None:
        place = self._places.staged(record)
        if place.parent.exists():
            await driver.unstage(record.volume_handle, place)
            _remove_empty(place)
            _remove_empty(place.parent)

    def pods(self) -> set[str]:
        """Return the ids of the pods that have volumes."""
        return {uid for uid, _ in self._places.own_records()}

    async def _write_in_use(self) -> None:
        names = {
            unique_volume_name(one.volume_handle, one.driver_name)
            for _, one in self._places.own_records()
            if one.attachment_id
        }
        await self._objects.write_in_use(sorted(names))

    def _lock(self, record: Record) -> asyncio.Lock:
        """Return the lock of a volume: drivers refuse two calls for one at a time."""
        name = f"{record.driver_name}/{record.volume_handle}"
        return self._locks.setdefault(name, asyncio.Lock())


def _is_same(one: Record, other: Record) -> bool:
    return (one.driver_name, one.volume_handle) == (other.driver_name, other.volume_handle)


def _remove_empty(place: Path) -> None:
    """Remove what a driver has left. Nothing goes that is still mounted or has content."""
    with suppress(OSError):
        if place.is_dir():
            place.rmdir()
        elif not place.stat().st_size:
            place.unlink()


async def _give_to_group(place: Path, group: int, *, is_checked: bool) -> None:
    try:
        await asyncio.to_thread(give_to_group, place, group, is_checked=is_checked)
    except OSError as error:
        text = f"the files of a volume cannot get the group {group}: {error.strerror}"
        raise Internal(text) from error


class Credentials:
    """Reads them when they are needed. All methods raise `DecubeError`."""

    def __init__(self, references: References) -> None:
        self._references = references

    async def secret(self, place: tuple[str, str] | None) -> dict[str, str]:
        """Return the values of a Secret, if a volume names one."""
        return {} if place is None else await self._references.secret_texts(place)

    async def tokens(
        self, pod: Object, driver: Object | None
    ) -> tuple[dict[str, str], dict[str, str]]:
        """Return the tokens of a pod that a driver wants, as attributes or as secrets."""
        found = {}
        for audience, seconds in wanted_tokens(driver):
            token = await self._references.token(pod, audience, seconds)
            found[audience] = {"token": token.text, "expirationTimestamp": token.expires}
        if not found:
            return {}, {}
        given = {_TOKENS: msgspec.json.encode(found).decode()}
        return ({}, given) if takes_tokens_as_secrets(driver) else (given, {})


class Csi:
    """The drivers of a node, and their volumes."""

    def __init__(
        self, api: KubernetesClient, references: References, options: AgentOptions, clock: Clock
    ) -> None:
        places, objects = Places(options.kubelet), NodeObjects(api, options.name)
        places.create()
        try:
            share_mounts(places.root)
        except OSError as error:
            _log.warning("CSI drivers in pods cannot mount volumes", error=str(error))
        self._drivers = Drivers(places.registry, objects, clock)
        self.volumes = CsiVolumes(places, self._drivers, objects, references, clock)

    async def run(self) -> None:
        """Follow the drivers, and report their volumes, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._drivers.run(), name="agent-csi-drivers")
            tasks.create_task(self.volumes.run(), name="agent-csi-volumes")
