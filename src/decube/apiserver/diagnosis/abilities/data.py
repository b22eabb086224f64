"""Which lasting data workloads mount, and which ConfigMaps and Secrets they read.

Plans follow the volumes themselves in their simulation.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.apiserver.diagnosis.abilities.losses import Loss
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding, missing_object_finding
from decube.kube import kinds, pods
from decube.kube.metadata import namespace_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.abilities.workloads import Workloads
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

_SETTINGS: Final = {kind.resource: kind for kind in (kinds.CONFIG_MAPS, kinds.SECRETS)}


class _Mount(NamedTuple):
    """`source` is a phrase, such as "the claim data"."""

    source: str
    sub_path: str
    path: str
    claim: DiagnosedObjectRef | None


class Mounts:
    """The mounts of each workload, and whether they are writable."""

    def __init__(self, workloads: Workloads) -> None:
        self._workloads = workloads
        self._mounts = {subject: _mounts_of(item.pod) for subject, item in workloads.items()}

    def lost_in(self, after: Mounts) -> Iterator[Loss]:
        """Yield a loss for data that a workload no longer finds, or that nothing mounts."""
        in_use = {mount.claim for mounts in after._mounts.values() for mount in mounts}
        for subject, mounts in self._mounts.items():
            kept = after._mounts.get(subject)
            for mount, is_writable in mounts.items() if self._workloads[subject].is_running else ():
                if kept is None:
                    is_lasting = subject.kind is not kinds.PODS
                    if is_lasting and mount.claim and mount.claim not in in_use:
                        message = "is no longer mounted by any workload"
                        yield Loss(Finding(mount.claim, "DataUnused", message), [subject])
                elif mount not in kept:
                    message = f"no longer has the data of {mount.source} at {mount.path}"
                    step = "keep its volume, `mountPath` and `subPath`, or move the data first"
                    yield Loss(Finding(subject, "DataUnmounted", message, step))
                elif is_writable and not kept[mount]:
                    message = f"can no longer write to {mount.source} at {mount.path}"
                    yield Loss(Finding(subject, "DataReadOnly", message, "remove `readOnly`"))


class Settings:
    """Whether the ConfigMaps and Secrets of each workload exist, also the optional ones."""

    def __init__(self, view: UserScopedLister, workloads: Workloads) -> None:
        self._exists = {
            (subject, source): view.has(*source)
            for subject, workload in workloads.items()
            for resource, namespace, name in sorted(pods.objects_referenced_by_pod(workload.pod))
            if resource in _SETTINGS
            and view.may_read(*(source := DiagnosedObjectRef(_SETTINGS[resource], namespace, name)))
        }

    def lost_in(self, after: Settings) -> Iterator[Loss]:
        """Yield a loss for each workload that still refers to an object that is gone."""
        for (subject, source), exists in after._exists.items():
            if not exists and self._exists.get((subject, source)):
                cause = missing_object_finding(source, "keep it, or remove the reference first")
                yield Loss(
                    Finding(subject, cause.reason, "loses some of its settings", cause=cause)
                )


def _mounts_of(pod: api.Pod) -> dict[_Mount, bool]:
    """Leave out init containers: they end before the workload runs."""
    volumes: dict[str, Any] = {volume["name"]: volume for volume in pod["spec"].get("volumes", ())}
    found: dict[_Mount, bool] = {}
    for container in pods.regular_and_sidecar_containers(pod["spec"]):
        for item in container.get("volumeMounts", ()):
            volume, claim = volumes.get(item["name"], {}), None
            if source := volume.get("persistentVolumeClaim"):
                kind, name = kinds.PERSISTENT_VOLUME_CLAIMS, source["claimName"]
                phrase, claim = (
                    f"the claim {name}",
                    DiagnosedObjectRef(kind, namespace_of(pod), name),
                )
            elif source := volume.get("hostPath"):
                phrase = f"the node's {source['path']}"
            elif source := volume.get("nfs"):
                phrase = f"{source['server']}:{source['path']}"
            else:
                continue
            sub_path = item.get("subPath") or item.get("subPathExpr", "")
            mount = _Mount(phrase, sub_path, item["mountPath"].rstrip("/") or "/", claim)
            is_writable = not item.get("readOnly") and not source.get("readOnly")
            found[mount] = found.get(mount, False) or is_writable
    return found
