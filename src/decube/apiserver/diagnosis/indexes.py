"""Per-request indexes that the watch caches lack: objects by label, and Events by object.

Diagnosis rules cannot yield to the event loop, so the indexes are built before the rules run. They
leave out what the user may not list, so a user without permissions causes little work.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.tasks import cooperative_batches
from decube.kube.kinds import EVENTS, PODS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from decube.kube.kinds import ResourceKind
    from decube.objects.cache_storage import Entry
    from decube.registry.storage.selection import IndexedObjectFields

_BATCH_SIZE: Final = 250


class WarningEvent(NamedTuple):
    """An Event of the type Warning. `field_path` names a container, like `spec.containers{app}`."""

    revision: int
    reason: str
    message: str
    field_path: str
    last_time: str


class DiagnosisIndexes:
    """Indexes pods and workloads by pod label, and Warning Events by involved object."""

    def __init__(self, may_read: Callable[[ResourceKind, str, str], bool]) -> None:
        self._may_read = may_read
        self._keys: dict[tuple[ResourceKind, str], dict[tuple[str, str], set[bytes]]] = {}
        self._warnings: dict[tuple[str, str], list[WarningEvent]] = defaultdict(list)

    async def index_by_pod_labels(
        self, kind: ResourceKind, entries: Iterable[Entry[IndexedObjectFields]]
    ) -> None:
        """Index pods by their labels, or workloads by those of their pod template."""
        async for batch in cooperative_batches(entries, _BATCH_SIZE):
            for entry in batch:
                scope = (kind, entry.view.metadata.namespace)
                if not self._may_read(*scope, ""):
                    continue
                if (by_label := self._keys.get(scope)) is None:
                    by_label = self._keys[scope] = defaultdict(set)
                labels = entry.view.labels if kind is PODS else pod_template_labels(entry.row.value)
                for label in labels.items():
                    by_label[label].add(entry.row.key)

    async def index_warning_events(self, entries: Iterable[Entry[IndexedObjectFields]]) -> None:
        """Index the Events of the type Warning by the uid of their `involvedObject`."""
        async for batch in cooperative_batches(entries, _BATCH_SIZE):
            for entry in batch:
                if b'"Warning"' not in entry.row.value:  # Most events need no decoding.
                    continue
                if not self._may_read(EVENTS, entry.view.metadata.namespace, ""):
                    continue
                event = msgspec.json.decode(entry.row.value)
                target, message = event.get("involvedObject", {}), event.get("message", "").strip()
                reason, field_path = event.get("reason", ""), target.get("fieldPath", "")
                last_time = event.get("lastTimestamp") or ""
                self._warnings[entry.view.metadata.namespace, target.get("uid", "")].append(
                    WarningEvent(entry.row.mod_revision, reason, message, field_path, last_time)
                )

    def storage_keys_matching_labels(
        self, kind: ResourceKind, namespace: str, selector: Mapping[str, str]
    ) -> set[bytes]:
        """Return the storage keys of the objects that match a non-empty label selector."""
        by_label = self._keys.get((kind, namespace), {})
        fewest, *others = sorted(
            (by_label.get(label, set()) for label in selector.items()), key=len
        )
        return fewest.intersection(*others)

    def warning_events(self, namespace: str, uid: str) -> list[WarningEvent]:
        """Return the Warning Events about an object, the latest first."""
        return sorted(self._warnings.get((namespace, uid), ()), reverse=True)


def pod_template_labels(workload: bytes) -> Mapping[str, str]:
    """Return the labels of the pods of a stored workload or CronJob."""
    spec = msgspec.json.decode(workload).get("spec", {})
    template = spec.get("jobTemplate", {}).get("spec", spec).get("template", {})
    return template.get("metadata", {}).get("labels") or {}
