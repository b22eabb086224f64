"""The pod backend that runs each attempt as a Job in a Kubernetes cluster.

The environment is in a Secret, so users who may read pods do not see it. If no supervisor removes
the Job and the Secret, the cluster does: by `ttlSecondsAfterFinished` and an owner reference.

A pod shares no directory with its executor. So it has no inputs and results, its secret files are a
volume of that Secret, and its outputs are a termination message; see `kubernetes_outputs`.
"""

from __future__ import annotations

from base64 import b64encode
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.jobs.executor.runtimes.interface import EXCHANGE, OUTPUTS
from decube.jobs.executor.runtimes.kubernetes_api import NamespaceClient, PodLogFollower
from decube.jobs.executor.runtimes.kubernetes_command import command_for_kubelet, reference_warnings
from decube.jobs.executor.runtimes.kubernetes_outputs import (
    MESSAGE_BYTES_MAX,
    PATTERNS_KEY,
    SIDECAR,
    TOO_LARGE_EXIT_CODE,
    MaskedOutputs,
)
from decube.jobs.executor.supervisor.secret_files import POD_PATH, file_contents
from decube.kit.backoff import Backoff
from decube.kit.errors import Conflict, DecubeError, Denied, Internal, NotFound, Unavailable
from decube.model.labels import LOG_SECRET_LABEL

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from decube.jobs.executor.supervisor.protocol import StartRequest

_OWNER_LABEL: Final = "decube.io/executor"
_JOB_LABEL: Final = "app.kubernetes.io/job"
_TTL_AFTER_FINISHED_S: Final = 3600
_DEADLINE_MARGIN_S: Final = 300
_CONTAINER: Final = "job"
_GRACE_S: Final = 10
_TOO_LARGE: Final = f"on Kubernetes, $DECUBE_OUTPUTS must be below {MESSAGE_BYTES_MAX} bytes"
_NO_SIDECAR: Final = "on Kubernetes, masking outputs needs /bin/sh and sleep in the image"
_SIDECAR_TRIES_MAX: Final = 20
_REMOVE_TRIES_MAX: Final = 20
_LOG_TRIES_MAX: Final = 8
# A pod in these states never starts. The first failure of a pull can be temporary.
_FATAL_WAITING_REASONS: Final = frozenset(
    {"ImagePullBackOff", "InvalidImageName", "CreateContainerError", "CreateContainerConfigError"}
)
_REPORTED_WAITING_REASONS: Final = frozenset({"ErrImagePull", *_FATAL_WAITING_REASONS})
Json = dict[str, Any]


class KubernetesSettings(NamedTuple):
    """The namespace and options with which an executor creates Kubernetes Jobs."""

    kubeconfig: str  # kube_config
    context: str  # kube_context
    namespace: str  # default_namespace
    service_account: str  # service_account_name
    annotations: dict[str, str]  # job_pod_annotations


class KubernetesBackend:
    """Manages one executor's Jobs in a Kubernetes namespace."""

    def __init__(self, settings: KubernetesSettings, owner: str) -> None:
        self.settings = settings
        self.owner = owner
        self.cluster = NamespaceClient(settings.kubeconfig, settings.context, settings.namespace)

    async def open(self) -> None:
        """Delete Jobs left by a killed supervisor process; this also checks the credentials."""
        selector = f"{_OWNER_LABEL}={self.owner}"
        try:
            job_list = await self.cluster.request(
                "GET", self.cluster.path("jobs"), labelSelector=selector
            )
            for job in job_list["items"]:
                await remove_job(self.cluster, job["metadata"]["name"])
        except Denied as error:
            raise Unavailable(
                f"the cluster rejects this executor: {error.message}",
                hint="it needs the rights in `decube manual executors`",
            ) from error
        except DecubeError as error:
            raise Unavailable(error.message, hint="check --kubeconfig and --context") from error

    def create(self, request: StartRequest, directory: Path) -> KubernetesJob:
        """Return an object that will run an attempt as a Kubernetes Job, without creating it."""
        return KubernetesJob(self, request, directory.with_name(EXCHANGE) / OUTPUTS)

    async def close(self) -> None:
        """Close the connections to the API server."""
        await self.cluster.close()


class KubernetesJob:
    """The Kubernetes Job and Secret of one attempt."""

    def __init__(self, backend: KubernetesBackend, request: StartRequest, outputs: Path) -> None:
        self._outputs = outputs
        self._message_path = request["environment"].get("DECUBE_OUTPUTS")
        self._masked: MaskedOutputs | None = None
        if self._message_path and request["secrets"]:
            self._masked = MaskedOutputs(self._message_path, request["secrets"])
        self._backend = backend
        self._cluster = backend.cluster
        self._request = request
        self._name = "decube-" + request["id"].replace(".", "-")
        self._pod: Json = {}
        self._is_deleted = False
        self._note: Callable[[str], None] = lambda _: None

    async def prepare(self, note: Callable[[str], None]) -> None:
        """Create the Secret with the attempt's environment variables."""
        self._note = note
        for warning in reference_warnings(self._request["command"], self._request["environment"]):
            note(warning)
        secret: Json = {
            "metadata": {"name": self._name, "labels": {_OWNER_LABEL: self._backend.owner}},
            "stringData": self._request["environment"],
        }
        if self._masked is not None:
            secret["data"] = {PATTERNS_KEY: b64encode(self._masked.patterns()).decode()}
        with suppress(Conflict):  # the response to an earlier request was lost
            await self._cluster.request("POST", self._cluster.path("secrets"), secret)

    async def start(self) -> None:
        """Create the Job, and make it the owner of the Secret."""
        try:
            job = await self._cluster.request("POST", self._cluster.path("jobs"), self._manifest())
        except Conflict:  # as above
            job = await self._cluster.request("GET", self._cluster.path("jobs", self._name))
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": self._name}
        owned = {"metadata": {"ownerReferences": [owner | {"uid": job["metadata"]["uid"]}]}}
        await self._cluster.request("PATCH", self._cluster.path("secrets", self._name), owned)

    def _manifest(self) -> Json:
        request, settings = self._request, self._backend.settings
        limits = {"memory": request["memory_bytes"], "cpu": request["cpus"]}
        container: Json = {
            "name": _CONTAINER,
            "image": request["image"],
            "envFrom": [{"secretRef": {"name": self._name}}],
            "resources": {"limits": {name: str(limit) for name, limit in limits.items() if limit}},
        }
        if request["command"]:
            container["command"] = command_for_kubelet(request["command"])
        if self._message_path and self._masked is None:
            container["terminationMessagePath"] = self._message_path
        pod: Json = {
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": _GRACE_S,
            "containers": [container],
        }
        if files := file_contents(request):
            items = [{"key": name, "path": name} for name in files]
            # The files belong to root, and the image can have any user.
            source = {"secretName": self._name, "items": items, "defaultMode": 0o444}
            pod["volumes"] = [{"name": "secrets", "secret": source}]
            container["volumeMounts"] = [
                {"name": "secrets", "mountPath": POD_PATH, "readOnly": True}
            ]
            # These take precedence over the contents in `envFrom`.
            container["env"] = [{"name": name, "value": f"{POD_PATH}/{name}"} for name in files]
        if settings.service_account:
            pod["serviceAccountName"] = settings.service_account
        if "namespace" in request:
            # The default account is that of all teams, and may be allowed to read their Secrets.
            pod["automountServiceAccountToken"] = bool(settings.service_account)
            pod["enableServiceLinks"] = False
            container["securityContext"] = {
                "allowPrivilegeEscalation": False,
                "capabilities": {"drop": ["NET_RAW"]},
                "seccompProfile": {"type": "RuntimeDefault"},
            }
        if self._masked is not None:
            self._masked.add_to(pod, self._name)
        # The kubelet writes the log, so nothing masks it there.
        private_log = {LOG_SECRET_LABEL: self._name} if request["secrets"] else {}
        metadata: Json = {
            "labels": {_OWNER_LABEL: self._backend.owner, _JOB_LABEL: self._name} | private_log,
            "annotations": settings.annotations,
        }
        spec: Json = {
            "backoffLimit": 0,  # the server decides about retries
            "ttlSecondsAfterFinished": _TTL_AFTER_FINISHED_S,
            "template": {"metadata": metadata, "spec": pod},
        }
        if request["timeout_s"]:
            # Only a backstop: a live supervisor stops the Job earlier.
            spec["activeDeadlineSeconds"] = round(request["timeout_s"]) + _DEADLINE_MARGIN_S
        return {"metadata": metadata | {"name": self._name}, "spec": spec}

    async def output(self) -> AsyncIterator[bytes]:
        """Follow the pod's log until its container has terminated."""
        await self._wait_for_container()
        path = self._cluster.path("pods", self._pod["metadata"]["name"])
        log, backoff = PodLogFollower(self._cluster, path, _CONTAINER), Backoff()
        while True:
            has_ended = self._has_pod_ended()
            async for data in log.read():
                yield data
            if has_ended and not log.problem:
                return
            if has_ended and backoff.failures > _LOG_TRIES_MAX:
                self._note(f"the log is incomplete: {log.problem}")
                return
            await backoff.pause()
            await self._refresh_pod()

    async def _wait_for_container(self) -> None:
        """Wait until the container has started. Raises `Internal` if it never will."""
        backoff, noted = Backoff(), ""
        while not self._has_pod_ended() and "running" not in self._state():
            sidecar = self._status_of(SIDECAR)
            if "terminated" in sidecar.get("lastState", {}) | sidecar.get("state", {}):
                raise Internal(_NO_SIDECAR)
            waiting = sidecar.get("state", {}).get("waiting") or self._state().get("waiting", {})
            reason = waiting.get("reason", "")
            message = (
                f"{reason}: {waiting.get('message', '')}"
                if reason in _REPORTED_WAITING_REASONS
                else ""
            )
            if reason in _FATAL_WAITING_REASONS:
                raise Internal(f"cannot start {self._request['image']}: {message or noted}")
            message = message or self._pod_scheduled_message()
            if message and message != noted:
                self._note(message)
                noted = message
            await backoff.pause()
            await self._refresh_pod()

    async def _refresh_pod(self) -> None:
        """Refresh the Job's pod from the API server. A deleted pod keeps its last known state."""
        selector = f"{_JOB_LABEL}={self._name}"
        with suppress(Unavailable):
            pods = await self._cluster.request(
                "GET", self._cluster.path("pods"), labelSelector=selector
            )
            self._is_deleted = bool(self._pod) and not pods["items"]
            self._pod = (pods["items"] or [self._pod])[0]

    def _state(self, name: str = _CONTAINER) -> Json:
        """Return the state of a container: `waiting`, `running` or `terminated`."""
        state: Json = self._status_of(name).get("state", {})
        return state

    def _status_of(self, name: str) -> Json:
        field = "initContainerStatuses" if name == SIDECAR else "containerStatuses"
        containers = self._pod.get("status", {}).get(field) or ()
        # A webhook can inject other containers.
        return next((container for container in containers if container["name"] == name), {})

    def _has_pod_ended(self) -> bool:
        is_failed = self._pod.get("status", {}).get("phase") == "Failed"
        return self._is_deleted or "terminated" in self._state() or is_failed

    def _pod_scheduled_message(self) -> str:
        conditions = self._pod.get("status", {}).get("conditions") or []
        scheduled = (condition for condition in conditions if condition["type"] == "PodScheduled")
        return next((condition.get("message", "") for condition in scheduled), "")

    async def result(self) -> tuple[int | None, str]:
        """Return the container's exit code, or the reason why there is none."""
        terminated, status = self._state().get("terminated"), self._pod.get("status", {})
        if terminated is None:
            return None, status.get("message") or status.get("reason") or "its pod was deleted"
        if terminated.get("reason") == "OOMKilled":
            limit = self._request["memory_bytes"]
            return terminated["exitCode"], f"it used more than its limit of {limit} bytes of memory"
        message = terminated.get("message", "")
        # With another reason the container has not run, and the message is the kubelet's.
        if not self._message_path or terminated.get("reason") not in ("Completed", "Error"):
            return terminated["exitCode"], message
        if problem := await self._save_outputs(message):
            return terminated["exitCode"] or None, problem
        return terminated["exitCode"], ""

    async def _save_outputs(self, message: str) -> str:
        """Write the outputs in the job's message, or in its sidecar's. Return a problem, or ""."""
        if self._masked is not None:
            backoff = Backoff()
            while not (terminated := self._state(SIDECAR).get("terminated")):
                if self._is_deleted or backoff.failures > _SIDECAR_TRIES_MAX:
                    return "its pod has not returned the outputs"
                await backoff.pause()
                await self._refresh_pod()
            if code := terminated["exitCode"]:
                problem = f"masking its outputs has failed with the exit code {code}"
                return _TOO_LARGE if code == TOO_LARGE_EXIT_CODE else problem
            message = terminated.get("message", "")
        if len(content := message.encode()) >= MESSAGE_BYTES_MAX:
            return _TOO_LARGE
        self._outputs.write_bytes(self._masked.restore(content) if self._masked else content)
        return ""

    async def stop(self, grace_s: float) -> None:
        """Stop the pod: by `activeDeadlineSeconds`, which keeps the exit code, or by deletion."""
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


async def remove_job(cluster: NamespaceClient, name: str, *, is_running: bool = True) -> None:
    """Delete a Job and its Secret, and wait until a running pod is gone."""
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
