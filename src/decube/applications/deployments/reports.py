"""Collects what the command shows of a rollout: its progress, and the cause of a failure."""

from __future__ import annotations

from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final

from decube.applications.deployments.types import Report
from decube.applications.names import FILL_CONTAINER, RESOURCES, SERVICE_LABEL, reference_of
from decube.applications.objects import PODS
from decube.client.kubernetes.pod_streams import read_log
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from decube.applications.deployments.types import Deployment
    from decube.applications.objects import Application
    from decube.applications.workload_state import WorkloadState
    from decube.client.kubernetes.resource import Object
    from decube.operations.steps import RunningOperation

_WHY_PATH: Final = "/decube/v1/why"
_LOG_QUERY: Final = {"tailLines": "15", "limitBytes": "16384"}
_REPORTS_MAX: Final = 200
_TEXT_LENGTH_MAX: Final = 1000


class RolloutReports:
    """The `Observer` of a rollout. `save` stores its reports in the operation."""

    def __init__(self, application: Application, running: RunningOperation[Deployment]) -> None:
        self._application, self._running = application, running
        self._reports = list(running.record.reports)
        self._count = running.record.report_count
        self._shown: dict[str, str] = {}
        self._delays_shown: set[tuple[str, str]] = set()

    async def save(self, **changes: object) -> None:
        """Store the reports, with other fields. Raises the errors of `RunningOperation.save`."""
        del self._reports[:-_REPORTS_MAX]
        await self._running.save(reports=tuple(self._reports), report_count=self._count, **changes)

    def progress(self, subject: str, text: str) -> None:
        """Report the state of a service or an object, if it is new."""
        if self._shown.get(subject) != text:
            self._shown[subject] = text
            self._add(f"{subject}: {text}")

    async def explain_delay(self, workload: Object, state: WorkloadState) -> None:
        """Report the root cause of a wait in one line, once for each reason."""
        service = workload["metadata"]["labels"][SERVICE_LABEL]
        with suppress(DecubeError):
            causes, _ = await self._diagnose(workload, state)
            # A probe's output can differ each time.
            if causes and (key := (service, causes[-1]["reason"])) not in self._delays_shown:
                self._delays_shown.add(key)
                root = causes[-1]
                message = root["message"].partition("\n")[0]
                self._add(f"{service}: {root['kind']} {root['name']} {message}")

    async def explain(self, workload: Object, state: WorkloadState) -> None:
        """Report the chain of causes as `decube why` does, and the last lines of the log."""
        with suppress(DecubeError):
            causes, stopped = await self._diagnose(workload, state)
            # The pod is about to be removed, so its next step would lead nowhere.
            final = {"causes": causes, "stopped": stopped, "next_step": ""}
            if causes:
                causes[0].pop("next_step", None)
                self._add(reference_of(workload), final)
        if state.container == FILL_CONTAINER and state.has_exited:
            self._add(
                "A new volume is filled with the image's /bin/sh and cp. If it has none, add "
                ":nocopy to the mount, as in data:/data:nocopy"
            )
        if state.container and (log := await self._last_lines(state)):
            self._add(f"The last lines of {workload['metadata']['labels'][SERVICE_LABEL]}:")
            for line in log.decode(errors="replace").splitlines():
                self._add(f"  {line}")

    def _add(self, text: str, diagnosis: Object | None = None) -> None:
        self._reports.append(Report(text[:_TEXT_LENGTH_MAX], diagnosis))
        self._count += 1

    async def _diagnose(self, workload: Object, state: WorkloadState) -> tuple[list[Object], str]:
        """Return the chain of causes, and why its search stopped. Raises `DecubeError`."""
        api, namespace = self._application.api, self._application.namespace
        path = RESOURCES[workload["kind"]].path(namespace, workload["metadata"]["name"])
        path = PODS.path(namespace, state.pod) if state.pod else path
        diagnosis = await api.call("GET", _WHY_PATH + path)
        causes = diagnosis["causes"] or diagnosis.get("pending") or []
        # A container that has just been restarted fails its probe, but that is not why it exited.
        if state.has_exited and causes and causes[-1]["reason"] in ("ProbeFailed", "NotReady"):
            causes = []
        return causes, diagnosis["stopped"]

    async def _last_lines(self, state: WorkloadState) -> bytes:
        pod = self._application.namespace, state.pod
        for previous in ("true", "false"):
            query = {**_LOG_QUERY, "container": state.container, "previous": previous}
            with suppress(DecubeError):
                async with aclosing(read_log(self._application.api, pod, query)) as chunks:
                    if log := b"".join([chunk async for chunk in chunks]):
                        return log
        return b""
