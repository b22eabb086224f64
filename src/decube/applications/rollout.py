"""Brings the objects of an application to those of a revision. Each step can be repeated.

First come claims and names; then the workloads, each when its dependencies are ready; and then what
is public. Only `prune` deletes the rest of what the revision lacks. A claim is never deleted here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from decube.applications.handover import Handover, with_feasible_strategy
from decube.applications.names import (
    SERVICE_LABEL,
    TASK_OF_LABEL,
    WORKLOAD_KINDS,
    reference_of,
)
from decube.applications.objects import claims_of, external_claims, needs_replacement
from decube.applications.scaling import describe_scale, ends_scale, with_kept_scale
from decube.applications.secret_users import secrets_in_use
from decube.applications.unnamed_volumes import with_claims_in_use
from decube.applications.workload_state import (
    Dependencies,
    ReadyTimes,
    WorkloadState,
    is_unacknowledged,
    judge,
    restart_counts,
)
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kube.databases.instances import OUTDATED, database_of, primary_claim, stage_of
from decube.kube.metadata import annotations_of
from decube.kube.volume_kinds import KIND

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence

    from decube.applications.objects import Application
    from decube.applications.revisions import Revision
    from decube.client.kubernetes.resource import Object

_POLL_S: Final = 0.3
_ACKNOWLEDGEMENT_S_MAX: Final = 20.0
_DIAGNOSIS_INTERVAL_S: Final = 15.0


class Observer(Protocol):
    """Shows a rollout to the user."""

    def progress(self, subject: str, text: str) -> None:
        """Show the state of a service or an object."""

    async def explain_delay(self, workload: Object, state: WorkloadState) -> None:
        """Show what a workload is waiting for, if that is known and new."""

    async def explain(self, workload: Object, state: WorkloadState) -> None:
        """Show why a workload failed, while its pods still exist."""


class Rollout:
    """Changes an application. `checkpoint` is awaited between the steps, and can end them."""

    def __init__(
        self,
        application: Application,
        observer: Observer,
        checkpoint: Callable[[], Awaitable[None]],
    ) -> None:
        self._application, self._observer, self._checkpoint = application, observer, checkpoint
        self._clock = SystemClock()
        self._timeout_s = 0.0
        self._earlier: Mapping[str, int] = {}
        self._unacknowledged_since_s: dict[str, float] = {}
        self._ready_times, self._dependencies = ReadyTimes(), Dependencies()
        self._handover = Handover(application, self._report_wait)

    async def read_earlier(self) -> dict[str, int]:
        """Return the uids of the Jobs and pods that exist, the latter with their restarts."""
        jobs = (await self._application.read(["Job"])).values()
        uids = {job["metadata"]["uid"]: 0 for job in jobs}
        return uids | restart_counts(await self._application.pods())

    async def converge(
        self, objects: Sequence[Object], timeout_s: float, earlier: Mapping[str, int]
    ) -> None:
        """Apply objects, and wait until their workloads are ready. Raises `DecubeError`.

        `earlier` is the result of `read_earlier` before the first try, also after a failover.
        """
        self._timeout_s, self._earlier = timeout_s, earlier
        workloads = [obj for obj in objects if obj["kind"] in WORKLOAD_KINDS]
        # A task must not run new code before a migration has, or if the revision fails.
        last = [obj for obj in objects if _is_public(obj) or obj["kind"] == "CronJob"]
        for obj in objects:
            # A revision only names its Secrets, which its request has stored.
            if obj not in workloads and obj not in last and obj["kind"] != "Secret":
                await self._apply(obj)
        await self._start_in_order(workloads, timeout_s)
        # A port belongs to the oldest Service that has it, so a renamed one must go first.
        references = set(map(reference_of, objects))
        for reference, obj in (await self._application.read(["Service"])).items():
            if _is_public(obj) and reference not in references:
                await self._delete(obj)
        for obj in last:
            await self._apply(obj)

    async def _apply(self, obj: Object) -> None:
        if obj["kind"] == "PersistentVolumeClaim":
            await self._wait_for_deletion(obj)
        if (old := await self._application.get(obj)) and self._must_replace(old, obj):
            await self._application.delete(old)
        elif old:
            await self._handover.keep_files(old, obj)
            if obj["kind"] == "Deployment":
                obj = with_feasible_strategy(old, obj, await self._application.pods())
            if note := describe_scale(old, obj):
                self._observer.progress(reference_of(obj), note)
            if ends_scale(old, obj):
                await self._application.forget_scale(old)
        await self._application.apply(with_kept_scale(old, obj))
        await self._checkpoint()

    def _must_replace(self, old: Object, new: Object) -> bool:
        """Keep a failed Job of this rollout, which is its result. A migration must run once."""
        is_own_job = new["kind"] == "Job" and old["metadata"]["uid"] not in self._earlier
        return needs_replacement(old, new) and not is_own_job

    async def _wait_for_deletion(self, claim: Object) -> None:
        """Let a claim go that is being deleted, as after `apps remove`: no update can keep it."""
        deadline_s, reference = self._clock.monotonic_s() + self._timeout_s, reference_of(claim)
        has_waited = False
        while old := await self._application.get(claim):
            if not old["metadata"].get("deletionTimestamp"):
                return
            if self._clock.monotonic_s() >= deadline_s:
                message = f"{reference} is still being deleted after {self._timeout_s:g} s"
                raise RolloutFailed(message)
            await self._report_wait(reference, "waiting until it is deleted")
            await self._clock.sleep(_POLL_S)
            has_waited = True
        if has_waited:
            command = f"decube volumes list --deleted -n {self._application.namespace}"
            self._observer.progress(reference, f"starts empty; see `{command}` for its files")

    async def _start_in_order(self, workloads: Sequence[Object], timeout_s: float) -> None:
        deadline_s = self._clock.monotonic_s() + timeout_s
        pending = {_service_of(obj): obj for obj in workloads}
        references, started = set(map(reference_of, workloads)), set[str]()
        diagnosed_s = self._clock.monotonic_s()
        while pending:
            try:
                waiting = await self._advance(pending, started, references)
                await self._checkpoint()
            except RolloutFailed:
                raise
            except Unavailable as error:  # an outage of the store, which the pods do not notice
                if self._clock.monotonic_s() >= deadline_s:
                    raise RolloutFailed(error.message) from error
                waiting = []
            if any(state.is_copying for _, state in waiting):
                deadline_s = self._clock.monotonic_s() + timeout_s
            if waiting and self._clock.monotonic_s() >= deadline_s:
                workload, state = waiting[0]
                await self._observer.explain(workload, state)
                raise RolloutFailed(f"{_service_of(workload)} is not ready after {timeout_s:g} s")
            if self._clock.monotonic_s() - diagnosed_s >= _DIAGNOSIS_INTERVAL_S:
                for workload, state in waiting:
                    await self._observer.explain_delay(workload, state)
                diagnosed_s = self._clock.monotonic_s()
            if pending:
                await self._clock.sleep(_POLL_S)

    async def _advance(
        self, pending: dict[str, Object], started: set[str], references: set[str]
    ) -> list[tuple[Object, WorkloadState]]:
        """Start what can start, drop from `pending` what is ready, and return what waits."""
        waiting, pods, count = [], await self._application.pods(), len(pending)
        now_s = self._clock.monotonic_s()
        ready_s = self._ready_times.observe(pods, now_s)
        await self._replace_stranded(pods)
        for service, workload in list(pending.items()):
            awaited = self._dependencies.awaited(workload, pending, now_s)
            if awaited and service not in started:
                self._observer.progress(service, f"waiting for {', '.join(awaited)}")
                continue
            if service not in started and await self._free_claims(workload, references):
                await self._apply(workload)
                started.add(service)
            state = WorkloadState("waiting", "waiting for its volumes")
            if service in started:
                if (stored := await self._application.get(workload)) is None:
                    raise RolloutFailed(f"{reference_of(workload)} was deleted meanwhile")
                own = [pod for pod in pods if _service_of(pod) == service]
                state = judge(stored, own, self._earlier, ready_s)
                self._dependencies.observe(stored, own, now_s)
            if state.phase == "failed":
                await self._observer.explain(workload, state)
                raise RolloutFailed(f"{service} failed: {state.detail}")
            self._observer.progress(service, state.detail)
            if state.phase == "ready":
                del pending[service]
            else:
                waiting.append((workload, state))
        if not waiting and len(pending) == count:
            raise RolloutFailed(f"the dependencies of {', '.join(pending)} have a cycle")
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
            and TASK_OF_LABEL not in pod["metadata"]["labels"]
            and pod["status"]["phase"] not in ("Succeeded", "Failed")
            for pod in await self._application.pods()
        )

    async def prune(self, running: Sequence[Object], secrets: Collection[str]) -> None:
        """Delete all but the running objects, and the Secrets with these references."""
        kept = {*map(reference_of, running), *secrets}
        kept |= {f"secret/{name}" for name in await secrets_in_use(self._application)}
        stored = await self._application.read()
        for reference, obj in reversed(stored.items()):
            if reference in kept or obj["metadata"].get("ownerReferences"):
                continue
            if obj["kind"] == "PersistentVolumeClaim":
                is_converted = (
                    stage_of(primary_claim(stored.values(), database_of(obj))) == OUTDATED
                )
                if obj["metadata"]["name"] not in external_claims(running) and not is_converted:
                    self._observer.progress(reference, "is not used any more, and keeps its data")
            elif obj["kind"] != "Secret":
                await self._delete(obj)
            elif obj.get("immutable"):  # a certificate's can have the labels of its Ingress
                await self._application.delete(obj)

    async def keep_unsaved_files(self) -> None:
        """Give claims to the files that the pods of an earlier release have outside of any."""
        for deployment in (await self._application.read(["Deployment"])).values():
            await self._handover.keep_files(deployment, None)

    async def _delete(self, obj: Object) -> None:
        await self._handover.keep_files(obj, None)
        await self._application.delete(obj)
        self._observer.progress(reference_of(obj), "deleted")

    async def _report_wait(self, service: str, text: str) -> None:
        self._observer.progress(service, text)
        await self._checkpoint()


class RolloutFailed(Unavailable):
    """A workload will not become ready, or the time is up. Unlike an outage, this is final."""


async def objects_of_revision(
    application: Application, revision: Revision, history: Sequence[Revision]
) -> list[Object]:
    """Return an earlier revision's objects, so that its services keep their unnamed volumes."""
    stored, pods = await application.read(WORKLOAD_KINDS), await application.pods()
    later = [obj for other in history for obj in other.objects]
    return with_claims_in_use(revision.objects, stored, pods, later)


def objects_to_restore(objects: Sequence[Object], claims: Mapping[str, Object]) -> list[Object]:
    """Return what a rollback applies, given the stored claims by their references.

    An old migration must not run on newer data, and a claim that has grown cannot shrink.
    """

    def with_stored_size(obj: Object) -> Object:
        if (claim := claims.get(reference_of(obj))) is None:
            return obj
        if kind := annotations_of(claim).get(KIND):  # It says whether that size is a limit.
            annotations = annotations_of(obj) | {KIND: kind}
            obj = obj | {"metadata": obj["metadata"] | {"annotations": annotations}}
        return obj | {"spec": obj["spec"] | {"resources": claim["spec"]["resources"]}}

    return [with_stored_size(obj) for obj in objects if obj["kind"] != "Job"]


def _service_of(obj: Object) -> str:
    return str(obj["metadata"]["labels"].get(SERVICE_LABEL, ""))


def _is_public(obj: Object) -> bool:
    return bool(obj["kind"] == "Ingress" or obj.get("spec", {}).get("type") == "LoadBalancer")
