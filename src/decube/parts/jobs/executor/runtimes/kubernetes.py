"""Jobs as Jobs of a Kubernetes cluster.

For each attempt there are a Job, and a Secret with its variables: those who may read pods do not
see them. The cluster removes both by itself if neither this process nor a later one does.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.backoff import Backoff
from decube.kit.errors import Conflict, DecubeError, Denied, Internal, NotFound, Unavailable
from decube.parts.jobs.executor.runtimes.kubernetes_api import Cluster
from decube.parts.jobs.executor.runtimes.pod_log import PodLog

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from decube.parts.jobs.executor.supervisor.protocol import StartFields

_OWNER: Final = "decube.io/executor"
_OCTAVIUS: Final = "app.kubernetes.io/job"
_KEEP_S: Final = 3600
_DEADLINE_MARGIN_S: Final = 300
_CONTAINER: Final = "job"
_GRACE_S: Final = 10
_REMOVE_TRIES_MAX: Final = 20
_LOG_TRIES_MAX: Final = 8
# A pod in these states never starts. The first failure of a pull can be temporary.
_HOPELESS: Final = frozenset(
    {"ImagePullBackOff", "InvalidImageName", "CreateContainerError", "CreateContainerConfigError"}
)
_TROUBLES: Final = frozenset({"ErrImagePull", *_HOPELESS})
Json = dict[str, Any]


class Settings(NamedTuple):
    """Where and how the Jobs run, with the names of Octavius' settings in comments."""

    kubeconfig: str  # kube_config
    context: str  # kube_context
    namespace: str  # default_namespace
    service_account: str  # service_account_name
    annotations: dict[str, str]  # job_pod_annotations


class KubernetesJobs:
    """The Jobs of one executor."""

    def __init__(self, settings: Settings, owner: str) -> None:
        self.settings = settings
        self.owner = owner
        self.cluster = Cluster(settings.kubeconfig, settings.context, settings.namespace)

    async def open(self) -> None:
        """Remove the Jobs of a killed guard, which also checks the credentials."""
        own = f"{_OWNER}={self.owner}"
        try:
            found = await self.cluster.request("GET", self.cluster.path("jobs"), labelSelector=own)
            for job in found["items"]:
                await remove_job(self.cluster, job["metadata"]["name"])
        except Denied as error:
            raise Unavailable(
                f"the cluster refuses this executor: {error.message}",
                hint="it needs the rights in docs/howto/executors.md",
            ) from error
        except DecubeError as error:
            raise Unavailable(error.message, hint="check --kubeconfig and --context") from error

    def create(self, fields: StartFields, directory: Path) -> KubernetesJob:  # noqa: ARG002 - of the protocol
        """Return the Job of an attempt."""
        return KubernetesJob(self, fields)

    async def close(self) -> None:
        """End all connections."""
        await self.cluster.close()


class KubernetesJob:
    """The Job of one attempt."""

    def __init__(self, jobs: KubernetesJobs, fields: StartFields) -> None:
        self._jobs = jobs
        self._cluster = jobs.cluster
        self._fields = fields
        self._name = "decube-" + fields["id"].replace(".", "-")
        self._pod: Json = {}
        self._is_deleted = False
        self._note: Callable[[str], None] = lambda _: None

    async def prepare(self, note: Callable[[str], None]) -> None:
        """Create the Secret."""
        self._note = note
        secret = {
            "metadata": {"name": self._name, "labels": {_OWNER: self._jobs.owner}},
            "stringData": self._fields["environment"],
        }
        with suppress(Conflict):  # the answer to an earlier request was lost
            await self._cluster.request("POST", self._cluster.path("secrets"), secret)

    async def start(self) -> None:
        """Create the Job, which then owns the Secret."""
        try:
            job = await self._cluster.request("POST", self._cluster.path("jobs"), self._manifest())
        except Conflict:  # as above
            job = await self._cluster.request("GET", self._cluster.path("jobs", self._name))
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": self._name}
        owned = {"metadata": {"ownerReferences": [owner | {"uid": job["metadata"]["uid"]}]}}
        await self._cluster.request("PATCH", self._cluster.path("secrets", self._name), owned)

    def _manifest(self) -> Json:
        fields, settings = self._fields, self._jobs.settings
        limits = {"memory": fields["memory_bytes"], "cpu": fields["cpus"]}
        container: Json = {
            "name": _CONTAINER,
            "image": fields["image"],
            "envFrom": [{"secretRef": {"name": self._name}}],
            "resources": {"limits": {name: str(limit) for name, limit in limits.items() if limit}},
        }
        if fields["command"]:
            container["command"] = fields["command"]
        pod: Json = {
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": _GRACE_S,
            "containers": [container],
        }
        if settings.service_account:
            pod["serviceAccountName"] = settings.service_account
        metadata: Json = {
            "labels": {_OWNER: self._jobs.owner, _OCTAVIUS: self._name},
            "annotations": settings.annotations,
        }
        spec: Json = {
            "backoffLimit": 0,  # the server decides about retries
            "ttlSecondsAfterFinished": _KEEP_S,
            "template": {"metadata": metadata, "spec": pod},
        }
        if fields["timeout_s"]:
            # The guard is earlier, if it is alive.
            spec["activeDeadlineSeconds"] = round(fields["timeout_s"]) + _DEADLINE_MARGIN_S
        return {"metadata": metadata | {"name": self._name}, "spec": spec}

    async def output(self) -> AsyncIterator[bytes]:
        """Follow the log until the container has ended."""
        await self._wait_for_container()
        path = self._cluster.path("pods", self._pod["metadata"]["name"])
        log, backoff = PodLog(self._cluster, path, _CONTAINER), Backoff()
        while True:
            has_ended = self._has_ended()
            async for data in log.read():
                yield data
            if has_ended and not log.problem:
                return
            if has_ended and backoff.failures > _LOG_TRIES_MAX:
                self._note(f"the log is incomplete: {log.problem}")
                return
            await backoff.pause()
            await self._look()

    async def _wait_for_container(self) -> None:
        """Wait until the container has started. Raises `Internal` if it never will."""
        backoff, noted = Backoff(), ""
        while not self._has_ended() and "running" not in self._state():
            waiting = self._state().get("waiting", {})
            reason = waiting.get("reason", "")
            message = f"{reason}: {waiting.get('message', '')}" if reason in _TROUBLES else ""
            if reason in _HOPELESS:
                raise Internal(f"cannot start {self._fields['image']}: {message or noted}")
            message = message or self._unscheduled()
            if message and message != noted:
                self._note(message)
                noted = message
            await backoff.pause()
            await self._look()

    async def _look(self) -> None:
        """Get the pod. One that was deleted keeps its last state here."""
        own = f"{_OCTAVIUS}={self._name}"
        with suppress(Unavailable):
            answer = await self._cluster.request(
                "GET", self._cluster.path("pods"), labelSelector=own
            )
            self._is_deleted = bool(self._pod) and not answer["items"]
            self._pod = (answer["items"] or [self._pod])[0]

    def _state(self) -> Json:
        """Return the state of the container: `waiting`, `running` or `terminated`."""
        containers = self._pod.get("status", {}).get("containerStatuses") or [{}]
        state: Json = containers[0].get("state", {})
        return state

    def _has_ended(self) -> bool:
        is_failed = self._pod.get("status", {}).get("phase") == "Failed"
        return self._is_deleted or "terminated" in self._state() or is_failed

    def _unscheduled(self) -> str:
        conditions = self._pod.get("status", {}).get("conditions") or []
        reasons = (one for one in conditions if one["type"] == "PodScheduled")
        return next((one.get("message", "") for one in reasons), "")

    async def result(self) -> tuple[int | None, str]:
        """Return the exit code, or why there is none."""
        ended, status = self._state().get("terminated"), self._pod.get("status", {})
        if ended is None:
            return None, status.get("message") or status.get("reason") or "its pod was deleted"
        if ended.get("reason") == "OOMKilled":
            limit = self._fields["memory_bytes"]
            return ended["exitCode"], f"it used more than its limit of {limit} bytes of memory"
        return ended["exitCode"], ended.get("message", "")

    async def stop(self, grace_s: float) -> None:
        """End the pod. Its deadline lets it keep the exit code, a deletion is certain."""
        if not self._pod:
            await remove_job(self._cluster, self._name)
            self._is_deleted = True
            return
        path = self._cluster.path("pods", self._pod["metadata"]["name"])
        if grace_s:
            await self._cluster.request("PATCH", path, {"spec": {"activeDeadlineSeconds": 1}})
        else:  # 0 would delete the object although the container may still run
            await self._cluster.request("DELETE", path, gracePeriodSeconds="1")

    async def remove(self) -> None:
        """Remove the Job with its pod, and the Secret."""
        await remove_job(self._cluster, self._name, is_running="terminated" not in self._state())


async def remove_job(cluster: Cluster, name: str, *, is_running: bool = True) -> None:
    """Remove a Job and its Secret. Return when its pod has ended."""
    policy = "Foreground" if is_running else "Background"
    with suppress(NotFound):
        await cluster.request("DELETE", cluster.path("secrets", name))
    backoff = Backoff()
    with suppress(NotFound):
        await cluster.request("DELETE", cluster.path("jobs", name), propagationPolicy=policy)
        while is_running:
            await cluster.request("GET", cluster.path("jobs", name))
            if backoff.failures > _REMOVE_TRIES_MAX:
                raise Unavailable(f"the pod of {name} does not end")
            await backoff.pause()
