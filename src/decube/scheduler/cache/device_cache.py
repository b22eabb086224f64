"""The scheduler's view of claims and classes, and the changes of claims that it has decided on.

No device is allocated twice because of three rules:

- An allocation counts from the moment it is decided. A deallocation counts only once it is seen.
- Each write is a compare-and-swap on the version that it was decided on.
- A write stays pending until the watch shows another version of its claim. Then it has either
  happened, or can never happen. If its outcome is unknown, it is sent again.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from decube.kube.devices.claims import IMPLICIT_RESOURCE_PREFIX, allocated_devices_of
from decube.scheduler.cache.device_inventory import DeviceInventory, DeviceUsage

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.metadata import Object, ObjectKey
    from decube.scheduler.cache.node_table import NodeTable


@dataclass(slots=True)
class ClaimWrite:
    """The next version of a claim, or None for its deletion."""

    claim: Object | None
    base_version: int
    """The `resourceVersion` that it replaces, or 0 for a new claim."""
    is_sent: bool = False
    """Whether it has had a definite outcome, or is in flight."""
    may_be_stored: bool = False
    """Whether an attempt has started that was not rejected."""


class DeviceCache:
    """Devices, classes and claims. `version` rises with each change that may help a pod."""

    def __init__(self, nodes: NodeTable) -> None:
        self.inventory = DeviceInventory(nodes)
        self.usage = DeviceUsage()
        self.classes: dict[str, Object] = {}
        self.class_names_by_resource: dict[str, str] = {}
        """The class that provides each extended resource."""
        self.stored_claims: dict[ObjectKey, Object] = {}
        self.writes: dict[ObjectKey, ClaimWrite] = {}
        self.rejections: dict[ObjectKey, str] = {}
        """Why the last write of a claim failed, until its pod is told."""
        self.has_unreadable_claims: Callable[[], bool] = lambda: False
        self.version = 0
        self._claim_versions: dict[ObjectKey, int] = {}

    def claim(self, key: ObjectKey) -> Object | None:
        """Return a claim as it will be after its pending write."""
        write = self.writes.get(key)
        return self.stored_claims.get(key) if write is None else write.claim

    def set_class(self, name: str, device_class: Object | None) -> None:
        """Add or replace a DeviceClass, or remove it for None."""
        self.classes.pop(name, None)
        if device_class is not None:
            self.classes[name] = device_class
        # Of several classes for one resource, the newest wins, and then the first name.
        by_name = sorted(self.classes.items(), reverse=True)
        self.class_names_by_resource = names = {}
        for other, item in sorted(by_name, key=lambda pair: _creation_time(pair[1])):
            names[IMPLICIT_RESOURCE_PREFIX + other] = other
            if resource := item["spec"].get("extendedResourceName"):
                names[resource] = other

    def set_claim(self, key: ObjectKey, claim: Object | None, version: int) -> None:
        """Add or replace a claim as the watch shows it, or remove it for None."""
        if claim is not None and version == self._claim_versions.get(key):
            return
        self.set_write(key, None)
        self._claim_versions.pop(key, None)
        if claim is not None:
            claim["metadata"].pop("managedFields", None)
            self.usage.count(allocated_devices_of(claim), 1)
        self.usage.count(allocated_devices_of(self.stored_claims.pop(key, {})), -1)
        if claim is not None:
            self.stored_claims[key], self._claim_versions[key] = claim, version

    def can_change(self, key: ObjectKey) -> bool:
        """Return whether a claim has no write that may already be on its way to the store."""
        write = self.writes.get(key)
        return write is None or not (write.is_sent or write.may_be_stored)

    def assume(self, key: ObjectKey, claim: Object | None) -> None:
        """Decide on the next version of a claim that `can_change`, or on its deletion."""
        self.set_write(key, ClaimWrite(claim, self._claim_versions.get(key, 0)))

    def set_write(self, key: ObjectKey, write: ClaimWrite | None) -> None:
        """Replace or drop the pending write of a claim."""
        if not allocated_devices_of(self.stored_claims.get(key, {})):
            for pending, delta in ((self.writes.get(key), -1), (write, 1)):
                if pending is not None and pending.claim is not None:
                    self.usage.count(allocated_devices_of(pending.claim), delta)
        if write is None:
            self.writes.pop(key, None)
        else:
            self.writes[key] = write

    def restore_writes(self, earlier: dict[ObjectKey, ClaimWrite]) -> None:
        """Undo the decisions since `writes` was copied. No watch event may lie in between."""
        for key, write in list(self.writes.items()):
            if earlier.get(key) is not write:
                self.set_write(key, earlier.get(key))

    def adopt_writes(self, writes: dict[ObjectKey, ClaimWrite]) -> None:
        """Take over those writes of an interrupted scheduler that can still happen."""
        for key, write in writes.items():
            if write.may_be_stored and write.base_version == self._claim_versions.get(key, 0):
                write.is_sent = False
                self.set_write(key, write)


def _creation_time(item: Object) -> str:
    return str(item["metadata"].get("creationTimestamp", ""))
