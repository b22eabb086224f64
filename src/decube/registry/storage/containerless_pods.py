"""Converts pods without containers, which DeCube's non-Kubernetes API creates, to and from Pods.

The code calls them "records". They are stored in that API's format, and served as Pods:

    stored  {"metadata":{"updateTimestamp":"...", ...},"spec":{},"status":{"phase":"running"}}
    served  {"metadata":{...},"spec":{"containers":[]},"status":{"phase":"Unknown"}, ...}

An update through the Kubernetes API keeps the stored `status.phase` unless it sets another phase.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.tasks import for_each_concurrently
from decube.kube.kinds import NAMESPACES
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.kube.metadata import Object
    from decube.store.protocol import Store

POD_KEY_PREFIX: Final = "/decube/pods/"
POD_KEY_PREFIX_BYTES: Final = POD_KEY_PREFIX.encode()
POD_JSON_PREFIX: Final = b'{"kind":"Pod",'
"""The first bytes of every pod that was written through the Kubernetes API."""
PHASES: Final = ("Pending", "Running", "Succeeded", "Failed", "Unknown")
_UPDATE_TIMESTAMP: Final = "updateTimestamp"


class _PartialPodSpec(msgspec.Struct, frozen=True):
    containers: tuple[msgspec.Raw, ...] | None = None


class _PartialPod(msgspec.Struct):
    spec: _PartialPodSpec = _PartialPodSpec()


_DECODER: Final = msgspec.json.Decoder(_PartialPod)


def is_record(stored_pod: bytes) -> bool:
    """Return whether a stored pod has no containers. Any client may have chosen its fields."""
    return not _DECODER.decode(stored_pod).spec.containers


def fill_containerless_pod_defaults(pod: Object) -> None:
    """Add the required Pod fields to a containerless pod created by DeCube's non-Kubernetes API."""
    spec, metadata = pod.setdefault("spec", {}), pod["metadata"]
    metadata.pop(_UPDATE_TIMESTAMP, None)
    if spec.get("containers"):
        return
    # Some clients reject a pod without this list.
    spec["containers"] = []
    metadata.setdefault("uid", "")
    metadata.setdefault("creationTimestamp", None)
    status = pod.setdefault("status", {})
    status["phase"] = _pod_phase_or_unknown(status)


def encode_containerless_pod(record: Object, old_value: bytes, now: str) -> bytes:
    """Encode an updated containerless pod for storage.

    DeCube's non-Kubernetes API can create pods without containers, and stores them in its own
    format, which an update through the Kubernetes API must preserve.
    """
    old = msgspec.json.decode(old_value)
    metadata, spec, status = ({**record[name]} for name in ("metadata", "spec", "status"))
    metadata = {name: value for name, value in metadata.items() if value}
    metadata.pop("resourceVersion", None)
    if updated := now or old["metadata"].get(_UPDATE_TIMESTAMP):
        metadata[_UPDATE_TIMESTAMP] = updated
    spec.pop("containers", None)
    old_status = old.get("status", {})
    if status.get("phase") == _pod_phase_or_unknown(old_status):
        status.pop("phase")
        if "phase" in old_status:
            status["phase"] = old_status["phase"]
    return msgspec.json.encode({"metadata": metadata, "spec": spec, "status": status})


def _pod_phase_or_unknown(status: dict[str, Any]) -> str:
    phase = status.get("phase")
    return phase if phase in PHASES else "Unknown"


async def find_missing_namespaces(store: Store) -> list[str]:
    """Return the namespaces that contain pods, but have no Namespace object.

    Only the gaps between the pods of existing namespaces are read, which are normally empty.
    """
    prefix, missing = NAMESPACES.key("", ""), list[str]()
    existing = await store.range(RangeRequest(range=KeyRange.prefix(prefix), keys_only=True))
    names = (row.key.removeprefix(prefix) for row in existing.kvs)
    occupied = sorted(POD_KEY_PREFIX_BYTES + name + b"/" for name in names)
    starts = (POD_KEY_PREFIX_BYTES, *(KeyRange.prefix(key).end for key in occupied))
    ends = (*occupied, KeyRange.prefix(POD_KEY_PREFIX_BYTES).end)

    async def search(gap: KeyRange) -> None:
        while rows := (await store.range(RangeRequest(range=gap, limit=1, keys_only=True))).kvs:
            namespace, slash, _ = rows[0].key[len(POD_KEY_PREFIX) :].partition(b"/")
            if slash:
                missing.append(namespace.decode(errors="replace"))
            # Skip the rest of the namespace: "0" is the character after "/".
            gap = KeyRange(POD_KEY_PREFIX_BYTES + namespace + (b"0" if slash else b"\0"), gap.end)

    await for_each_concurrently(map(KeyRange, starts, ends, strict=False), search)
    return sorted(missing)
