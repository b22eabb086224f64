"""`decube store repair`: finds the rows of DeCube that cannot be read, and repairs them."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.access.authentication.bearer_tokens.types import TOKENS
from decube.access.authentication.signed_tokens.keys import SIGNING_KEYS
from decube.access.authorization.kinds import RBAC_KINDS
from decube.api.leases.service import LEASES
from decube.apiserver.identity.revocations import REVOCATIONS
from decube.cli.store.tables import REPAIRED_BY_SERVERS, TABLES, replacement_in_table
from decube.jobs.compat.octavius.registrations import OCTAVIUS_EXECUTORS
from decube.jobs.definitions.service import JOBS
from decube.jobs.runs.dispatch.sessions import EXECUTORS
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS
from decube.jobs.schedules.types import SCHEDULES
from decube.keyring import row as keyring
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Unavailable, system_reason
from decube.kit.files import replace_file, sync_directory
from decube.kit.text import escape_bytes
from decube.model.access_state import KEY, AccessState
from decube.model.reserved_keys import SERVER_SECRETS
from decube.model.timestamps import rfc3339
from decube.objects.kind import ROOT
from decube.registry.reservations import find_leaked_ip_and_port_allocations
from decube.store.pages import read_all
from decube.store.types import Delete, KeyRange, Put, Txn, has_revision

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.daemon.recovery.planning import Write
    from decube.objects.kind import Kind
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_KINDS: Final[tuple[Kind[Any], ...]] = (
    *(TOKENS, SIGNING_KEYS, *RBAC_KINDS),
    *(JOBS, RUNS, FINISHED_RUNS, SCHEDULES, EXECUTORS, OCTAVIUS_EXECUTORS, LEASES),
)
_KUBERNETES: Final = f"{ROOT}kubernetes/".encode()
_RESERVATIONS: Final = _KUBERNETES + b"reserved/"
_DECODERS: Final[dict[bytes, msgspec.json.Decoder[Any]]] = {
    KEY: msgspec.json.Decoder(AccessState),
    keyring.KEY: msgspec.json.Decoder(keyring.KeyringRow),
    REVOCATIONS: msgspec.json.Decoder(int),
    **{kind.root.encode(): msgspec.json.Decoder(kind.type) for kind in _KINDS},
    **dict.fromkeys(
        (
            _KUBERNETES,
            *(
                f"{ROOT}{kind}/".encode()
                for kind in ("pods", "job-secrets", "job-sources", "shared-secrets")
            ),
        ),
        msgspec.json.Decoder(dict[str, msgspec.Raw]),
    ),
}
"""Decoders by key or key prefix. The first match wins."""
_CLOCK: Final = SystemClock()


class DamagedRow(NamedTuple):
    """A row that cannot be read, and its new value; None deletes it."""

    row: KeyValue
    problem: str
    value: bytes | None

    @property
    def is_repairable(self) -> bool:
        """False for what a server repairs, and for the keyring, which all encrypted values need."""
        return self.row.key not in (keyring.KEY, *REPAIRED_BY_SERVERS)

    def view(self) -> dict[str, str]:
        """Return the key, problem and planned repair, for output."""
        repair = "delete" if self.value is None else "replace"
        key = escape_bytes(self.row.key)
        return {
            "key": key,
            "problem": self.problem,
            "repair": repair if self.is_repairable else "none",
        }


async def find_damaged_rows(store: Store) -> list[DamagedRow]:
    """Return DeCube's own rows that cannot be decoded, and orphaned reservations."""
    damaged = [
        DamagedRow(row, problem, _least_privilege_replacement(row.key))
        async for row in read_all(store, KeyRange.prefix(ROOT.encode()))
        if (problem := _decode_error_message(row))
    ]
    orphans = await find_leaked_ip_and_port_allocations(
        store, {damage.row.key for damage in damaged}
    )
    problem = "reserved for a Service or node that is damaged or gone"
    return [*damaged, *(DamagedRow(row, problem, None) for row in orphans)]


def _decode_error_message(row: KeyValue) -> str:
    if row.key in SERVER_SECRETS or row.key.startswith(_RESERVATIONS):
        return ""
    for table in TABLES:
        if table.has(row.key):
            return table.describe_damage(row.value)
    for prefix, decoder in _DECODERS.items():
        if row.key.startswith(prefix) if prefix.endswith(b"/") else row.key == prefix:
            try:
                decoder.decode(row.value)
            except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
                return str(error)
            break
    return ""


def _least_privilege_replacement(key: bytes) -> bytes | None:
    """Return the most restrictive replacement for a damaged value. None deletes the key."""
    now = _CLOCK.now()
    if key == KEY:
        state = AccessState(is_on=True, since=rfc3339(now), by="decube store repair")
        return msgspec.json.encode(state)
    if key.startswith(REVOCATIONS):
        return b"%d" % now.timestamp()
    return replacement_in_table(key, now)


def save_rows(damaged: Sequence[DamagedRow], directory: Path) -> Path:
    """Write the damaged rows to a new file, and return it. Raises `Unavailable`."""
    file = directory.absolute() / f"damaged-rows-{_CLOCK.now():%Y%m%dT%H%M%S%fZ}.json"
    rows = [
        {**damage.view(), "value_base64": base64.b64encode(damage.row.value).decode()}
        for damage in damaged
    ]
    try:
        replace_file(file, msgspec.json.format(msgspec.json.encode(rows)))
        sync_directory(file.parent)
    except OSError as error:
        raise Unavailable(
            f"cannot save the damaged rows in {file}: {system_reason(error)}",
            hint="nothing was changed; the directory must be writable",
        ) from error
    return file


async def repair_rows(damaged: Sequence[DamagedRow], write: Write) -> None:
    """Delete or replace rows. Raises `Conflict` for one that has changed since it was read."""
    for row, _, value in damaged:
        keys = KeyRange(row.key)
        same = has_revision(row.key, row.mod_revision)
        change = Delete(keys) if value is None else Put(row.key, value)
        if not (await write(Txn(compares=(same,), success=(change,)))).succeeded:
            raise Conflict(f"{escape_bytes(row.key)} has just changed: run this command again")
