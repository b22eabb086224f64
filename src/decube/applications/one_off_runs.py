"""Runs a command once, in a new pod like those of a service.

The pod's container only waits, and the command is executed in it. So its input, output and exit
code arrive exactly, which a log cannot promise, and nobody who views the namespace sees them. Only
in an image without a shell is the command the container's own.

The pod belongs to a Job whose deadline the caller keeps extending. If the caller is killed, the
cluster ends and deletes both.
"""

from __future__ import annotations

import asyncio
import shlex
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.applications.names import (
    MAIN_CONTAINER,
    NO_ENTRYPOINT_ANNOTATION,
    RESOURCES,
    SERVICE_LABEL,
    TASK_OF_LABEL,
)
from decube.applications.objects import PODS
from decube.applications.task_pods import replace_command, task_template, why_must_run_alone
from decube.applications.workload_state import PULL_FAILURES
from decube.client.kubernetes.pod_streams import read_log
from decube.client.kubernetes.resource import Resource
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Invalid, NotFound, Unavailable, Unimplemented
from decube.kit.tasks import cancel_and_wait
from decube.kube.conditions import find_condition
from decube.kube.databases.replicated import is_replicated_database
from decube.kube.docker.images import REPORTED, ImageReport
from decube.kube.metadata import annotations_of
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence

    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object

LEASE_S: Final = 60
"""How long a run outlasts a caller that is gone. A failover of the servers takes less."""
_RENEWAL_S: Final = 10
_POLL_S: Final = 0.2
_JOBS: Final = RESOURCES["Job"]
_EVENTS: Final = Resource("v1", "events")
_SHELL: Final = "/bin/sh"
_WORD_VARIABLE: Final = "DECUBE_WORD_"
_START_FAILURES: Final = (*PULL_FAILURES, "CreateContainerConfigError")


@dataclass(frozen=True, kw_only=True)
class Terminal:
    """The caller's side of a run."""

    execute: Callable[[Object, Sequence[str]], Awaitable[int]]
    """Executes a command in a pod, and returns its exit code."""
    write: Callable[[bytes], None]
    warn: Callable[[str], None]


class OneOffRun:
    """One run of a command. Without words, it is the command of the workload's service.

    Raises `Invalid` if that must not run twice.
    """

    def __init__(
        self, application: Application, workload: Object, words: Sequence[str], timeout_s: float
    ) -> None:
        self._api, self._namespace = application.api, application.namespace
        self._workload, self._words, self._timeout_s = workload, words, timeout_s
        self._service = workload["metadata"]["labels"][SERVICE_LABEL]
        if is_replicated_database(workload):
            raise Invalid(
                f"{self._service} is a replicated database, whose files no other container can use",
                hint=f"use `decube apps exec {self._service} -- COMMAND`",
            )
        if not words and (reason := why_must_run_alone(workload)):
            raise Invalid(
                f"{self._service} must not run twice, because {reason}",
                hint=f"give another command, or use `decube apps exec {self._service} -- COMMAND`",
            )
        self._has_entrypoint = NO_ENTRYPOINT_ANNOTATION not in annotations_of(workload)
        self._clock = SystemClock()

    async def run(self, terminal: Terminal) -> int:
        """Return the command's exit code. The timeout limits its start. Raises `DecubeError`."""
        async with self._job(self._waiting_template()) as job:
            pod = await self._wait_for_start(job)
            if "running" in _state_of(pod):
                return await terminal.execute(pod, self._command(pod))
        terminal.warn(
            f"the image of {self._service} has no {_SHELL}, so the command gets no input, "
            "and its output is read from its log"
        )
        async with self._job(self._direct_template()) as job:
            return await self._follow(await self._wait_for_start(job), terminal.write)

    def _waiting_template(self) -> Object:
        template = task_template(self._workload, "run")
        template["metadata"]["annotations"][protocol.INSPECT] = "true"
        template["spec"]["terminationGracePeriodSeconds"] = 1  # The shell ignores signals.
        container = template["spec"]["containers"][0]
        # Only the node can expand the references to variables in the service's words.
        words = [*container.pop("command", ()), *container.pop("args", ())]
        container["env"] = container.get("env", []) + [
            {"name": f"{_WORD_VARIABLE}{index}", "value": word}
            for index, word in enumerate(words)
            if "$" in word
        ]
        container |= {"command": [_SHELL, "-c", "read -r line"], "stdin": True}
        container.pop("lifecycle", None)
        return template

    def _direct_template(self) -> Object:
        template = task_template(self._workload, "run")
        if self._words:
            words = [word.replace("$", "$$") for word in self._words]
            container = template["spec"]["containers"][0]
            replace_command(container, words, has_entrypoint=self._has_entrypoint)
        return template

    def _command(self, pod: Object) -> list[str]:
        """Return what the runtime would start: the entrypoint, and then the command."""
        container = self._workload["spec"]["template"]["spec"]["containers"][0]
        before, own, after = list[str](), container.get("command", []), list(self._words)
        if not own:
            image = self._image_report(pod)
            before = list(image.entrypoint)
            after = after or ([] if container.get("args") else list(image.command))
        if not self._words:
            own = [*own, *container.get("args", ())]
        elif not self._has_entrypoint:
            own = []
        if not (command := [*before, *own, *after]):
            raise Invalid(f"neither {self._service} nor its image has a command: give one")
        if not any("$" in word for word in own):
            return command
        references = (
            f'"${_WORD_VARIABLE}{index}"' if "$" in word else shlex.quote(word)
            for index, word in enumerate(own)
        )
        script = " ".join(("exec", shlex.join(before), *references, '"$@"'))
        return [_SHELL, "-c", script, "sh", *after]

    def _image_report(self, pod: Object) -> ImageReport:
        if (message := protocol.message_of(pod, REPORTED)) is None:
            raise Unimplemented(
                f"the agent of {pod['spec']['nodeName']} does not tell the entrypoint of an image",
                hint="upgrade the node with `decube upgrade`",
            )
        return protocol.decode(message, ImageReport, ImageReport())

    @asynccontextmanager
    async def _job(self, template: Object) -> AsyncGenerator[Object]:
        """Yield a new Job, which lasts as long as this context."""
        metadata: Object = {
            "generateName": f"{self._service}-run-",
            "labels": {TASK_OF_LABEL: self._service},
        }
        owner = self._workload
        # A run ends when its service is removed. A service's Job is replaced by each change.
        if owner["kind"] != "Job" and (uid := owner["metadata"].get("uid")):
            identity = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "uid": uid}
            metadata["ownerReferences"] = [identity | {"name": owner["metadata"]["name"]}]
        spec = {
            "activeDeadlineSeconds": LEASE_S,
            "backoffLimit": 0,
            "template": template,
            # The caller must still find the exit code of a command that is the container's own.
            "ttlSecondsAfterFinished": _RENEWAL_S,
        }
        job = await self._api.create(_JOBS, self._namespace, {"metadata": metadata, "spec": spec})
        name = job["metadata"]["name"]
        renewal = asyncio.create_task(self._renew(name), name="one-off-run-renewal")
        try:
            yield job
        finally:
            await cancel_and_wait(renewal)
            with suppress(DecubeError):  # Its deadline then ends it.
                options = {"propagationPolicy": "Background"}
                await self._api.delete(_JOBS, self._namespace, name, options)

    async def _renew(self, name: str) -> None:
        created_s = self._clock.monotonic_s()
        while True:
            await self._clock.sleep(_RENEWAL_S)
            deadline_s = round(self._clock.monotonic_s() - created_s) + LEASE_S
            with suppress(DecubeError):
                patch = {"spec": {"activeDeadlineSeconds": deadline_s}}
                await self._api.patch(_JOBS, self._namespace, name, patch)

    async def _wait_for_start(self, job: Object) -> Object:
        """Return a Job's pod once its container runs or has ended."""
        deadline_s = self._clock.monotonic_s() + self._timeout_s
        query = {"labelSelector": f"batch.kubernetes.io/controller-uid={job['metadata']['uid']}"}
        while True:
            pods, _ = await self._api.list(PODS, query, self._namespace)
            if pods and _state_of(pods[0]).keys() & {"running", "terminated"}:
                return pods[0]
            cause, is_final = _why_not_started(pods[0]) if pods else await self._rejection(job)
            if is_final or self._clock.monotonic_s() >= deadline_s:
                when = "" if is_final else f" within {self._timeout_s:g} s"
                raise Unavailable(
                    f"the pod for a run of {self._service} did not start{when}: {cause}",
                    hint=f"`decube events -n {self._namespace}` shows more",
                )
            await self._clock.sleep(_POLL_S)

    async def _rejection(self, job: Object) -> tuple[str, bool]:
        """Return why a Job has no pod, and whether the server has rejected one, as for a quota."""
        await self._api.get(_JOBS, self._namespace, job["metadata"]["name"])
        fields = f"involvedObject.uid={job['metadata']['uid']},reason=FailedCreate"
        events, _ = await self._api.list(_EVENTS, {"fieldSelector": fields}, self._namespace)
        return (events[0]["message"], True) if events else ("its Job has created none", False)

    async def _follow(self, pod: Object, write: Callable[[bytes], None]) -> int:
        """Pass on the log of a pod until it ends, and return the exit code."""
        name, query = pod["metadata"]["name"], {"container": MAIN_CONTAINER, "follow": "true"}
        if (ended := _state_of(pod).get("terminated", {})).get("reason") == "StartError":
            raise Invalid(f"the command cannot be started: {ended.get('message')}")
        async with aclosing(read_log(self._api, (self._namespace, name), query)) as chunks:
            async for chunk in chunks:
                write(chunk)
        deadline_s = self._clock.monotonic_s() + LEASE_S
        with suppress(NotFound):
            while self._clock.monotonic_s() < deadline_s:
                pod = await self._api.get(PODS, self._namespace, name)
                if ended := _state_of(pod).get("terminated"):
                    return int(ended["exitCode"])
                await self._clock.sleep(_POLL_S)
        raise Unavailable("the connection was lost before the command ended", hint="run it again")


def _state_of(pod: Object) -> Object:
    statuses = pod["status"].get("containerStatuses") or [{"state": {}}]
    return dict(statuses[0]["state"])


def _why_not_started(pod: Object) -> tuple[str, bool]:
    """Return what a pod waits for, and whether waiting is useless."""
    status = pod["status"]
    if status["phase"] == "Failed":
        return status.get("message") or "its init container has failed", True
    for container in (
        *status.get("initContainerStatuses", ()),
        *status.get("containerStatuses", ()),
    ):
        if waiting := container["state"].get("waiting"):
            reason = waiting.get("reason", "")
            return waiting.get("message") or reason, reason in _START_FAILURES
    scheduled = find_condition(status.get("conditions"), "PodScheduled")
    return scheduled.get("message") or "its node has not started it", False
