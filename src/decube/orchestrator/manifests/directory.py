"""Applies a directory of manifests at the start of a server, and each file when it changes.

An object that fails does not stop the others, and is tried again with backoff: its namespace or
definition may be on its way. Nothing is ever deleted.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.documents.manifests import MANIFEST_SUFFIXES
from decube.kit.errors import DecubeError, Invalid, system_reason
from decube.kit.text import join_abbreviated
from decube.kit.watched_directory import WatchedDirectory
from decube.kube.charts.specs import CHARTS_GROUP, is_helm_chart
from decube.kube.errors import StatusError
from decube.kube.events import EventRecorder, EventType, InvolvedObject, PendingEvent
from decube.orchestrator.manifests.applying import (
    FIELD_MANAGER,
    apply_manifest_unless_outdated,
    enable_charts_unless_defined,
)
from decube.orchestrator.manifests.files import Manifest, read_manifest_file
from decube.registry.event_sink import RegistryEventSink

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.registry.service import Registry

_POLL_S: Final = 2.0
_RETRIES: Final = BackoffPolicy(initial_s=0.25, max_s=30.0, jitter=0)
_SILENT_ATTEMPTS: Final = 3
"""A failure is reported only after this many attempts: a new definition needs a moment."""
_NAMED_MAX: Final = 5
_EVENT_NAME_LENGTH_MAX: Final = 200
_log = structlog.get_logger("decube.kubernetes")


class _PendingManifestFile:
    """A manifest file not yet fully applied. `manifests` is None until the file is read."""

    def __init__(self) -> None:
        self.manifests: list[Manifest] | None = None
        self.errors: list[str] = []
        self.reported: list[str] = []
        self.is_outdated = False
        self.backoff = Backoff(_RETRIES)
        self.due_s = 0.0


class ManifestDirectoryApplier:
    """Continuously applies the manifest files in a directory, and reports the files that fail."""

    def __init__(
        self,
        directory: Path,
        server: str,
        registry: Registry,
        kinds: Iterable[ResourceKind],
        clock: Clock,
    ) -> None:
        """`kinds` must be a live view of the API server's resource kinds, which CRDs change."""
        self._directory = WatchedDirectory(directory, MANIFEST_SUFFIXES, clock)
        self._server = server
        self._registry = registry
        self._kinds = kinds
        self._clock = clock
        self._events = EventRecorder(RegistryEventSink(registry, clock, FIELD_MANAGER), clock)
        self._pending: dict[Path, _PendingManifestFile] = {}
        self._directory_problem = ""

    def problem_summary(self) -> str:
        """Return the names of failing manifest files for the public health report, or ""."""
        failed = [file for file, pending in self._pending.items() if pending.reported]
        if self._directory_problem or not failed:
            return self._directory_problem
        names = join_abbreviated(list(map(self._directory.name_of, sorted(failed))), _NAMED_MAX)
        return f"manifests are not applied: {names} (`decube events -n kube-system` says why)"

    async def run(self) -> None:
        """Apply new and changed files, and retry failures, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._events.run(), name="manifest-events")
            while True:
                await self._poll_directory()
                await self._apply_pending_files()
                now_s = self._clock.monotonic_s()
                waits_s = [max(pending.due_s - now_s, 0) for pending in self._pending.values()]
                await self._clock.sleep(min((_POLL_S, *waits_s)))

    async def _poll_directory(self) -> None:
        try:
            changed, present = await self._directory.poll()
        except OSError as error:
            problem = (
                f"cannot read {error.filename} for orchestrator.manifests_dir: "
                f"{system_reason(error)}"
            )
            if problem != self._directory_problem:
                _log.error(problem)
            self._directory_problem = problem
            return
        self._directory_problem = ""
        self._pending = {file: old for file, old in self._pending.items() if file in present}
        self._pending |= {file: _PendingManifestFile() for file in changed}
        if changed:
            for pending in self._pending.values():  # The change may be what they wait for.
                pending.backoff.reset()
                pending.due_s = 0.0

    async def _apply_pending_files(self) -> None:
        now_s = self._clock.monotonic_s()
        due = {file: pending for file, pending in self._pending.items() if pending.due_s <= now_s}
        for file, pending in due.items():
            pending.errors = []
            if pending.manifests is None:
                await self._read_pending_manifest_file(file, pending)
        work = [(file, manifest) for file in sorted(due) for manifest in due[file].manifests or ()]
        has_chart = any(is_helm_chart(manifest.item) for _, manifest in work)
        for file, manifest in sorted(work, key=lambda entry: entry[1].apply_order):
            await self._apply_manifest_object(file, due[file], manifest, has_chart=has_chart)
        for file, pending in due.items():
            self._report_apply_result_or_schedule_retry(file, pending)

    async def _read_pending_manifest_file(self, file: Path, pending: _PendingManifestFile) -> None:
        name = self._directory.name_of(file)
        try:
            pending.manifests = await asyncio.to_thread(
                read_manifest_file, file, name, self._server
            )
        except Invalid as error:
            pending.errors.append(error.message)

    async def _apply_manifest_object(
        self, file: Path, pending: _PendingManifestFile, manifest: Manifest, *, has_chart: bool
    ) -> None:
        subject = f"{self._directory.name_of(file)}: {manifest.kind_and_name}"
        try:
            # The add-on has an account with all permissions, which a lone config does not ask for.
            if has_chart and manifest.item["apiVersion"] == f"{CHARTS_GROUP}/v1":
                await enable_charts_unless_defined(self._registry)
            newer = await apply_manifest_unless_outdated(self._registry, self._kinds, manifest)
        except (StatusError, DecubeError) as error:
            pending.errors.append(f"{subject}: {error.message}")
            return
        pending.manifests = [other for other in pending.manifests or () if other is not manifest]
        if newer:
            pending.is_outdated = True
            message = f"{subject} is skipped, because {newer} differs and was modified later"
            _log.warning(message, hint="copy the newer file here, or touch this one to apply it")
            self._record_event(file, "ManifestOutdated", message, "Warning")

    def _report_apply_result_or_schedule_retry(
        self, file: Path, pending: _PendingManifestFile
    ) -> None:
        """Report that a manifest file was applied, or report its errors and schedule a retry."""
        if not pending.errors:
            del self._pending[file]
            if not pending.is_outdated:
                name = self._directory.name_of(file)
                _log.info("a manifest is applied", file=name)
                self._record_event(file, "ManifestApplied", f"{name} is applied", "Normal")
            return
        pending.due_s = self._clock.monotonic_s() + pending.backoff.next_delay_s()
        if pending.manifests is not None and pending.backoff.failures <= _SILENT_ATTEMPTS:
            return
        for error in pending.errors[:_NAMED_MAX]:
            self._record_event(file, "ManifestFailed", error, "Warning")
            if error not in pending.reported:
                _log.error("a manifest is not applied", error=error)
        pending.reported = pending.errors

    def _record_event(self, file: Path, reason: str, message: str, event_type: EventType) -> None:
        words = re.findall(r"[a-z0-9]+", self._directory.name_of(file).lower())
        name = ".".join(words)[-_EVENT_NAME_LENGTH_MAX:].lstrip(".")
        involved = InvolvedObject("decube.io/v1", "Manifest", "kube-system", name, "")
        text = f"on {self._server}, {message}"
        self._events.record(PendingEvent(involved, reason, text, type=event_type))
