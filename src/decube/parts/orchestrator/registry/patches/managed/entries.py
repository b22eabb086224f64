"""The entries of `metadata.managedFields`: for each way in which a manager writes, its fields."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from decube.parts.orchestrator.registry.patches.managed.sets import Fields, canonical, union_all

APPLY: Final = "Apply"
UPDATE: Final = "Update"
_UPDATES_MAX: Final = 10
_ANCIENT: Final = "ancient-changes"
_UNKNOWN: Final = "unknown"

Entry = dict[str, Any]
Identity = tuple[str, str, str, str]
Managers = dict[Identity, Entry]


class Writer(msgspec.Struct, frozen=True, kw_only=True):
    """The client of a write. `ignored` has the fields that the write cannot change."""

    manager: str
    api_version: str
    time: str
    subresource: str = ""
    ignored: Fields = msgspec.field(default_factory=dict)

    def entry(self, operation: str, fields: Fields) -> Entry:
        """Return the entry for fields that this client sets."""
        return {
            "manager": self.manager or _UNKNOWN,
            "operation": operation,
            "apiVersion": self.api_version,
            "time": self.time,
            "fieldsType": "FieldsV1",
            "fieldsV1": fields,
            **({"subresource": self.subresource} if self.subresource else {}),
        }


def identity(entry: Entry) -> Identity:
    """Return what entries of the same manager have in common. Apply counts in all versions."""
    operation = entry["operation"]
    version = "" if operation == APPLY else entry["apiVersion"]
    return entry.get("manager", ""), operation, version, entry.get("subresource", "")


def read_entries(listed: list[Entry] | None) -> Managers:
    """Return entries by their identity. Raises `ValueError` if they are malformed."""
    found = {}
    for entry in listed or ():
        if (
            entry.get("operation") not in (APPLY, UPDATE)
            or not entry.get("apiVersion")
            or entry.get("fieldsType") != "FieldsV1"
            or not isinstance(entry.get("fieldsV1") or {}, dict)
        ):
            raise ValueError("an entry of managedFields is malformed")
        found[identity(entry)] = {**entry, "fieldsV1": entry.get("fieldsV1") or {}}
    return found


def sent_entries(listed: list[Entry]) -> Managers:
    """Return entries that a client wrote itself. Raises `ValueError`."""
    return {
        name: {**entry, "fieldsV1": canonical(entry["fieldsV1"])}
        for name, entry in read_entries(listed).items()
    }


def listed_entries(managers: Managers) -> list[Entry]:
    """Return entries in their usual order."""
    return sorted(
        managers.values(),
        key=lambda entry: (
            entry["operation"],
            entry.get("time") or "",
            entry.get("manager", ""),
            entry["apiVersion"],
            entry.get("subresource", ""),
        ),
    )


def merge_oldest(managers: Managers) -> None:
    """Merge the oldest updates of each API version while there are too many."""
    updates = [name for name, entry in managers.items() if entry["operation"] == UPDATE]
    extra = len(updates) - _UPDATES_MAX
    if extra <= 0:
        return
    updates.sort(key=lambda name: (managers[name].get("time") or "", name))
    first: dict[str, Identity] = {}
    merged: dict[Identity, list[Fields]] = {}
    for name in updates:
        entry = managers[name]
        version = entry["apiVersion"]
        if version not in first:
            first[version] = name
            continue
        bucket = (_ANCIENT, UPDATE, version, "")
        base = managers[bucket] if bucket in managers else managers.pop(first[version])
        merged.setdefault(bucket, [base["fieldsV1"]]).append(entry["fieldsV1"])
        managers[bucket] = {
            "manager": _ANCIENT,
            "operation": UPDATE,
            "apiVersion": version,
            **({"time": entry["time"]} if entry.get("time") else {}),
            "fieldsType": "FieldsV1",
            "fieldsV1": {},
        }
        if name != bucket:
            del managers[name]
        extra -= 1
        if not extra:
            break
    for bucket, sets in merged.items():
        managers[bucket]["fieldsV1"] = union_all(reversed(sets))
