"""The output of `decube store dump-log`."""

from __future__ import annotations

import sys
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from decube.cli.kv.output import key_value_to_json
from decube.cli.terminal.output import as_json
from decube.model.timestamps import rfc3339_micro
from decube.store.embedded import wal
from decube.store.types import format_lease_id

if TYPE_CHECKING:
    from decube.store.embedded.wal import KeyChange, LogEntry


def print_json(entry: LogEntry) -> None:
    """Print an entry as one line of JSON."""
    kind, fields = _log_entry_fields(entry)
    header: dict[str, Any] = {"sequence": entry.sequence, "term": entry.term}
    header |= {
        "written_at": _format_timestamp(entry.written_at_s),
        "revision": entry.revision,
        "kind": kind,
    }
    _print_without_flush(as_json({**header, **fields}))


def print_simple(entry: LogEntry) -> None:
    """Print an entry as one readable line, without values."""
    kind, fields = _log_entry_fields(entry)
    if kind == "write":
        text = ", ".join(_format_change(change) for change in fields["changes"])
    else:
        text = " ".join(f"{name}={value}" for name, value in fields.items())
    timestamp = _format_timestamp(entry.written_at_s)
    _print_without_flush(f"{entry.sequence} {timestamp} revision={entry.revision} {kind} {text}")


def _print_without_flush(line: str) -> None:
    """Print a line without a flush, because a log has many."""
    sys.stdout.write(line + "\n")


def _log_entry_fields(entry: LogEntry) -> tuple[str, dict[str, Any]]:  # noqa: PLR0911 - one for each kind
    match entry.logged:
        case wal.Write(changes):
            return "write", {"changes": [_key_change_to_json(change) for change in changes]}
        case wal.LeaseGrant(lease, ttl_s, expires_at_s):
            expiry = {"ttl_s": ttl_s, "expires_at": _format_timestamp(expires_at_s)}
            return "lease_grant", {"lease": format_lease_id(lease), **expiry}
        case wal.LeaseKeepAlive(lease, expires_at_s):
            renewed = {
                "lease": format_lease_id(lease),
                "expires_at": _format_timestamp(expires_at_s),
            }
            return "lease_keep_alive", renewed
        case wal.LeaseEnd(lease):
            return "lease_end", {"lease": format_lease_id(lease)}
        case wal.Compaction(revision):
            return "compact", {"compact_revision": revision}
        case wal.AuthChanges(changes):
            return "auth", {"users_and_roles": list(changes)}
        case wal.AlarmChange(member, alarm, raised):
            return "alarm", {"member": f"{member:x}", "alarm": alarm, "raised": raised}


def _key_change_to_json(change: KeyChange) -> dict[str, Any]:
    kv = key_value_to_json(change.kv)
    if change.deleted:
        return {"type": "delete"} | {name: kv[name] for name in kv if name.startswith("key")}
    return {"type": "put", **kv}


def _format_change(change: dict[str, Any]) -> str:
    key = change.get("key", change.get("key_base64"))
    return f"{change['type']} {key!r}"


def _format_timestamp(time_s: float) -> str:
    return rfc3339_micro(datetime.fromtimestamp(time_s, UTC))
