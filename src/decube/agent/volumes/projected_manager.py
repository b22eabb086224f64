"""Writes the projected volumes of pods, and rewrites each when one of its sources changes.

Like the kubelet's `watchBasedManager`, the agent has one watch for each ConfigMap and Secret in a
volume, because a node may not list them. They share the agent's watch stream. A watch only marks
volumes as stale: each write reads its sources anew, so the agent keeps no Secret in its own memory.

Everything but a plain ConfigMap is written to a tmpfs. A volume that an older agent wrote to the
disk stays there while a container uses it, because that container would not see a new mount.
"""

from __future__ import annotations

import asyncio
import shutil
from collections import ChainMap
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.agent.fs_group import pod_fs_group
from decube.agent.mounts import mount_tmpfs
from decube.agent.references import PodConfigError
from decube.agent.volumes.pod_certificates import PodCertificateManager
from decube.agent.volumes.projected import (
    ProjectedFile,
    ProjectedObjectSelector,
    build_projected_volume_files,
    is_atomic_writer_volume,
    is_volume_populated,
    token_requests_of_volume,
    watched_sources_of_volume,
    write_volume_files_atomically,
)
from decube.agent.volumes.sources import volumes_in_use
from decube.client.kubernetes.informer import Informer
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Denied, Exhausted, Unavailable
from decube.kit.tasks import map_in_batches, run_all, wait_at_most
from decube.kube.metadata import uid_of
from decube.kube.resize import resources_by_container
from decube.kube.watch_stream.views import VERSION_VIEW, version_view

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine, Hashable, Iterator, Mapping
    from datetime import datetime
    from pathlib import Path

    from decube.agent.events import NodeEventRecorder
    from decube.agent.references import PodReferencedObjectReader
    from decube.agent.volumes.pod_directories import PodDirectoryStore
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Pod, Volume

_TOKEN_CHECK_INTERVAL_S: Final = 20.0
"""The shortest-lived token is due two minutes before it expires."""
_RESYNC_INTERVAL_S: Final = 600.0
"""All volumes are rewritten this often, in case the API server rejects their watches."""
_REJECTIONS_MAX: Final = 3
"""A watch can also be rejected briefly while its pod is created or deleted."""
_RETRY_BACKOFF: Final = BackoffPolicy(initial_s=0.5, max_s=10.0)
_CONCURRENT_WRITES: Final = 4
_SIGNER_WAIT_S_MAX: Final = 10.0
"""A new pod waits this long for its certificates before it gets the event `FailedMount`."""


@dataclass(eq=False)
class _ProjectedVolumeState:
    """A pod's projected volume: its spec, its watched sources, and whether it needs a rewrite."""

    pod: Pod
    spec: Volume
    sources: frozenset[ProjectedObjectSelector]
    certificates: list[PodCertificateManager]
    is_stale: bool = True
    last_error: str = ""
    unwatched_sources: set[ProjectedObjectSelector] = field(default_factory=set)
    """Those whose rejected watch has been reported."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class ProjectedVolumeManager:
    """Keeps the `configMap`, `secret`, `downwardAPI` and `projected` volumes of pods up to date."""

    def __init__(
        self,
        api: KubernetesClient,
        directories: PodDirectoryStore,
        references: PodReferencedObjectReader,
        events: NodeEventRecorder,
        clock: Clock,
    ) -> None:
        self._api = api
        self._directories = directories
        self._references = references
        self._events = events
        self._clock = clock
        self._volumes: dict[str, dict[str, _ProjectedVolumeState]] = {}
        """By pod uid and volume name."""
        self._needs_sync = asyncio.Event()

    def track_pod(self, pod: Pod) -> None:
        """Start refreshing a pod's projected volumes, or pass them a newer version of the pod."""
        volumes = self._volumes.setdefault(uid_of(pod), {})
        for spec in filter(is_atomic_writer_volume, volumes_in_use(pod)):
            if spec["name"] not in volumes:
                volumes[spec["name"]] = self._new_projected_volume_state(pod, spec)
                self._needs_sync.set()
        for volume in volumes.values():
            shows_pod = "downwardAPI" in volume.spec or "projected" in volume.spec
            if shows_pod and _mutable_downward_api_fields(
                volume.pod
            ) != _mutable_downward_api_fields(pod):
                self._mark_volume_stale(volume)
            volume.pod = pod

    def _new_projected_volume_state(self, pod: Pod, spec: Volume) -> _ProjectedVolumeState:
        certificates = [
            PodCertificateManager(
                pod, source["podCertificate"], self._api, self._events, self._clock
            )
            for source in spec.get("projected", {}).get("sources") or ()
            if "podCertificate" in source
        ]
        return _ProjectedVolumeState(pod, spec, watched_sources_of_volume(pod, spec), certificates)

    def untrack_pod(self, uid: str) -> None:
        """Stop refreshing a pod's projected volumes. No new write starts after this call."""
        self._references.forget_tokens_of_pod(uid)
        if self._volumes.pop(uid, None):
            self._needs_sync.set()

    async def set_up(self, pod: Pod) -> None:
        """Write the volumes of a pod that has no running container. Raises `DecubeError`."""
        self.track_pod(pod)
        volumes = self._volumes[uid_of(pod)].values()
        for volume in volumes:
            volume.is_stale = False  # `run` need not write it too.
        if managers := [manager for volume in volumes for manager in volume.certificates]:
            outcomes = run_all(*(manager.has_outcome.wait() for manager in managers))
            await wait_at_most(outcomes, _SIGNER_WAIT_S_MAX)
        write = partial(self._fetch_sources_and_write_volume, is_in_use=False)
        async for _, written in map_in_batches(volumes, write, at_once=_CONCURRENT_WRITES):
            written.result()

    @asynccontextmanager
    async def write_volume_if_missing_and_block_updates(
        self, pod: Pod, name: str, *, is_in_use: bool
    ) -> AsyncIterator[None]:
        """Block rewrites of a volume while a container's mount of it is prepared.

        First writes the volume if it is missing, or moves it to a tmpfs if it needs one and is
        unused. Raises `DecubeError`.
        """
        self.track_pod(pod)
        volume = self._volumes[uid_of(pod)][name]
        path = self._directories.volume_path(uid_of(pod), name)
        if not is_volume_populated(path):
            await self._fetch_sources_and_write_volume(volume, is_in_use=False)
        elif not is_in_use and _lacks_required_tmpfs_mount(volume.spec, path):
            with suppress(DecubeError):  # Containers restart without the API server.
                await self._fetch_sources_and_write_volume(volume, is_in_use=False)
        async with volume.lock:
            yield

    async def run(self) -> None:
        """Watch the sources and rewrite stale volumes until cancelled. Raises `Unauthenticated`."""
        running: dict[Hashable, asyncio.Task[None]] = {}
        backoff = Backoff(_RETRY_BACKOFF)
        resynced_s = self._clock.monotonic_s()
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._needs_sync.clear()
                needed = self._source_watch_and_cert_renewal_tasks()
                for source in running.keys() - needed.keys():
                    running.pop(source).cancel()
                for source in needed.keys() - running.keys():
                    running[source] = tasks.create_task(needed[source](), name="volume-source")
                if is_resync := self._clock.monotonic_s() - resynced_s >= self._resync_interval_s:
                    resynced_s = self._clock.monotonic_s()
                for volume in self._all_volumes():
                    volume.is_stale = (
                        volume.is_stale or is_resync or self._needs_token_refresh(volume)
                    )
                if await self._rewrite_stale_volumes():
                    backoff.reset()
                    await wait_at_most(self._needs_sync.wait(), _TOKEN_CHECK_INTERVAL_S)
                else:
                    await wait_at_most(self._needs_sync.wait(), backoff.next_delay_s())

    @property
    def _resync_interval_s(self) -> float:
        return self._api.poll_interval_s(_RESYNC_INTERVAL_S)

    async def renew_credentials(self) -> None:
        """Write new tokens, with the CAs next to them. Raises `Unavailable` if a write fails."""
        for uid in self._volumes:
            self._references.forget_tokens_of_pod(uid)
        volumes = [item for item in self._all_volumes() if any(token_requests_of_volume(item.spec))]
        for volume in volumes:
            volume.is_stale = True
        failed = [item for item in volumes if not await self._try_rewrite_stale_volume(item)]
        if failed:
            raise Unavailable(f"cannot write the token of a pod: {failed[0].last_error}")

    def _source_watch_and_cert_renewal_tasks(
        self,
    ) -> dict[Hashable, Callable[[], Coroutine[None, None, None]]]:
        """Return a task for each volume source: an API watch, or the renewal of a certificate."""
        tasks: dict[Hashable, Callable[[], Coroutine[None, None, None]]] = {}
        for volume in self._all_volumes():
            for source in volume.sources:
                tasks[source] = partial(self._watch_volume_source, source)
            for manager in volume.certificates:
                tasks[manager] = partial(manager.run, partial(self._mark_volume_stale, volume))
        return tasks

    def _all_volumes(self) -> Iterator[_ProjectedVolumeState]:
        return (volume for by_name in self._volumes.values() for volume in by_name.values())

    def _mark_volume_stale(self, volume: _ProjectedVolumeState) -> None:
        volume.is_stale = True
        self._needs_sync.set()

    def _needs_token_refresh(self, volume: _ProjectedVolumeState) -> bool:
        return any(
            self._references.token_requires_refresh(volume.pod, *request)
            for request in token_requests_of_volume(volume.spec)
        )

    async def _watch_volume_source(self, source: ProjectedObjectSelector) -> None:
        """Watch a volume source such as a ConfigMap, and mark its volumes stale on each change.

        Returns once the source is immutable.
        """
        query = {"fieldSelector": source.field_selector}
        # A ClusterTrustBundle reads like one of these that is not immutable.
        informer = Informer(
            self._api, source.kind, query, version_view, source.namespace, view=VERSION_VIEW
        )
        is_initial_list, rejections = True, 0

        def count_rejected_watch(error: DecubeError) -> None:
            nonlocal rejections
            if isinstance(error, (Denied, Exhausted)):
                rejections += 1
                if rejections >= _REJECTIONS_MAX:
                    self._record_failed_watch_event(source, error)

        async with aclosing(informer.changes(count_rejected_watch)) as batches:
            async for changes in batches:
                rejections = 0
                for volume in self._all_volumes() if changes or is_initial_list else ():
                    if source in volume.sources:
                        self._mark_volume_stale(volume)
                is_initial_list = False
                if any(item.get("immutable") for item in informer.objects.values()):
                    return

    def _record_failed_watch_event(
        self, source: ProjectedObjectSelector, error: DecubeError
    ) -> None:
        """Record a `FailedWatch` event, once per volume, when the API server rejects a watch."""
        for volume in self._all_volumes():
            if source in volume.sources and source not in volume.unwatched_sources:
                volume.unwatched_sources.add(source)
                message = (
                    f'volume "{volume.spec["name"]}" follows changes only every '
                    f"{self._resync_interval_s / 60:.0f} minutes, because the server rejects the "
                    f"watch of its {source.kind.kind}: {error.message}"
                )
                self._events.record_pod_event(volume.pod, "FailedWatch", message, is_warning=True)

    async def _rewrite_stale_volumes(self) -> bool:
        """Rewrite the files of all outdated volumes. Return False if any write must be retried."""
        # One iterator for all tasks, so that each takes the next volume.
        stale = iter([volume for volume in self._all_volumes() if volume.is_stale])

        async def run_rewrite_worker() -> bool:
            return all([await self._try_rewrite_stale_volume(volume) for volume in stale])

        return all(await asyncio.gather(*(run_rewrite_worker() for _ in range(_CONCURRENT_WRITES))))

    async def _try_rewrite_stale_volume(self, volume: _ProjectedVolumeState) -> bool:
        """Rewrite a volume's files. On failure, keep the old ones and return False to retry."""
        previous_error = volume.last_error
        try:
            if volume.is_stale:
                await self._fetch_sources_and_write_volume(volume, is_in_use=True)
        except DecubeError as error:
            # The worker reports why a volume cannot be set up in the first place.
            path = self._directories.volume_path(uid_of(volume.pod), volume.spec["name"])
            if error.message != previous_error and is_volume_populated(path):
                message = f'volume "{volume.spec["name"]}" cannot be updated: {error.message}'
                self._events.record_pod_event(volume.pod, "FailedMount", message, is_warning=True)
            return not volume.is_stale
        return True

    async def _fetch_sources_and_write_volume(
        self, volume: _ProjectedVolumeState, *, is_in_use: bool
    ) -> None:
        """Read the sources of a volume, and write its files. Raises `DecubeError`."""
        async with volume.lock:
            pod, uid, volume.is_stale = volume.pod, uid_of(volume.pod), False
            path = self._directories.volume_path(uid, volume.spec["name"])
            try:
                certificates = ChainMap(
                    *(manager.credential_files(path) for manager in volume.certificates)
                )
                files = await build_projected_volume_files(
                    pod, volume.spec, self._references, certificates
                )
                if uid in self._volumes:
                    write = partial(
                        _ensure_tmpfs_and_write_files, volume, path, files, self._clock.now()
                    )
                    await self._directories.run_file_operation_in_thread(
                        uid, partial(write, is_in_use=is_in_use)
                    )
            except DecubeError as error:
                volume.last_error = error.message
                # A missing object or key needs no retry: the watch reports when it appears.
                volume.is_stale = volume.is_stale or not isinstance(error, PodConfigError)
                raise
            volume.last_error = ""


def _ensure_tmpfs_and_write_files(
    volume: _ProjectedVolumeState,
    path: Path,
    files: Mapping[str, ProjectedFile],
    now: datetime,
    *,
    is_in_use: bool,
) -> None:
    """Write a volume's files, first mounting a tmpfs if it needs one and is not in use."""
    if _lacks_required_tmpfs_mount(volume.spec, path) and not (
        is_in_use and is_volume_populated(path)
    ):
        shutil.rmtree(path, ignore_errors=True)
        path.mkdir(parents=True, exist_ok=True)
        mount_tmpfs(path, mode=0o755)
    write_volume_files_atomically(path, files, now, pod_fs_group(volume.pod))


def _lacks_required_tmpfs_mount(spec: Volume, path: Path) -> bool:
    """Return whether a tmpfs must still be mounted for a volume. A `configMap` needs none."""
    return "configMap" not in spec and not path.is_mount()


def _mutable_downward_api_fields(pod: Pod) -> tuple[object, ...]:
    """Return the mutable fields of a pod that its `downwardAPI` files can show."""
    return (
        pod["metadata"].get("labels"),
        pod["metadata"].get("annotations"),
        resources_by_container(pod),
    )
