"""Checks the volumes that a service's annotations for backups name, and translates their names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.applications.compose.labels import is_left_out
from decube.kube.unnamed_volumes.protocol import EXCLUDE_VOLUMES, normalized, scratch_paths

if TYPE_CHECKING:
    from decube.applications.compose.project import Findings, Service
    from decube.applications.compose.storage import Storage

_FROM: Final = "backups.decube.io/from"


def pod_annotations(service: Service, storage: Storage, findings: Findings) -> dict[str, str]:
    """Return the annotations of a service's pods. A wrong name would only fail its next backup."""
    annotations = service.annotations
    for name in service.model.get("annotations") or ():
        if is_left_out(name, service.keys_with_values):
            text = "those with the value of a variable are left out, since viewers would see it"
            findings.warn(service.path("annotations"), text)
    claims = {claim: claim for claim in storage.claims} | storage.claims_by_source
    own = {volume["name"]: volume for volume in storage.volumes}
    claims |= {name: name for name, volume in own.items() if "persistentVolumeClaim" in volume}
    known = f"its volumes are {', '.join(sorted(storage.claims))}" if claims else "it has none"

    def resolve(key: str, name: str) -> str:
        if name not in claims:
            message = f"the service has no volume {name[:100]}: {known}"
            findings.error(service.path(f"annotations.{key}"), message)
        return claims.get(name, name)

    if words := _words(annotations.get(_FROM, "")):
        parts = [word.partition("/") for word in words]
        if all(
            name and directory and ".." not in directory.split("/") for name, _, directory in parts
        ):
            resolved = [f"{resolve(_FROM, name)}/{directory}" for name, _, directory in parts]
            annotations |= {_FROM: ",".join(resolved)} if resolved != words else {}
        else:
            message = f"write VOLUME/DIRECTORY with the name of a volume: {known}"
            findings.error(service.path(f"annotations.{_FROM}"), message)
    words = _words(annotations.get(EXCLUDE_VOLUMES, ""))
    resolved = [
        word if word.startswith("/") or word in own else resolve(EXCLUDE_VOLUMES, word)
        for word in words
    ]
    # A path of the node and an NFS export have no name in the file, so their target stands for it.
    paths = scratch_paths(annotations)
    resolved += storage.volumes_without_data + [
        mount["name"]
        for mount in storage.mounts
        if normalized(mount["mountPath"]) in paths
        and own[mount["name"]].keys() & {"hostPath", "nfs"}
    ]
    return annotations | ({EXCLUDE_VOLUMES: ",".join(resolved)} if resolved != words else {})


def _words(text: str) -> list[str]:
    return [word.strip() for word in text.split(",") if word.strip()]
