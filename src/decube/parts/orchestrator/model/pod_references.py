"""The objects to which a pod refers, and which the agent of its node may therefore read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

_SOURCES: Final = {
    "configMapKeyRef": "configmaps",
    "configMapRef": "configmaps",
    "secretKeyRef": "secrets",
    "secretRef": "secrets",
}


def needs_of(pod: Any) -> set[tuple[str, str, str]]:  # noqa: ANN401 - a stored pod
    """Return the objects that a pod refers to: what they are, and where."""
    namespace, spec = pod["metadata"].get("namespace", ""), pod["spec"]
    found = {("secrets", one.get("name", "")) for one in spec.get("imagePullSecrets", ())}
    if account := spec.get("serviceAccountName"):  # The mirror of a static pod has none.
        found.add(("serviceaccounts", account))
    for volume in spec.get("volumes", ()):
        found |= set(_of_volume(volume, pod["metadata"]["name"]))
    containers = (
        *spec.get("containers", ()),
        *spec.get("initContainers", ()),
        *spec.get("ephemeralContainers", ()),
    )
    for container in containers:
        sources = [one.get("valueFrom") or {} for one in container.get("env", ())]
        for source in (*sources, *container.get("envFrom", ())):
            for field, title in _SOURCES.items():
                if reference := source.get(field):
                    found.add((title, reference.get("name", "")))
    return {(title, namespace, name) for title, name in found}


def _of_volume(volume: Any, pod: str) -> Iterator[tuple[str, str]]:  # noqa: ANN401
    for part in (volume, *volume.get("projected", {}).get("sources", ())):
        if "configMap" in part:
            yield "configmaps", part["configMap"].get("name", "")
        if "secret" in part:
            secret = part["secret"]
            yield "secrets", secret.get("secretName") or secret.get("name", "")
    if "persistentVolumeClaim" in volume:
        yield "persistentvolumeclaims", volume["persistentVolumeClaim"]["claimName"]
    if "ephemeral" in volume:
        yield "persistentvolumeclaims", f"{pod}-{volume['name']}"
    if reference := volume.get("csi", {}).get("nodePublishSecretRef"):
        yield "secrets", reference["name"]
