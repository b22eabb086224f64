"""Unpacks a tar archive into the volume of a claim, through a pod that exists only for that."""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.pod_streams import CommandStreams, execute_command
from decube.kit.errors import AlreadyExists, Conflict, DecubeError, Invalid, Unavailable
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PODS
from decube.kube.nodes import LABEL_HOSTNAME
from decube.object_transfer.holds import released
from decube.object_transfer.items import DATA, PREFIX, STATEFUL_SET, merged, nested
from decube.object_transfer.start import find_held
from decube.object_transfer.volumes import claims_of

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_LABEL: Final = PREFIX + "unpacks"
_CONTAINER: Final = "tar"
_END_OF_ARCHIVE: Final = bytes(1024)
_POLL_S: Final = 0.2
_ERROR_BYTES_MAX: Final = 2000
# tar stops reading at the end of the archive, and the sender must not fail on its padding.
_UNPACK: Final = "tar -x -p --numeric-owner -f - -C /volumes/0 && cat >/dev/null && sync"
_AGAIN: Final = "the claim still counts as empty: run the command again"


@dataclass(frozen=True)
class Unpacking:
    """Where an archive goes. `image` has `sh` and `tar`. Without `node`, the scheduler picks."""

    namespace: str
    claim: str
    image: str
    node: str = ""
    overwrite: bool = False
    start_timeout_s: float = 300.0


async def unpack_into_claim(
    api: KubernetesClient, job: Unpacking, archive: AsyncIterator[bytes]
) -> int:
    """Fill a volume, mark its claim, and return the archive's size. Raises `DecubeError`."""
    await _require_unused(api, job)
    # A sender that fails at once, or asks for a password, does so before there is a pod.
    first = await anext(archive, b"")
    if not first:
        raise Invalid("standard input is empty: it must be a tar archive", hint=_AGAIN)
    pod = await _build_pod(api, job)
    name = pod["metadata"]["name"]
    size, tail, errors = 0, b"", bytearray()

    async def chunks() -> AsyncIterator[bytes]:
        nonlocal size, tail
        chunk = first
        while chunk:
            size, tail = size + len(chunk), (tail + chunk)[-len(_END_OF_ARCHIVE) :]
            yield chunk
            chunk = await anext(archive, b"")

    def keep(output: bytes) -> None:
        errors.extend(output[: _ERROR_BYTES_MAX - len(errors)])

    with suppress(AlreadyExists):  # of a command that was killed
        await api.create(PODS, job.namespace, pod)
    try:
        await _wait_until_running(api, job, name)
        streams = CommandStreams(stdout=keep, stderr=keep, stdin=chunks())
        key, command = (job.namespace, name), ("sh", "-c", _UNPACK)
        code = await execute_command(api, key, _CONTAINER, command, streams)
    finally:
        with suppress(DecubeError):
            await api.delete(PODS, job.namespace, name, {"gracePeriodSeconds": 0})
    if code != 0:
        raise Invalid(f"tar failed: {errors.decode(errors='replace').strip()}", hint=_AGAIN)
    if tail != _END_OF_ARCHIVE:
        raise Invalid("the archive is truncated or compressed", hint=_AGAIN)
    patch = {"metadata": {"annotations": {DATA: "copied"}}}
    await api.patch(PERSISTENT_VOLUME_CLAIMS, job.namespace, job.claim, patch)
    return size


async def _require_unused(api: KubernetesClient, job: Unpacking) -> None:
    claim = await api.get(PERSISTENT_VOLUME_CLAIMS, job.namespace, job.claim)
    if nested(claim, "metadata", "annotations", DATA) != "pending" and not job.overwrite:
        raise Conflict(
            f"the claim {job.claim} does not wait for files, and may have some",
            hint="--overwrite unpacks the archive over them",
        )
    pods, _ = await api.list(PODS, {"labelSelector": f"!{_LABEL}"}, job.namespace)
    for pod in pods:
        volumes = pod["spec"].get("volumes") or ()
        names = [nested(volume, "persistentVolumeClaim", "claimName") for volume in volumes]
        if job.claim in names and nested(pod, "status", "phase") not in ("Succeeded", "Failed"):
            message = f"the pod {pod['metadata']['name']} uses the claim {job.claim}"
            raise Conflict(message, hint="stop its workload first")


async def _build_pod(api: KubernetesClient, job: Unpacking) -> Object:
    """Return the pod. A local volume stays on its node, so it is placed like the claim's users."""
    claims, _ = await api.list(PERSISTENT_VOLUME_CLAIMS, {}, job.namespace)
    names, placement = [job.claim], {}
    for workload in await find_held(api, job.namespace):
        used = claims_of(workload, [claim["metadata"]["name"] for claim in claims])
        if job.claim in used:
            spec = released(workload).pod_spec
            placement = {
                "nodeSelector": spec.get("nodeSelector"),
                "tolerations": spec.get("tolerations"),
                "affinity": {"nodeAffinity": nested(spec, "affinity", "nodeAffinity")},
            }
            if workload.type == STATEFUL_SET:  # Only those of the same pod.
                ordinal = job.claim.rpartition("-")[2]
                used = [name for name in used if name.endswith(f"-{workload.name}-{ordinal}")]
            names += [name for name in used if name not in names]
    if job.node:
        placement["nodeSelector"] = {LABEL_HOSTNAME: job.node}
    container = {
        "name": _CONTAINER,
        "image": job.image,
        "command": ["sleep", "86400"],
        "volumeMounts": [
            {"name": f"volume-{index}", "mountPath": f"/volumes/{index}"}
            for index in range(len(names))
        ],
    }
    volumes = [
        {"name": f"volume-{index}", "persistentVolumeClaim": {"claimName": name}}
        for index, name in enumerate(names)
    ]
    spec = {"restartPolicy": "Never", "automountServiceAccountToken": False, **placement}
    spec["terminationGracePeriodSeconds"] = 0  # `sleep` ignores SIGTERM, and would block the claim.
    name = f"unpack-{hashlib.sha256(job.claim.encode()).hexdigest()[:10]}"
    return {
        "metadata": {"name": name, "labels": {_LABEL: "true"}},
        "spec": merged({}, {**spec, "containers": [container], "volumes": volumes}),
    }


async def _wait_until_running(api: KubernetesClient, job: Unpacking, name: str) -> None:
    status: object = {}
    with suppress(TimeoutError):
        async with asyncio.timeout(job.start_timeout_s):
            while nested(status, "phase") not in ("Succeeded", "Failed"):
                status = (await api.get(PODS, job.namespace, name)).get("status")
                if nested(status, "phase") == "Running":
                    return
                await asyncio.sleep(_POLL_S)
    states = [entry.get("state") for entry in nested(status, "containerStatuses") or ()]
    reasons = [nested(state, "waiting", "message") for state in states]
    reasons += [condition.get("message") for condition in nested(status, "conditions") or ()]
    raise Unavailable(
        f"the pod {name} has not started: {next(filter(None, reasons), 'no reason is known')}",
        hint="it needs a ready node; --node selects one, and --image another image with tar",
    )
