"""Prepares the volumes of pods, keeps their files up to date, and removes what is left of them."""

from __future__ import annotations

import asyncio
import os
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import structlog

from decube.containers.types import Mount
from decube.kit.errors import DecubeError, Internal, system_reason
from decube.parts.orchestrator.agent.fs_group import give_to_group
from decube.parts.orchestrator.agent.mounts import mount_memory, mounts_in, unmount
from decube.parts.orchestrator.agent.references import NotConfigured
from decube.parts.orchestrator.agent.runtime.dns import hosts_file
from decube.parts.orchestrator.agent.volumes.projected import contents_of, write_files
from decube.parts.orchestrator.agent.volumes.sources import (
    claim_of,
    has_contents,
    inside,
    is_read_only,
    make_places,
    part_of,
    prepare_path,
)
from decube.parts.orchestrator.model.local_volumes import is_local
from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.csi.mounter import CsiVolumes
    from decube.parts.orchestrator.agent.events import Events
    from decube.parts.orchestrator.agent.references import References
    from decube.parts.orchestrator.agent.volumes.local import LocalVolumes
    from decube.parts.orchestrator.model.metadata import Object


_REFRESH_S: Final = 60.0
_MESSAGE_BYTES_MAX: Final = 4096
_HOSTS, _MESSAGES = "hosts", "messages"
_log = structlog.get_logger("decube.agent")


class Volumes:
    """The volumes of a node. Those that pods share with others stay."""

    def __init__(  # noqa: PLR0913 - the kinds of volumes
        self,
        directory: Path,
        references: References,
        csi: CsiVolumes,
        events: Events,
        clock: Clock,
        *,
        local: LocalVolumes,
    ) -> None:
        self._directory = directory / "pods"
        self._local = local
        self._references = references
        self.csi = csi
        self._events = events
        self._clock = clock
        self._pods: dict[str, Object] = {}
        self._claims: dict[str, dict[str, Object]] = {}
        """The volumes of each pod's claims, so that its containers restart without the server."""
        self._writing: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._directory.mkdir(parents=True, exist_ok=True)
        self._directory.chmod(0o700)  # Other users of the machine must not read Secrets.

    async def run(self) -> None:
        """Keep the volumes of running pods up to date until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_contents(), name="agent-contents")
            tasks.create_task(self._keep_mounted(), name="agent-mounted")

    async def _keep_contents(self) -> None:
        """Write changed ConfigMaps, Secrets and tokens into running pods."""
        while True:
            await self._clock.sleep(_REFRESH_S)
            for pod in list(self._pods.values()):
                await self._update(pod)

    async def _keep_mounted(self) -> None:
        """Let drivers renew and enlarge their volumes. One that hangs delays no ConfigMap."""
        while True:
            await self._clock.sleep(_REFRESH_S)
            for pod in list(self._pods.values()):
                for volume in pod["spec"].get("volumes", ()):
                    try:
                        await self._mount(pod, volume, is_renewal=True)
                    except DecubeError as error:
                        text = f'volume "{volume["name"]}" cannot be renewed: {error.message}'
                        self._events.record(pod, "FailedMount", text, is_warning=True)

    async def adopt(self, pod: Object) -> None:
        """Keep the files of a running pod up to date, also if another agent has started it."""
        uid = pod["metadata"]["uid"]
        before, self._pods[uid] = self._pods.get(uid), pod
        if before is None or (_shows_itself(pod) and _marks(before) != _marks(pod)):
            await self._update(pod)

    def pods(self) -> set[str]:
        """Return the ids of the pods that have files or volumes here."""
        return {place.name for place in _entries(self._directory)} | self.csi.pods()

    async def _update(self, pod: Object) -> None:
        uid, name = pod["metadata"]["uid"], pod["metadata"]["name"]
        try:
            async with self._lock(uid):
                if uid in self._pods:  # It can have been removed since, or have changed.
                    await self._write_contents(self._pods[uid])
        except (DecubeError, OSError) as error:
            _log.warning("a volume cannot be updated", pod=name, error=str(error))

    def _lock(self, uid: str) -> asyncio.Lock:
        return self._writing.setdefault(uid, asyncio.Lock())

    async def prepare(self, pod: Object) -> None:
        """Create the volumes of a pod. Can be repeated. Raises `DecubeError`."""
        uid, group = pod["metadata"]["uid"], _group_of(pod)
        try:
            for volume in pod["spec"].get("volumes", ()):
                if "hostPath" in volume:
                    prepare_path(volume["hostPath"])
                elif "emptyDir" in volume:
                    await asyncio.to_thread(self._make_empty, pod, volume, group)
                else:
                    await self._mount(pod, volume)
            async with self._lock(uid):
                await self._write_contents(pod)
        except OSError as error:
            raise Internal(f"{error.filename}: {system_reason(error)}") from error
        self._pods[uid] = pod

    async def _mount(self, pod: Object, volume: Object, *, is_renewal: bool = False) -> None:
        """Mount a volume if a driver does that, or renew it."""
        if "csi" in volume:
            await self.csi.mount_own(pod, volume, is_renewal=is_renewal)
        elif claim := claim_of(pod, volume):
            found = await self._references.claimed(pod["metadata"]["namespace"], claim)
            if "csi" in found.volume["spec"]:
                await self.csi.mount_claimed(
                    pod, found, is_read_only=is_read_only(volume), is_renewal=is_renewal
                )
            elif not is_renewal:
                await self._make_local(pod, volume, found.volume)

    async def _make_local(self, pod: Object, volume: Object, persistent: Object) -> None:
        """Prepare a persistent volume that is a directory of this machine."""
        if is_local(persistent):
            await self._local.prepare(persistent["metadata"]["name"], pod["metadata"]["uid"])
        path = self._directory_of(persistent)
        security = pod["spec"].get("securityContext", {})
        is_owned = "local" in persistent["spec"] or is_local(persistent)
        if "fsGroup" in security and is_owned and not is_read_only(volume):
            is_checked = security.get("fsGroupChangePolicy") == "OnRootMismatch"
            await asyncio.to_thread(give_to_group, path, security["fsGroup"], is_checked=is_checked)

    async def _write_contents(self, pod: Object) -> None:
        for volume in pod["spec"].get("volumes", ()):
            if has_contents(volume):
                files = await contents_of(pod, volume, self._references)
                place, now = self.place(pod, volume["name"]), self._clock.now()
                await asyncio.to_thread(write_files, place, files, now, _group_of(pod))

    def _make_empty(self, pod: Object, volume: Object, group: int) -> None:
        """Create an empty directory, on the disk or in memory."""
        if volume["emptyDir"].get("medium", "") not in ("", "Memory"):
            medium = volume["emptyDir"]["medium"]
            raise NotConfigured(f"volume {volume['name']}: this node does not support {medium}")
        place = self.place(pod, volume["name"])
        place.mkdir(parents=True, exist_ok=True)
        place.chmod(0o777)
        if volume["emptyDir"].get("medium") == "Memory" and not place.is_mount():
            limit = parse_quantity(str(volume["emptyDir"].get("sizeLimit", "0"))).value
            try:
                mount_memory(place, limit)
            except OSError as error:
                text = f"a volume in memory cannot be created: {error.strerror}"
                raise Internal(text) from error
        if group >= 0:
            os.chown(place, -1, group)
            place.chmod(0o2777)

    async def mounts(
        self, pod: Object, container: Object, environment: Mapping[str, str]
    ) -> tuple[Mount, ...]:
        """Return the files that a container gets. Raises `NotConfigured`."""
        volumes = {one["name"]: one for one in pod["spec"].get("volumes", ())}
        found: list[Mount] = []
        for mount in container.get("volumeMounts", ()):
            volume = volumes[mount["name"]]
            source = await self._source(pod, volume)

            found.append(
                Mount(
                    path=mount["mountPath"],
                    source=str(inside(source, part_of(mount, environment))),
                    is_read_only=bool(mount.get("readOnly")) or is_read_only(volume),
                    propagation=mount.get("mountPropagation") or "None",
                )
            )
        for device in container.get("volumeDevices", ()):
            volume = volumes[device["name"]]
            source = await self._source(pod, volume)
            found.append(
                Mount(
                    path=device["devicePath"],
                    source=str(source),
                    is_read_only=is_read_only(volume),
                    is_device=True,
                )
            )
        paths = {mount.path for mount in found}
        found += [one for one in self._usual(pod, container) if one.path not in paths]
        for mount, outer in zip(container.get("volumeMounts", ()), found, strict=False):
            if has_contents(volumes[mount["name"]]):
                make_places(outer, found)
        return tuple(found)

    def _usual(self, pod: Object, container: Object) -> list[Mount]:
        """Return `/etc/hosts`, and the file in which a container leaves a last message."""
        own = self._directory / pod["metadata"]["uid"]
        message = own / _MESSAGES / container["name"]
        message.parent.mkdir(parents=True, exist_ok=True)
        message.write_bytes(b"")
        message.chmod(0o666)
        path = container.get("terminationMessagePath", "/dev/termination-log")
        hosts, text = own / _HOSTS, hosts_file(pod)
        if not hosts.exists() or hosts.read_text("utf-8", "replace") != text:  # Others read it.
            hosts.write_text(text)
            hosts.chmod(0o644)
        return [Mount(path=path, source=str(message)), Mount(path="/etc/hosts", source=str(hosts))]

    def message_of(self, uid: str, container: str) -> str:
        """Return the last message of a container that has ended."""
        try:
            with (self._directory / uid / _MESSAGES / container).open("rb") as file:
                return file.read(_MESSAGE_BYTES_MAX).decode(errors="replace")
        except FileNotFoundError:
            return ""

    async def release(self, pod: Object) -> None:
        """Remove the volumes that only this pod had. Raises `DecubeError`."""
        uid = pod["metadata"]["uid"]
        await self.csi.unmount(uid)
        self._pods.pop(uid, None)
        self._claims.pop(uid, None)
        async with self._lock(uid):
            await asyncio.to_thread(remove_volumes, self._directory / uid)

    async def _source(self, pod: Object, volume: Object) -> Path:
        """Return where a volume is. Raises `NotConfigured`."""
        if "hostPath" in volume:
            return Path(str(volume["hostPath"]["path"]))
        if "emptyDir" in volume or has_contents(volume):
            return self.place(pod, volume["name"])
        if "csi" in volume:
            return self.csi.find(pod["metadata"]["uid"], volume["name"])
        if claim := claim_of(pod, volume):
            return await self._claimed(pod, claim)
        kind = next((name for name in volume if name != "name"), "none")
        raise NotConfigured(f"volume {volume['name']}: this node does not support {kind}")

    async def _claimed(self, pod: Object, claim: str) -> Path:
        """Return the directory of a persistent volume."""
        known = self._claims.setdefault(pod["metadata"]["uid"], {})
        if claim not in known:
            _, known[claim] = await self._references.claimed(pod["metadata"]["namespace"], claim)
        volume = known[claim]
        if "csi" in volume["spec"]:
            return self.csi.find(pod["metadata"]["uid"], volume["metadata"]["name"])
        if is_local(volume) and not self._local.exists(volume["metadata"]["name"]):
            # It has vanished under a running pod, and can have been recreated since.
            await self._local.prepare(volume["metadata"]["name"], pod["metadata"]["uid"])
        return self._directory_of(volume)

    def _directory_of(self, volume: Object) -> Path:
        """Return the directory of a persistent volume without a driver. Raises `NotConfigured`."""
        name, spec = volume["metadata"]["name"], volume["spec"]
        if is_local(volume):
            return self._local.directory(name)
        if not (found := spec.get("local") or spec.get("hostPath")):
            text = f"volume {name}: this node supports only the kinds csi, local and hostPath"
            raise NotConfigured(text)
        path = Path(str(found["path"]))
        if "local" not in spec:
            prepare_path(found)
        elif not path.exists():  # The runtime would create an empty directory.
            raise NotConfigured(f'volume {name}: path "{path}" does not exist')
        return path

    def place(self, pod: Object, name: str) -> Path:
        """Return the directory of a volume that only this pod has."""
        return self._directory / str(pod["metadata"]["uid"]) / "volumes" / name


def _entries(directory: Path) -> list[Path]:
    return list(directory.iterdir()) if directory.exists() else []


def _shows_itself(pod: Object) -> bool:
    """Return whether a volume can have labels or annotations of the pod."""
    return any("downwardAPI" in one or "projected" in one for one in pod["spec"].get("volumes", ()))


def _marks(pod: Object) -> tuple[object, object]:
    return pod["metadata"].get("labels"), pod["metadata"].get("annotations")


def _group_of(pod: Object) -> int:
    group: int = pod["spec"].get("securityContext", {}).get("fsGroup", -1)
    return group


def remove_volumes(directory: Path) -> None:
    """Remove the directory of a pod. The files of what is mounted below it stay.

    A privileged container can have mounted another file system inside a volume.
    """
    for path in mounts_in(directory):
        unmount(path)
    if not mounts_in(directory):
        shutil.rmtree(directory, ignore_errors=True)
