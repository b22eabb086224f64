"""`decube migrate`: runs a migration until it finishes or a signal arrives."""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Literal

from cyclopts import App, Parameter

from decube.cli.migrate.kubernetes import kubernetes
from decube.cli.migrate.options import (
    MigrationScope,
    SourceOptions,
    TargetOptions,
    check_reachable,
    read_passwords,
)
from decube.cli.migrate.output import MigrationPrinter
from decube.cli.migrate.switch import start, volume
from decube.cli.options import OUTPUT
from decube.cli.terminal.confirmation import Yes
from decube.cli.terminal.errors import INTERRUPTED, report
from decube.kit.errors import Invalid, Unavailable

if TYPE_CHECKING:
    from decube.store.migration.options import MigrationOptions
    from decube.store.remote import RemoteOptions

app = App(name="migrate", version_flags=[])
app.command(kubernetes)
app.command(volume)
app.command(start)


@app.default
def migrate(
    *,
    source: SourceOptions,
    target: TargetOptions,
    scope: MigrationScope = MigrationScope(),
    dry_run: Annotated[
        bool, Parameter(negative=(), help="Check both sides, change nothing.")
    ] = False,
    yes: Yes = False,
    output: Annotated[Literal["table", "json"], OUTPUT] = "table",
) -> int:
    """Move in from a Kubernetes cluster, or move an etcd while clients write.

    `decube migrate kubernetes` copies the workloads of k3s or another cluster.
    Without a subcommand, an etcd moves to DeCube, back, or to another etcd.

    Both URLs are etcd ports, of DeCube or of etcd 3.4 to 3.7. The target must be
    empty, at least below the given prefix. All keys and leases are copied and
    compared, and changes are followed until you press Enter. Then the source is
    made read-only, the last changes are applied, and clients can use the target:
    this takes less than a second. If it fails, the source is writable again.

    Keys get new revisions: release locks and end elections before the switch.

    After an interruption, the same command continues. A guide is in
    `decube manual from-etcd`.

    For example:

        decube migrate kubernetes --from k3s.yaml --dry-run
        decube migrate --from http://etcd:2379 --to http://decube:2379
        decube migrate --from http://etcd:2379 --to http://decube:2379 --dry-run
        decube migrate --from http://a:2379 --to http://b:2379 --copy-only
        decube migrate --from http://a:2379 --to http://b:2379 --yes -o json
    """
    asks = not (yes or scope.copy_only or dry_run)
    has_terminal = sys.stdin is not None and sys.stdin.isatty()
    if asks and not has_terminal:
        raise Invalid(
            "--yes is required to switch without a terminal", field="yes", hint="or --copy-only"
        )
    passwords = read_passwords(scope.passwords)
    options = scope.to_migration_options(passwords)
    move = "Restart all clients there" if scope.without_revision else "Move all clients"
    printer = MigrationPrinter(
        is_json=output == "json",
        asks=asks,
        is_attended=has_terminal and not yes,
        source_url=source.from_url,
        target_url=target.to_url,
        source_state=f". {source.from_url} is read-only" if options.makes_read_only else "",
        next_step="" if scope.prefix else f". {move} and stop {source.from_url} soon",
    )
    # The target has no authentication before the switch, although its user is known.
    logging.getLogger("decube.store").setLevel(logging.ERROR)
    stores = (source.to_client_options(), target.to_client_options(passwords))
    try:
        return asyncio.run(_run_until_signal(stores, options, printer, dry_run=dry_run))
    finally:
        printer.close()


async def _run_until_signal(
    stores: tuple[RemoteOptions, RemoteOptions],
    options: MigrationOptions,
    printer: MigrationPrinter,
    *,
    dry_run: bool,
) -> int:
    """Run the migration. A signal cancels it, which rolls back a switch in progress."""
    work = asyncio.create_task(
        _run_migration(stores, options, printer, dry_run=dry_run), name="migrate"
    )
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(signum, work.cancel)
    with suppress(asyncio.CancelledError):
        await work
        if dry_run:
            report("dry run: the checks passed, and nothing was changed")
        return 0
    printer.close()
    if dry_run:
        report("interrupted: nothing was changed")
        return INTERRUPTED
    state = "the switch is done" if printer.has_switched else "clients continue to use the source"
    report(f"interrupted: {state}", "start the same command again to continue")
    return INTERRUPTED


async def _run_migration(
    stores: tuple[RemoteOptions, RemoteOptions],
    options: MigrationOptions,
    printer: MigrationPrinter,
    *,
    dry_run: bool,
) -> None:
    from decube.cli.kv.owner import with_owner_token
    from decube.store.migration.migration import Migration
    from decube.store.remote import RemoteStore

    await check_reachable(stores[0], "from")
    await check_reachable(stores[1], "to")
    source, target = [
        RemoteStore(await asyncio.to_thread(with_owner_token, side)) for side in stores
    ]
    try:
        migration = Migration(source, target, options, printer)
        await (migration.check() if dry_run else migration.run())
    except Unavailable as error:
        if not dry_run:
            error.details = {"hint": "start the same command again to continue", **error.details}
        raise
    finally:
        await source.close()
        await target.close()
