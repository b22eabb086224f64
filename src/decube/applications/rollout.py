"""Brings an application to a revision, and back to the previous one if that fails.

The server validates every object before the first write. Then follow Secrets, claims and names; the
workloads, each when its dependencies are ready; and what is public. Only after that are objects
deleted that the revision lacks. A claim is never deleted here.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Protocol

from decube.applications import revisions
from decube.applications.names import (
    DEPENDS_ON_ANNOTATION,
    SERVICE_LABEL,
    WORKLOAD_KINDS,
    reference_of,
)
from decube.applications.objects import claims_of, external_claims, needs_replacement
from decube.applications.workload_state import (
    WorkloadState,
    is_unacknowledged,
    judge,
    restart_counts,
)
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.applications.objects import Application
    from decube.applications.revisions import Revision
    from decube.client.kubernetes.resource import Object

_POLL_S: Final = 0.3
_ACKNOWLEDGEMENT_S_MAX: Final = 20.0
_DIAGNOSIS_INTERVAL_S: Final = 15.0
_RESTORE_TIMEOUT_S_MIN: Final = 120.0


class Observer(Protocol):
    """Shows a rollout to the user."""

    def progress(self, subject: str, text: str) -> None:
        """Show the state of a service or an object."""

    async def explain_delay(self, workload: Object, state: WorkloadState) -> None:
        """Show what a workload is waiting for, if that is known and new."""

    async def explain(self, workload: Object, state: WorkloadState) -> None:
        """Show why a workload failed, while its pods still exist."""


class Rollout:
    """One deployment or rollback of an application."""

    def __init__(self, application: Application, observer: Observer, timeout_s: float) -> None:
        self._application, self._api = application, application.api
        self._observer, self._timeout_s = observer, timeout_s
        self._clock = SystemClock()
        self._renewed_s = self._clock.monotonic_s()
        self._revision: Revision | None = None
        self._unacknowledged_since_s: dict[str, float] = {}

    async def run(
        self, revision: Revision, objects: Sequence[Object], history: Sequence[Revision]
    ) -> Revision:
        """Deploy objects as a revision, and return the one that runs. Raises `DecubeError`."""
        revisions.require_unlocked(history)
        await self._application.validate(objects)
        await revisions.begin(self._api, revision, history)
        self._revision, previous = revision, revisions.last_deployed(history)
        try:
            await self._application.mark_claims(external_claims(objects), as_external=True)
            await self._converge(objects, self._timeout_s)
        except asyncio.CancelledError:
            with suppress(DecubeError):
                await revisions.save(self._api, revision, "interrupted")
            raise
        except DecubeError as error:
            revision.note = error.message
            outcome = await self._recover(revision, previous, history)
            error.details = {**error.details, "hint": outcome}
            raise
        is_repeated = (
            previous is not None
            and previous is history[-1]
            and (previous.objects, previous.flags) == (revision.objects, revision.flags)
        )
        revision.state = "deployed"
        try:
            await self._prune(revision, history if is_repeated else [*history, revision])
        finally:
            await revisions.save(self._api, revision, "deployed")
        if previous is not None and is_repeated:
            await revisions.delete(self._api, revision)
            return previous
        return revision

    async def _recover(
        self, failed: Revision, previous: Revision | None, history: Sequence[Revision]
    ) -> str:
        """Restore the previous revision, and return what runs now."""
        outcome = "its objects stay for inspection; correct the cause, and deploy again"
        try:
            if previous is not None:
                self._observer.progress(failed.application, f"restoring revision {previous.number}")
                timeout_s = max(self._timeout_s, _RESTORE_TIMEOUT_S_MIN)
                claims = await self._application.read(["PersistentVolumeClaim"])
                await self._converge(objects_to_restore(previous.objects, claims), timeout_s)
                await self._prune(previous, history)
                outcome = f"revision {previous.number} is running; correct the cause, and try again"
        except DecubeError as error:
            outcome = f"the previous revision does not run either: {error.message}"
        with suppress(DecubeError):  # the lock then ends by itself
            await revisions.save(self._api, failed, "failed")
            await revisions.trim(self._api, [*history, failed])
        return outcome

    async def _converge(self, objects: Sequence[Object], timeout_s: float) -> None:
        workloads = [obj for obj in objects if obj["kind"] in WORKLOAD_KINDS]
        public = [obj for obj in objects if _is_public(obj)]
        for obj in objects:
            is_only_named = obj["kind"] == "Secret" and "data" not in obj
            if obj not in workloads and obj not in public and not is_only_named:
                await self._apply(obj)
        await self._start_in_order(workloads, timeout_s)
        # A port belongs to the oldest Service that has it, so a renamed one must go first.
        references = set(map(reference_of, objects))
        for reference, obj in (await self._application.read(["Service"])).items():
            if _is_public(obj) and reference not in references:
                await self._delete(obj)
        for obj in public:
            await self._apply(obj)

    async def _apply(self, obj: Object) -> None:
        if (old := await self._application.get(obj)) and needs_replacement(old, obj):
            await self._application.delete(old)
        await self._application.apply(obj)
        await self._renew_lock()

    async def _start_in_order(self, workloads: Sequence[Object], timeout_s: float) -> None:
        deadline_s = self._clock.monotonic_s() + timeout_s
        pending = {_service_of(obj): obj for obj in workloads}
        references, started = set(map(reference_of, workloads)), set[str]()
        earlier = restart_counts(await self._application.pods())
        diagnosed_s = self._clock.monotonic_s()
        while pending:
            try:
                waiting = await self._advance(pending, started, references, earlier)
                await self._renew_lock()
            except _WorkloadFailed:
                raise
            except Unavailable:  # as during a failover, which the pods do not notice
                if self._clock.monotonic_s() >= deadline_s:
                    raise
                waiting = []
            if waiting and self._clock.monotonic_s() >= deadline_s:
                workload, state = waiting[0]
                await self._observer.explain(workload, state)
                raise Unavailable(f"{_service_of(workload)} is not ready after {timeout_s:g} s")
            if self._clock.monotonic_s() - diagnosed_s >= _DIAGNOSIS_INTERVAL_S:
                for workload, state in waiting:
                    await self._observer.explain_delay(workload, state)
                diagnosed_s = self._clock.monotonic_s()
            if pending:
                await self._clock.sleep(_POLL_S)

    async def _advance(
        self,
        pending: dict[str, Object],
        started: set[str],
        references: set[str],
        earlier: dict[str, int],
    ) -> list[tuple[Object, WorkloadState]]:
        """Start what can start, drop from `pending` what is ready, and return what waits."""
        waiting, pods = [], await self._application.pods()
        await self._replace_stranded(pods)
        for service, workload in list(pending.items()):
            needs = workload["metadata"]["annotations"].get(DEPENDS_ON_ANNOTATION, "").split(",")
            if awaited := [name for name in needs if name in pending]:
                self._observer.progress(service, f"waiting for {', '.join(awaited)}")
                continue
            if service not in started and await self._free_claims(workload, references):
                await self._apply(workload)
                started.add(service)
            state = WorkloadState("waiting", "waiting for its volumes")
            if service in started:
                if (stored := await self._application.get(workload)) is None:
                    raise _WorkloadFailed(f"{reference_of(workload)} was deleted meanwhile")
                state = judge(stored, [pod for pod in pods if _service_of(pod) == service], earlier)
            if state.phase == "failed":
                await self._observer.explain(workload, state)
                raise _WorkloadFailed(f"{service} failed: {state.detail}")
            self._observer.progress(service, state.detail)
            if state.phase == "ready":
                del pending[service]
            else:
                waiting.append((workload, state))
        return waiting

    async def _replace_stranded(self, pods: Sequence[Object]) -> None:
        """Delete the replicas that went to a node that had just failed, so that others come.

        Their eviction would take five minutes. With a volume, no other node could run them.
        """
        now_s = self._clock.monotonic_s()
        for pod in pods:
            if is_unacknowledged(pod) and not claims_of(pod):
                since_s = self._unacknowledged_since_s.setdefault(pod["metadata"]["uid"], now_s)
                if now_s - since_s > _ACKNOWLEDGEMENT_S_MAX:
                    await self._application.delete_pod(pod)
                    text = f"the node {pod['spec']['nodeName']} does not respond: replacing the pod"
                    self._observer.progress(f"pod/{pod['metadata']['name']}", text)

    async def _free_claims(self, workload: Object, references: set[str]) -> bool:
        """Stop former workloads with the same volumes, as of a renamed service.

        Returns whether their pods are gone.
        """
        if not (claims := claims_of(workload["spec"]["template"])):
            return True
        stored = await self._application.read(WORKLOAD_KINDS)
        for reference, other in stored.items():
            is_finished = other["kind"] == "Job" and other.get("status", {}).get("completionTime")
            is_former = reference not in references and not is_finished
            if is_former and claims & claims_of(other["spec"]["template"]):
                await self._delete(other)
        remaining = {_service_of(obj) for name, obj in stored.items() if name in references}
        return not any(
            claims & claims_of(pod)
            and _service_of(pod) not in remaining
            and pod["status"]["phase"] not in ("Succeeded", "Failed")
            for pod in await self._application.pods()
        )

    async def _prune(self, running: Revision, history: Sequence[Revision]) -> None:
        kept = set(map(reference_of, running.objects)) | await revisions.trim(self._api, history)
        for reference, obj in reversed((await self._application.read()).items()):
            if reference in kept or obj["metadata"].get("ownerReferences"):
                continue
            if obj["kind"] == "PersistentVolumeClaim":
                if obj["metadata"]["name"] not in external_claims(running.objects):
                    self._observer.progress(reference, "is not used any more, and keeps its data")
            elif obj["kind"] != "Secret":
                await self._delete(obj)
            elif obj.get("immutable"):  # a certificate's can have the labels of its Ingress
                await self._application.delete(obj)

    async def _delete(self, obj: Object) -> None:
        await self._application.delete(obj)
        self._observer.progress(reference_of(obj), "deleted")

    async def _renew_lock(self) -> None:
        if self._revision and self._clock.monotonic_s() - self._renewed_s > revisions.RENEWAL_S:
            await revisions.save(self._api, self._revision, "deploying")
            self._renewed_s = self._clock.monotonic_s()


class _WorkloadFailed(Unavailable):
    """A workload will not become ready."""


def objects_to_restore(objects: Sequence[Object], claims: Mapping[str, Object]) -> list[Object]:
    """Return what a rollback applies, given the stored claims by their references.

    An old migration must not run on newer data, and a claim that has grown cannot shrink.
    """

    def with_stored_size(obj: Object) -> Object:
        if (claim := claims.get(reference_of(obj))) is None:
            return obj
        return obj | {"spec": obj["spec"] | {"resources": claim["spec"]["resources"]}}

    return [with_stored_size(obj) for obj in objects if obj["kind"] != "Job"]


def _service_of(obj: Object) -> str:
    return str(obj["metadata"]["labels"].get(SERVICE_LABEL, ""))


def _is_public(obj: Object) -> bool:
    return bool(obj["kind"] == "Ingress" or obj.get("spec", {}).get("type") == "LoadBalancer")
