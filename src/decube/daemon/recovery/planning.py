"""Collects the keys that a recovery needs, combines the plans of all parts, and applies them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.access import recovery as access
from decube.access.retired_machines import RETIRED_MACHINES
from decube.api.leases import recovery as leases
from decube.apiserver.identity import recovery as kubernetes
from decube.jobs import recovery as jobs
from decube.kit.errors import Conflict, Corrupt
from decube.machine_updates.recovery import stop_restored_plan
from decube.model.recovery import (
    TIMELINE_KEY,
    RecoveryPlan,
    Rollback,
    Rows,
    Timeline,
    read_timeline,
)
from decube.model.reserved_keys import MACHINE_PLAN_KEY, SIGNING_KEYS_PREFIX
from decube.model.timestamps import rfc3339
from decube.objects.kind import ROOT
from decube.store.embedded.dump import scan_dump
from decube.store.pages import read_all, read_ranges
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterable, Awaitable, Callable, Collection, Iterator, Mapping

    from decube.kit.crypto.encryption import Encryption
    from decube.store.protocol import Store
    from decube.store.types import Compare, Operation, TxnResult

    Write = Callable[[Txn], Awaitable[TxnResult]]

RUNS: Final = f"{ROOT}runs/".encode()
_JOBS: Final = f"{ROOT}jobs/".encode()
_JOB_PREFIXES: Final = (_JOBS, *jobs.PREFIXES)
_PREFIXES: Final = tuple(
    sorted(
        (*_JOB_PREFIXES, *access.PREFIXES, *kubernetes.PREFIXES, leases.PREFIX, MACHINE_PLAN_KEY)
    )
)
_WRITTEN_BEFORE_RECOVERY: Final = (SIGNING_KEYS_PREFIX, leases.PREFIX, RETIRED_MACHINES)
"""Servers write these into restored data, so their revisions do not tell the age of the backup."""
_END: Final = KeyRange.prefix(max(*_PREFIXES, TIMELINE_KEY)).end
_OPERATIONS_MAX: Final = 100
_TXN_BYTES_MAX: Final = 256 * 1024
_LOGGED_MAX: Final = 200
_log = structlog.get_logger("decube.recovery")


class RowCollector:
    """Collects the keys and values that recovery plans need, from a store, dump or log.

    For later data, `restored` are the keys of the restored rows. Without the `encryption` of a
    Secret, each change of it counts as the end of the tokens that are bound to it.
    """

    def __init__(
        self, restored: Collection[bytes] = (), encryption: Encryption | None = None
    ) -> None:
        self.rows: Rows = {}
        self.revision = 0
        """The latest change of a row that was read from a store, before any restore."""
        self.timeline = Timeline()
        """The timeline in a dump."""
        self._results = jobs.result_keys(restored)
        self._encryption = encryption

    def put(self, key: bytes, value: bytes) -> None:
        """Keep a key and its value, if the repair after a restore needs them."""
        if key == TIMELINE_KEY:
            with suppress(Corrupt):  # A restore replaces it, and must not fail because of it.
                self.timeline = read_timeline(value)
        if not (key.startswith(_PREFIXES) or key in self._results) or self._is_skipped_pod_key(key):
            return
        if key.startswith(kubernetes.SUMMARIZED):
            value = kubernetes.fingerprint_token_bound_object(key, value, self._encryption)
        self.rows[key] = b"" if key.startswith(_JOBS) else value

    def _is_skipped_pod_key(self, key: bytes) -> bool:
        """Return whether a key is a pod of DeCube's own REST API, which needs no repair."""
        return key.startswith(kubernetes.PODS) and kubernetes.SYSTEM_NAMESPACE not in self.rows

    async def read_dump(self, chunks: AsyncIterable[bytes]) -> Rows:
        """Collect the needed keys from a snapshot, and stop after the last. Raises `Corrupt`."""
        await scan_dump(chunks, self.put, _END)
        return self.rows

    async def read_store(self, store: Store, *, only_jobs: bool = False) -> Rows:
        """Collect the needed keys from a store."""
        for prefix in _JOB_PREFIXES if only_jobs else _PREFIXES:
            if not self._is_skipped_pod_key(prefix):
                async for row in read_all(store, KeyRange.prefix(prefix)):
                    self.put(row.key, row.value)
                    if not row.key.startswith(_WRITTEN_BEFORE_RECOVERY):
                        self.revision = max(self.revision, row.mod_revision)
        reads = [RangeRequest(range=KeyRange(key)) for key in sorted(self._results)]
        for result in await read_ranges(store, reads):
            for row in result.kvs:
                self.put(row.key, row.value)
        return self.rows


def plan_recovery(rollback: Rollback, *, end_tokens: bool = False) -> RecoveryPlan:
    """Plan all repairs after a rollback. `end_tokens` revokes service account tokens."""
    plan = RecoveryPlan()
    jobs.plan_jobs(rollback, plan)
    leases.report_ended_leases(rollback, plan)
    stop_restored_plan(rollback, plan)
    if rollback.cause == "restore":
        access.plan_revocations(rollback, plan)
        kubernetes.plan_post_restore_auth_cleanup(rollback, plan)
    if end_tokens:
        kubernetes.plan_revoking_all_service_account_tokens(rollback, plan)
    if any(key.startswith(_JOB_PREFIXES) for key in (*rollback.restored, *plan.writes)):
        timeline = Timeline(rolled_back_at=rfc3339(rollback.now), cause=rollback.cause)
        plan.writes[TIMELINE_KEY] = msgspec.json.encode(timeline)
    else:
        # It may name the etcd from which the snapshot was taken.
        plan.writes[TIMELINE_KEY] = None
    return plan


async def apply_plan(plan: RecoveryPlan, write: Write, condition: Compare | None = None) -> None:
    """Write a plan in batches. Raises `Conflict` if `condition` fails, and store errors."""
    compares = () if condition is None else (condition,)
    for operations in _batch_writes(plan.writes):
        if not (await write(Txn(compares=compares, success=operations))).succeeded:
            raise Conflict("another server has recovered the store")


def _batch_writes(writes: Mapping[bytes, bytes | None]) -> Iterator[tuple[Operation, ...]]:
    """Split writes into transactions: puts, then deletions, and the rollback record last.

    In this order a crash loses no moved key.
    """
    batch: list[Operation] = []
    size_bytes = 0
    for key in sorted(writes, key=lambda key: (key == TIMELINE_KEY, writes[key] is None)):
        value = writes[key]
        size_bytes += len(key) + len(value or b"")
        if batch and (len(batch) == _OPERATIONS_MAX or size_bytes > _TXN_BYTES_MAX):
            yield tuple(batch)
            batch, size_bytes = [], len(key) + len(value or b"")
        batch.append(Delete(KeyRange(key)) if value is None else Put(key, value))
    yield tuple(batch)


def log_plan(plan: RecoveryPlan) -> None:
    """Log the effects of the repairs after a restore, up to a limit."""
    for consequence in plan.consequences[:_LOGGED_MAX]:
        _log.warning(
            "the store went back in time",
            kind=consequence.kind,
            name=consequence.name,
            effect=consequence.message,
        )
    if (omitted := len(plan.consequences) - _LOGGED_MAX) > 0:
        hint = "`decube jobs runs --state in_doubt` lists the runs that wait for a decision"
        _log.warning("more objects went back in time", count=omitted, hint=hint)
