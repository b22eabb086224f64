"""The steps of a migration, from the first check to the last comparison.

Copy all keys, replay the changes, compare, wait for the operator, cut over, compare again.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import Compacted, Conflict, DecubeError, NotFound
from decube.kit.tasks import cancel_and_wait
from decube.store.migration.change_stream import ChangeStream
from decube.store.migration.comparison import KeyComparator, format_keys
from decube.store.migration.cutover import cut_over, finish_migration
from decube.store.migration.fence import make_source_writable
from decube.store.migration.leases import LeaseMirror
from decube.store.migration.options import (
    DivergenceError,
    MigrationContext,
    MigrationObserver,
    MigrationOptions,
)
from decube.store.migration.preflight import (
    REVISION_GAP_LONG,
    check_source_not_rolled_back,
    current_revision,
    preflight,
)
from decube.store.migration.record import Stage
from decube.store.migration.replica import Replica, Replicator
from decube.store.migration.target import Target

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.migration.preflight import MigrationPlan
    from decube.store.remote import RemoteStore

PASSES_MAX: Final = 20
LEAVE_S_MAX: Final = 5.0

_SYSTEM_CLOCK: Final = SystemClock()


class Migration:
    """One migration between two stores, which the caller closes."""

    def __init__(
        self,
        source: RemoteStore,
        target: RemoteStore,
        options: MigrationOptions,
        observer: MigrationObserver,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._context = MigrationContext(
            source=source,
            target=Target(target),
            leases=LeaseMirror(source, target, clock, moves_all=not options.prefixes.prefix),
            options=options,
            observer=observer,
            clock=clock,
        )

    async def check(self) -> None:
        """Run and report the preflight checks, changing nothing. Raises a `DecubeError`."""
        await preflight(self._context)

    async def run(self) -> None:
        """Run or resume the migration. After a `DecubeError`, the next run resumes it."""
        context = self._context
        plan = await preflight(context)
        record, switch_s = plan.record, None
        if record.stage is not Stage.SWITCHED:
            if plan.revision_gap > REVISION_GAP_LONG:
                await context.observer.confirm_long_revision_gap()
            if context.options.makes_read_only and record.writes:
                # An earlier start may have been killed during the switch.
                await make_source_writable(context.source)
            replica = Replica(context.target, context.leases, context.prefixes, record)
            if await context.leases.grant_all() and record.revision:
                # Leases may have ended at the target since the last start, with their keys.
                await replica.resync()
            try:
                switch_s = await self._copy_and_cut_over(plan, replica)
            except BaseException:
                await _checkpoint_after_interruption(replica)
                raise
            record = replica.record
            if not context.options.switches:
                await replica.write_checkpoint(record)
                return
        keeping = asyncio.create_task(
            context.leases.keep_shared_leases_alive(), name="migration-leases"
        )
        try:
            await finish_migration(context, plan, record, switch_s)
        finally:
            await cancel_and_wait(keeping)

    async def _copy_and_cut_over(self, plan: MigrationPlan, replica: Replica) -> float | None:
        """Copy, replay and cut over, and return the duration of the cutover.

        If history or a lease is lost, all keys are compared and copied again.
        """
        context, keys = self._context, self._context.prefixes.source
        reason = ""
        keeping = asyncio.create_task(context.leases.keep_alive(), name="migration-leases")
        try:
            for _ in range(PASSES_MAX):
                revision = replica.record.revision or await current_revision(context.source, keys)
                try:
                    async with ChangeStream.watch_after(context.source, keys, revision) as changes:
                        replicator = Replicator(context, replica, changes)
                        await replicator.copy(plan.keys)
                        await replicator.raise_revision()
                        await replicator.replay_until_done(
                            self._compare_and_await_confirmation(plan, replica)
                        )
                        if not context.options.switches:
                            await replicator.catch_up()
                            return None
                        return await cut_over(context, replica, replicator)
                except (Compacted, NotFound, DivergenceError) as error:
                    await check_source_not_rolled_back(context, replica.record)
                    reason = str(error)
                    context.observer.report_stage("repeated", reason=reason)
                    await context.leases.regrant_all()
                    await replica.resync()
        finally:
            await cancel_and_wait(keeping)
        raise Conflict(
            f"the target differs from the source again and again; at last: {reason}",
            hint="does another client write to the target?",
        )

    async def _compare_and_await_confirmation(self, plan: MigrationPlan, replica: Replica) -> None:
        """Compare all keys, and wait for the operator."""
        result = await KeyComparator(self._context, lambda: replica.states).run(plan.keys)
        if result.different:
            raise DivergenceError(f"different keys: {format_keys(result.different)}")
        self._context.observer.report_stage("compared", keys=result.equal)
        if self._context.options.switches:
            await self._context.observer.wait_for_confirmation()


async def _checkpoint_after_interruption(replica: Replica) -> None:
    """Write a checkpoint after an interruption, so that later client writes are detected."""
    with suppress(DecubeError, TimeoutError):
        async with asyncio.timeout(LEAVE_S_MAX):
            await replica.write_checkpoint(
                msgspec.structs.replace(replica.record, stage=Stage.COPYING)
            )
