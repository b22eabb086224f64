"""Gives each namespace what pods expect there: a service account, and the authority of the API."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.runtime.plan import Create, Plan, change_of
from decube.parts.orchestrator.model.kinds import CONFIG_MAPS, SERVICE_ACCOUNTS, kind_of
from decube.parts.orchestrator.model.metadata import name_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

ACCOUNT: Final = "default"
CERTIFICATES: Final = "kube-root-ca.crt"
_ABOUT: Final = {
    "kubernetes.io/description": "Contains a CA bundle that can be used to verify the "
    "kube-apiserver when using internal endpoints such as the internal service IP or "
    "kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes "
    "clusters."
}


class NamespaceContents:
    """Creates what is missing in a namespace. `authority` is the certificate of the API's CA."""

    kind = kind_of("v1", "Namespace")
    uses: tuple[ResourceKind, ...] = (SERVICE_ACCOUNTS, CONFIG_MAPS)
    specs_only: tuple[ResourceKind, ...] = ()

    def __init__(self, authority: str) -> None:
        self._data = {"ca.crt": authority}

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return a namespace, or that of an object which every namespace has."""
        namespace, name = kind.parse_key(entry.row.key)
        if kind is self.kind:
            yield "", name
        elif name in (ACCOUNT, CERTIFICATES):
            yield "", namespace

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the missing objects."""
        namespace = name_of(item)
        if item["metadata"].get("deletionTimestamp"):
            return Plan()
        steps: list[Step] = []
        if world.get(SERVICE_ACCOUNTS, namespace, ACCOUNT) is None:
            steps.append(Create(SERVICE_ACCOUNTS, {"metadata": _metadata(namespace, ACCOUNT)}))
        found = world.get(CONFIG_MAPS, namespace, CERTIFICATES)
        if found is None:
            metadata = {**_metadata(namespace, CERTIFICATES), "annotations": _ABOUT}
            steps.append(Create(CONFIG_MAPS, {"metadata": metadata, "data": self._data}))
        elif found.get("data") != self._data:
            steps.append(change_of(found, self._corrected))
        return Plan(steps)

    def _corrected(self, item: Object) -> Object:
        return {**item, "data": self._data}


def _metadata(namespace: str, name: str) -> dict[str, Any]:
    return {"namespace": namespace, "name": name}
