"""Derives what an application remembers from its revisions and its `Application`. Pure.

The revisions decide, so that those of 0.7.0 and rollbacks count too. The `Application` outlasts
them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from decube.applications.origin import Origin
from decube.applications.projects.types import Memory
from decube.applications.revisions import last_deployed

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.applications.revisions import Revision
    from decube.client.kubernetes.resource import Object


class _Flags(msgspec.Struct, omit_defaults=True):
    profiles: list[str] = []
    domains: list[str] = []
    certificate: str = ""


def memory_of(history: Sequence[Revision], stored: Object | None) -> Memory | None:
    """Return the options of the last deployment that has worked, or else of the last attempt."""
    kept = _read_spec(stored.get("spec") or {}) if stored else None
    revision = last_deployed(history)
    if revision is None and history and not _has_worked(stored):
        revision = history[-1]
    if revision is None:
        return kept
    origin = revision.origin or (kept.origin if kept else Origin())
    return Memory(origin, _read_flags(revision.flags))


def content_of(history: Sequence[Revision] | None, stored: Object | None) -> Object:
    """Return what an `Application` should have. Without a readable history, its `spec` stays."""
    if history is None:
        return {"status": {"result": "damaged", "hasWorked": _has_worked(stored)}}
    memory = memory_of(history, stored) or Memory()
    spec = msgspec.json.decode(msgspec.json.encode(memory.origin)) | memory.flags
    if "env_files" in spec:
        spec["envFiles"] = spec.pop("env_files")
    status: Object = {"result": "removed"}
    if history:
        status = {"revision": history[-1].number, "result": history[-1].state}
    status["hasWorked"] = _has_worked(stored) or last_deployed(history) is not None
    return {"spec": spec, "status": status}


def _has_worked(stored: Object | None) -> bool:
    return bool(stored and (stored.get("status") or {}).get("hasWorked"))


def _read_spec(spec: Mapping[str, Any]) -> Memory:
    try:
        origin = msgspec.convert({**spec, "env_files": spec.get("envFiles", ())}, Origin)
    except msgspec.ValidationError:  # Editors can write it, and must not break others' commands.
        origin = Origin()
    return Memory(origin, _read_flags(spec))


def _read_flags(flags: Mapping[str, Any]) -> dict[str, Any]:
    try:
        return dict(msgspec.to_builtins(msgspec.convert(flags, _Flags)))
    except msgspec.ValidationError:
        return {}
