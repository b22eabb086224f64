"""What a local volume remembers of its deleted claim, and how long it is then kept."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.durations import Duration, parse_duration
from decube.kube.databases.instances import OUTDATED, STAGE_ANNOTATION
from decube.kube.deleted_volumes import DELETION, KEEP_DAYS, KEEP_S, UNDELETE_FOR
from decube.kube.metadata import annotations_of, controller_of, labels_of, name_of, uid_of
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import PersistentVolume, PersistentVolumeClaim, ResourceQuota

_METADATA_BYTES_MAX: Final = 32 << 10
"""A claim can have more annotations than its volume has room for."""
_BINDING_PREFIXES: Final = (
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/",
    "volumes.decube.io/moving",
)
"""The annotations that describe a binding, and not the claim."""
_ORDER_TO_DELETE: Final = (STAGE_ANNOTATION, OUTDATED)
"""With this annotation, a database would delete an undeleted claim again."""


class ClaimDeletion(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """A deleted claim: whose it was, and what it needs to be created again.

    `quota_bytes` is its namespace's quota for `requests.storage`, 0 without one.
    """

    claim_uid: str = ""
    namespace_uid: str = ""
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    managed_fields: list[dict[str, Any]] = []
    request: str = ""
    keep_s: float = KEEP_S
    quota_bytes: int = 0


def new_claim_deletion(
    claim: PersistentVolumeClaim, namespace_uid: str, quotas: Iterable[ResourceQuota]
) -> ClaimDeletion:
    """Describe a claim that is being deleted."""
    annotations = {
        key: value
        for key, value in annotations_of(claim).items()
        if not key.startswith(_BINDING_PREFIXES) and (key, value) != _ORDER_TO_DELETE
    }
    owners = [dict(e) for e in claim["metadata"].get("managedFields", ()) if "subresource" not in e]
    return ClaimDeletion(
        claim_uid=uid_of(claim),
        namespace_uid=namespace_uid,
        labels=_without_largest(labels_of(claim)),
        annotations=_without_largest(annotations),
        managed_fields=owners if len(msgspec.json.encode(owners)) < _METADATA_BYTES_MAX else [],
        request=str(claim["spec"].get("resources", {}).get("requests", {}).get("storage", "")),
        keep_s=keep_s_of_claim(claim),
        quota_bytes=storage_quota_bytes(quotas),
    )


def storage_quota_bytes(quotas: Iterable[ResourceQuota]) -> int:
    """Return a namespace's quota for `requests.storage`, 0 without one."""
    limits = (quota.get("spec", {}).get("hard", {}).get("requests.storage") for quota in quotas)
    return min((parse_quantity(str(size)).value for size in limits if size), default=0)


def claim_deletion_of(volume: PersistentVolume) -> ClaimDeletion | None:
    """Return the recorded deletion of a volume's claim. That of an earlier claim does not count."""
    if not (text := annotations_of(volume).get(DELETION)):
        return None
    try:
        deletion = msgspec.json.decode(text, type=ClaimDeletion)
    except msgspec.DecodeError:
        return None
    claim_uid = (volume["spec"].get("claimRef") or {}).get("uid")
    return deletion if claim_uid and deletion.claim_uid == claim_uid else None


def keep_s_of_claim(claim: PersistentVolumeClaim) -> float:
    """Return how long a claim's files outlive it. A generic ephemeral volume ends with its pod."""
    return 0.0 if is_ephemeral_claim(claim) else _annotated_keep_s(claim)


def is_ephemeral_claim(claim: PersistentVolumeClaim) -> bool:
    """Return whether a claim is that of a generic ephemeral volume: `POD-VOLUME`, owned by `POD`.

    A pod also owns the claim `TEMPLATE-POD` of a StatefulSet that deletes it when it scales down.
    """
    owner, name = controller_of(claim), name_of(claim)
    if owner is None or (owner["apiVersion"], owner["kind"]) != ("v1", "Pod"):
        return False
    return name.startswith(f"{owner['name']}-") and not name.endswith(f"-{owner['name']}")


def keep_s_of_volume(volume: PersistentVolume) -> float:
    """Return how long the files of a local volume stay after its deletion."""
    deletion = claim_deletion_of(volume) or ClaimDeletion()
    return min(deletion.keep_s, _annotated_keep_s(volume))


def describe_keep_s(keep_s: float) -> str:
    """Return how long a volume is kept, for a message."""
    return f"{KEEP_DAYS} days" if keep_s == KEEP_S else str(Duration.of_seconds(keep_s))


def _annotated_keep_s(item: PersistentVolume | PersistentVolumeClaim) -> float:
    """Ignore an invalid value, which must not cost the files."""
    try:
        keep_s = parse_duration(annotations_of(item)[UNDELETE_FOR]).nanoseconds / 1e9
    except KeyError, ValueError:
        return KEEP_S
    return keep_s if 0 <= keep_s < KEEP_S else KEEP_S


def _without_largest(entries: dict[str, str]) -> dict[str, str]:
    """Return the entries that fit into `_METADATA_BYTES_MAX`, the small ones first."""
    sizes = {key: len(msgspec.json.encode({key: value})) for key, value in entries.items()}
    kept, room_bytes = {}, _METADATA_BYTES_MAX
    for key in sorted(entries, key=sizes.__getitem__):
        if (room_bytes := room_bytes - sizes[key]) >= 0:
            kept[key] = entries[key]
    return kept
