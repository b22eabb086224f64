"""Finds the PersistentVolume for a claim, like upstream's `FindMatchingVolume`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple
from zlib import crc32

from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.volumes.references import VOLUMES_BY_CLAIM
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.metadata import is_terminating, key_of, name_of, uid_of
from decube.kube.quantities import parse_quantity
from decube.kube.volumes import storage_class_of
from decube.model.selector import Selector, read_selector

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim
    from decube.kube.metadata import ObjectKey


def find_prebound_volume(
    claim: PersistentVolumeClaim, snapshot: CacheSnapshot
) -> PersistentVolume | None:
    """Return a PV that is pre-bound to a PVC by its `claimRef`, and that satisfies the PVC.

    Ignores the storage class, because a PVC without one has been given the default class.
    """
    for volume in map(snapshot.decode_full_object, VOLUMES_BY_CLAIM.find(snapshot, key_of(claim))):
        if is_terminating(volume) or not is_volume_prebound_to_claim(volume, claim):
            continue
        offer = _pv_matching_fields(volume)._replace(storage_class=storage_class_of(claim))
        if not offer.mismatch_reason(_requested_fields(claim)):
            return volume
    return None


def find_available_volume(
    claim: PersistentVolumeClaim, snapshot: CacheSnapshot
) -> PersistentVolume | None:
    """Return the smallest available volume among those with the fewest access modes that fit.

    The claim's uid picks among equal volumes, so that concurrent claims rarely compete for one.
    """
    requested, selector = _requested_fields(claim), _selector_of(claim)
    offers = _AVAILABLE_VOLUMES.count_by_value(snapshot)
    for offer in sorted(offers, key=lambda offer: (len(offer.access_modes), offer.nanobytes)):
        if offer.mismatch_reason(requested):
            continue
        equal = _AVAILABLE_VOLUMES.find(snapshot, offer)
        if selected := [volume for volume in equal if selector.matches(volume.labels)]:
            return snapshot.decode_full_object(
                selected[crc32(uid_of(claim).encode()) % len(selected)]
            )
    return None


def is_volume_prebound_to_claim(volume: PersistentVolume, claim: PersistentVolumeClaim) -> bool:
    """Return whether a volume's `claimRef` points to a claim. An empty uid matches any uid."""
    reference = volume["spec"].get("claimRef")
    return (
        reference is not None
        and (reference.get("namespace"), reference.get("name")) == key_of(claim)
        and reference.get("uid", "") in ("", uid_of(claim))
    )


def volume_mismatch_reason(volume: PersistentVolume, claim: PersistentVolumeClaim) -> str:
    """Return why a PV does not satisfy a PVC, or "" if it does. Like `checkVolumeSatisfyClaim`."""
    if is_terminating(volume):
        return f'the volume is marked for deletion "{name_of(volume)}"'
    return _pv_matching_fields(volume).mismatch_reason(_requested_fields(claim))


class WaitingClaims:
    """The claims that have found no available volume, grouped by what they request.

    Claims with equal requests are interchangeable. So a volume wakes only one of each group that it
    satisfies, instead of all. That claim may be deleted or get another volume, so its next change
    wakes a successor, until one finds no volume.
    """

    def __init__(self) -> None:
        self._requests: dict[ObjectKey, _ClaimRequest] = {}
        self._groups: dict[_ClaimRequest, dict[ObjectKey, None]] = {}
        self._woken: dict[ObjectKey, _ClaimRequest] = {}

    def add(self, claim: PersistentVolumeClaim) -> None:
        """Add a claim that has just found no volume, and is not waiting yet."""
        key = key_of(claim)
        request = self._requests[key] = _requested_fields(claim), _selector_of(claim)
        self._groups.setdefault(request, {})[key] = None
        self._woken.pop(key, None)

    def discard(self, key: ObjectKey) -> None:
        """Remove a claim if it is waiting."""
        if request := self._requests.pop(key, None):
            del self._groups[request][key]
            if not self._groups[request]:
                del self._groups[request]

    def wake_for(
        self, volume: CachedObject[PersistentVolume], snapshot: CacheSnapshot
    ) -> list[ObjectKey]:
        """Return the first claim of each group that an available volume satisfies."""
        satisfied = [
            (requested, selector)
            for offer in _index_available_pv_by_matching_fields(volume)
            for requested, selector in self._groups
            if selector.matches(volume.labels) and not offer.mismatch_reason(requested)
        ]
        return [key for request in satisfied for key in self._wake_first(request, snapshot)]

    def hand_over(self, changed: ObjectKey, snapshot: CacheSnapshot) -> list[ObjectKey]:
        """Remove a changed claim. If it was woken, return its successor."""
        self.discard(changed)
        request = self._woken.pop(changed, None)
        return self._wake_first(request, snapshot) if request else []

    def _wake_first(self, request: _ClaimRequest, snapshot: CacheSnapshot) -> list[ObjectKey]:
        while group := self._groups.get(request):
            self.discard(key := next(iter(group)))
            # No event reports the deletions during a reload of the cache.
            if snapshot.object_resource_version(PERSISTENT_VOLUME_CLAIMS, *key):
                self._woken[key] = request
                return [key]
        return []


class _PvMatchingFields(NamedTuple):
    """The fields of a PersistentVolume that are compared with a claim's request."""

    nanobytes: int
    storage_class: str
    attributes_class: str
    volume_mode: str
    access_modes: frozenset[str]

    def mismatch_reason(self, requested: _PvMatchingFields) -> str:
        mismatches = {
            "requested PV is too small": self.nanobytes < requested.nanobytes,
            "storageClassName does not match": self.storage_class != requested.storage_class,
            "volumeAttributesClassName does not match": (
                self.attributes_class != requested.attributes_class
            ),
            "incompatible volumeMode": self.volume_mode != requested.volume_mode,
            "incompatible accessMode": not self.access_modes.issuperset(requested.access_modes),
        }
        return next((message for message, applies in mismatches.items() if applies), "")


_ClaimRequest = tuple[_PvMatchingFields, Selector]


def _selector_of(claim: PersistentVolumeClaim) -> Selector:
    return read_selector(claim["spec"].get("selector") or {})


def _requested_fields(claim: PersistentVolumeClaim) -> _PvMatchingFields:
    spec = claim["spec"]
    return _PvMatchingFields(
        parse_quantity(spec["resources"]["requests"]["storage"]).nano,
        storage_class_of(claim),
        spec.get("volumeAttributesClassName", ""),
        spec["volumeMode"],
        frozenset(spec["accessModes"]),
    )


def _pv_matching_fields(volume: PersistentVolume) -> _PvMatchingFields:
    spec = volume["spec"]
    return _PvMatchingFields(
        parse_quantity(spec["capacity"].get("storage", "0")).nano,
        storage_class_of(volume),
        spec.get("volumeAttributesClassName", ""),
        spec["volumeMode"],
        frozenset(spec["accessModes"]),
    )


def _index_available_pv_by_matching_fields(
    cached: CachedObject[PersistentVolume],
) -> list[_PvMatchingFields]:
    volume = cached.decode()
    is_available = (
        volume.get("status", {}).get("phase") == "Available"
        and "claimRef" not in volume["spec"]
        and not is_terminating(volume)
    )
    return [_pv_matching_fields(volume)] if is_available else []


_AVAILABLE_VOLUMES: Final = ObjectIndex(PERSISTENT_VOLUMES, _index_available_pv_by_matching_fields)
