"""Records: pods of the flat API, which have no containers and never run.

They keep the form in which the flat API stores them. The Kubernetes API shows them as pods:

    stored  {"metadata":{"updateTimestamp":"...", ...},"spec":{},"status":{"phase":"running"}}
    shown   {"metadata":{...},"spec":{"containers":[]},"status":{"phase":"Unknown"}, ...}

A change by a Kubernetes client keeps the stored text of the status, unless it sets a phase.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.store.protocol import Store

ROOT: Final = "/decube/pods/"
HEAD: Final = b'{"kind":"Pod",'
"""Begins the pods that the Kubernetes API wrote."""
PHASES: Final = ("Pending", "Running", "Succeeded", "Failed", "Unknown")
_UPDATED: Final = "updateTimestamp"


def show(pod: Object) -> None:
    """Change a stored pod to the form of the Kubernetes API, if it is a record."""
    spec, metadata = pod.setdefault("spec", {}), pod["metadata"]
    metadata.pop(_UPDATED, None)
    if spec.get("containers"):
        return
    # Some clients refuse a pod without this list.
    spec["containers"] = []
    metadata.setdefault("uid", "")
    metadata.setdefault("creationTimestamp", None)
    status = pod.setdefault("status", {})
    status["phase"] = _shown_phase(status)


def encode_record(record: Object, before: bytes, now: str) -> bytes:
    """Return the new value of a record's row. Without a time, that of the last change stays."""
    old = msgspec.json.decode(before)
    metadata, spec, status = ({**record[name]} for name in ("metadata", "spec", "status"))
    metadata = {name: value for name, value in metadata.items() if value}
    metadata.pop("resourceVersion", None)
    if updated := now or old["metadata"].get(_UPDATED):
        metadata[_UPDATED] = updated
    spec.pop("containers", None)
    old_status = old.get("status", {})
    if status.get("phase") == _shown_phase(old_status):
        status.pop("phase")
        if "phase" in old_status:
            status["phase"] = old_status["phase"]
    return msgspec.json.encode({"metadata": metadata, "spec": spec, "status": status})


def _shown_phase(status: dict[str, Any]) -> str:
    phase = status.get("phase")
    return phase if phase in PHASES else "Unknown"


async def namespaces_of_pods(store: Store) -> list[str]:
    """Return the namespaces that have pods, with one small read for each."""
    found: list[str] = []
    keys = KeyRange.prefix(ROOT.encode())
    while True:
        request = RangeRequest(range=keys, limit=1, keys_only=True)
        rows = (await store.range(request)).kvs
        if not rows:
            return found
        namespace, slash, _ = rows[0].key[len(ROOT) :].partition(b"/")
        if slash:
            found.append(namespace.decode(errors="replace"))
        # "0" follows "/".
        after = ROOT.encode() + namespace + (b"0" if slash else b"\0")
        keys = KeyRange(after, keys.end)
