"""Finds the `VOLUME`s of the services' images. Only a node can, since only it may reach an image.

A workload records them, so an image is inspected once. A short-lived pod makes a node pull it, and
its agent reports them even if that pod's command does not exist. If no node does, the rollout shows
why, or its pods report what was missed.
"""

from __future__ import annotations

import asyncio
import re
import secrets
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.applications.accounts import read_output, with_copies
from decube.applications.names import (
    IMAGE_REPORT_ANNOTATION,
    SERVICE_LABEL,
    WORKLOAD_KINDS,
    content_hash,
    on_node_of,
)
from decube.applications.objects import PODS
from decube.applications.unnamed_volumes import ImageVolumes, image_volumes_of, mounts_of, pods_of
from decube.applications.workload_state import PULL_FAILURES
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Denied, Invalid, Unimplemented
from decube.kube.conditions import find_condition
from decube.kube.docker.images import REPORTED, ImageReport
from decube.kube.docker.pods import ANONYMOUS_PULL
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object

_POLL_S: Final = 0.1
_PODS_MAX: Final = 4
_ACKNOWLEDGEMENT_S_MAX: Final = 20.0
_RUNTIME_VOLUME: Final = re.compile(
    r"^(?:\S+ ){3}\S*/containers/\w+/volumes/\w+ (\S+)", re.MULTILINE
)
"""In `mountinfo`, a directory that containerd has made for a `VOLUME`."""
_SMALL: Final = {"cpu": "100m", "memory": "32Mi"}
_RESTRICTED: Final = {
    "runAsUser": 65534,
    "runAsNonRoot": True,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


def known_image_volumes(
    stored: Collection[Object], pods: Sequence[Object]
) -> dict[str, ImageVolumes]:
    """Return what an application's stored objects and its pods tell about each service."""
    known = {}
    for workload in (obj for obj in stored if obj["kind"] in WORKLOAD_KINDS):
        recorded, written = image_volumes_of(workload), set[str]()
        paths = set(recorded or ())
        for pod in pods_of(workload, pods):
            unsaved = protocol.unsaved_paths(pod)
            written.update(unsaved.written)
            if _container_of(workload)["image"] == pod["spec"]["containers"][0]["image"]:
                paths |= {*unsaved.written, *unsaved.unwritten} - mounts_of(pod).keys()
        if recorded is not None or paths or written:
            known[_service_of(workload)] = ImageVolumes(tuple(sorted(paths)), frozenset(written))
    return known


def workloads_to_inspect(objects: Sequence[Object], stored: Collection[Object]) -> list[Object]:
    """Return the workloads whose image is new, or can have changed under its name."""
    inspected = {
        (_service_of(obj), _container_of(obj)["image"])
        for obj in stored
        if obj["kind"] in WORKLOAD_KINDS and image_volumes_of(obj) is not None
    }
    return [
        obj
        for obj in objects
        if obj["kind"] in WORKLOAD_KINDS
        if (_service_of(obj), _container_of(obj)["image"]) not in inspected
        or IMAGE_REPORT_ANNOTATION in obj["metadata"]["annotations"]
    ]


def known_image_reports(stored: Collection[Object]) -> dict[str, ImageReport]:
    """Return the reports with which an application's workloads were deployed, by service."""
    return {
        _service_of(obj): protocol.decode(text, ImageReport, ImageReport())
        for obj in stored
        if (text := (obj["metadata"].get("annotations") or {}).get(IMAGE_REPORT_ANNOTATION))
    }


class Inspection:
    """Inspects the images of workloads. `progress` shows a subject and a text."""

    def __init__(
        self,
        application: Application,
        progress: Callable[[str, str], None],
        timeout_s: float,
        copies: Mapping[str, str],
    ) -> None:
        """Pull with the Secrets that `copies` names in place of those that are not stored yet."""
        self._copies = copies
        self._application, self._progress = application, progress
        self._reports: dict[str, ImageReport] = {}
        self._clock, self._turns = SystemClock(), asyncio.Semaphore(_PODS_MAX)
        self._deadline_s = self._clock.monotonic_s() + timeout_s

    async def run(self, workloads: Sequence[Object]) -> dict[str, tuple[str, ...]]:
        """Return the paths of each service whose image a node has read. Raises `DecubeError`."""
        groups: dict[str, list[Object]] = {}
        for workload in workloads:
            groups.setdefault(content_hash(_pod_spec(workload)), []).append(workload)
        results = await asyncio.gather(*map(self._inspect, groups.values()), return_exceptions=True)
        found: dict[str, tuple[str, ...]] = {}
        for group, paths in zip(groups.values(), results, strict=True):
            if isinstance(paths, BaseException):
                raise paths
            if paths is not None:
                found |= dict.fromkeys(map(_service_of, group), paths)
        return found

    def report_after_run(self, service: str, earlier: ImageReport) -> ImageReport:
        """Return the report on a service's image. Without one, the image counts as changed."""
        if (report := self._reports.get(service)) is None:
            return replace(earlier, name="", digest="", id=secrets.token_hex(8))
        # An index gets a new digest whenever the image of another platform changes.
        return earlier if (report.name, report.id) == (earlier.name, earlier.id) else report

    async def _inspect(self, workloads: Sequence[Object]) -> tuple[str, ...] | None:
        api, namespace = self._application.api, self._application.namespace
        service, spec = _service_of(workloads[0]), _pod_spec(workloads[0])
        spec["imagePullSecrets"] = with_copies(spec["imagePullSecrets"], self._copies)
        # The node that runs the service will need the image, and may be the only one that has it.
        (term,) = next(iter(on_node_of(workloads[0]["metadata"]["labels"]).values()))
        preferred = [{"weight": 100, "podAffinityTerm": term}]
        spec["affinity"]["podAffinity"] = {
            "preferredDuringSchedulingIgnoredDuringExecution": preferred
        }
        annotations = dict.fromkeys((protocol.INSPECT, ANONYMOUS_PULL), "true")
        metadata = {"generateName": f"{service}-image-", "annotations": annotations}
        async with self._turns:
            try:
                pod = await api.create(PODS, namespace, {"metadata": metadata, "spec": spec})
            except Denied, Invalid:  # by a quota or a policy, which the service's own may satisfy
                return None
            try:
                return await self._wait_for_paths(pod["metadata"]["name"], workloads)
            finally:
                with suppress(DecubeError):
                    options = {"gracePeriodSeconds": 0}
                    await api.delete(PODS, namespace, pod["metadata"]["name"], options)

    async def _wait_for_paths(
        self, name: str, workloads: Sequence[Object]
    ) -> tuple[str, ...] | None:
        created_s, service = self._clock.monotonic_s(), _service_of(workloads[0])
        while (now_s := self._clock.monotonic_s()) < self._deadline_s:
            pod = await self._application.api.get(PODS, self._application.namespace, name)
            status = pod["status"]
            if message := protocol.message_of(pod, REPORTED):
                report = protocol.decode(message, ImageReport, ImageReport())
                self._reports |= dict.fromkeys(map(_service_of, workloads), report)
            if message := protocol.message_of(pod, protocol.DECLARED):
                return protocol.decode(message, tuple[str, ...], ())
            if status["phase"] in ("Succeeded", "Failed"):
                await self._require_no_unnamed_volumes(pod, workloads)
                return None
            states = (container["state"] for container in status.get("containerStatuses", ()))
            reasons = {state.get("waiting", {}).get("reason", "") for state in states}
            scheduled = find_condition(status.get("conditions"), "PodScheduled")
            if reasons & set(PULL_FAILURES) or scheduled.get("status") == "False":
                return None
            if now_s - created_s > _ACKNOWLEDGEMENT_S_MAX:
                if not status.get("startTime"):
                    node = pod["spec"].get("nodeName", "for it")
                    self._progress(f"pod/{name}", f"the node {node} does not respond")
                    return None
                self._progress(service, "waiting for its image")
            await self._clock.sleep(_POLL_S)
        return None

    async def _require_no_unnamed_volumes(self, pod: Object, workloads: Sequence[Object]) -> None:
        """Raise `Unimplemented` if an agent that reports nothing would let files be lost."""
        output = ""
        with suppress(DecubeError):
            output = await read_output(self._application, pod["metadata"]["name"])
        for workload in workloads:
            template = workload["spec"]["template"]
            scratch = protocol.scratch_paths(template["metadata"]["annotations"])
            for path in set(_RUNTIME_VOLUME.findall(output)) - scratch - mounts_of(template).keys():
                if not protocol.is_temporary(path):
                    raise Unimplemented(
                        f"{_service_of(workload)} has the VOLUME {path}, which the agent of "
                        f"{pod['spec']['nodeName']} is too old to keep",
                        hint="upgrade the node with `decube upgrade`, and deploy again",
                    )


def _pod_spec(workload: Object) -> Object:
    container = _container_of(workload)
    affinity = workload["spec"]["template"]["spec"].get("affinity") or {}
    own: Object = {
        "name": "main",
        **{field: container[field] for field in ("image", "imagePullPolicy") if field in container},
        "command": ["cat", "/proc/self/mountinfo"],
        "resources": {"limits": _SMALL, "requests": dict.fromkeys(_SMALL, "0")},
        "securityContext": _RESTRICTED,
    }
    return {
        "containers": [own],
        "imagePullSecrets": workload["spec"]["template"]["spec"].get("imagePullSecrets", []),
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "affinity": {key: rule for key, rule in affinity.items() if key == "nodeAffinity"},
    }


def _container_of(workload: Object) -> Object:
    container: Object = workload["spec"]["template"]["spec"]["containers"][0]
    return container


def _service_of(workload: Object) -> str:
    return str(workload["metadata"]["labels"].get(SERVICE_LABEL, ""))
