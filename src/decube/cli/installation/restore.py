"""`decube install --restore`: restores the store, installs, and follows the leader's recovery."""

import asyncio
import os
from contextlib import closing
from datetime import datetime
from pathlib import Path
from typing import Final

import msgspec

from decube.alerts import storage as alerts
from decube.backups.recovery.preparation import prepare_recovery
from decube.backups.recovery.types import RECOVERY_PATH, REPEAT, Recovery
from decube.backups.types import BACKUPS_PATH
from decube.cli.installation import restore_location
from decube.cli.installation.execution import apply_plan, print_result, report_wait
from decube.cli.installation.options import RestoreOptions
from decube.cli.operations.following import follow_operation, repeat_in_outage
from decube.cli.orchestrator.operations.moves import format_age
from decube.cli.snapshots.directories import select_target
from decube.cli.snapshots.options import OfflineOptions
from decube.cli.snapshots.restore import restore_without_server
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line
from decube.cli.terminal.table import escape_controls
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.installation.configuration import RawSettings
from decube.installation.identity import Identity
from decube.installation.layout import Layout
from decube.installation.plan import Plan, plan_install
from decube.installation.server_data import Restore
from decube.installation.server_settings import read_service_environment
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Unauthenticated
from decube.kit.text import count_of
from decube.model.timestamps import rfc3339
from decube.store.table import commit

_POLL_S: Final = 1.0


def restore_installation(
    layout: Layout,
    identity: Identity,
    given: RawSettings,
    snapshot: RestoreOptions,
    output: str,
    *,
    dry_run: bool,
) -> None:
    """Do what is left of a restore. Raises `DecubeError`, also if something has not come back."""
    # The server's credentials for its bucket also serve here.
    os.environ.update(read_service_environment(layout) | dict(os.environ))
    if snapshot.credentials_file:
        restore_location.use_credentials(snapshot.restore, snapshot.credentials_file)
    given = restore_location.default_settings(layout, snapshot.restore) | given
    restore = Restore(snapshot.restore, lambda directory: _restore_into(directory, snapshot, plan))
    plan: Plan = plan_install(layout, identity, given, restore, report_wait)
    result = apply_plan(plan, output, dry_run=dry_run)
    if dry_run:
        print_result(layout, plan, result, output)
        return
    recovery = asyncio.run(_request(layout, "GET"))
    if recovery.phase == "Pending" and not recovery.location:
        restore_location.leave_lost_directory(layout)
    if recovery.phase != "Succeeded":
        recovery = asyncio.run(_follow(layout))
    print_result(layout, plan, result | {"recovery": msgspec.to_builtins(recovery)}, output)
    if output == "table":
        for line in describe_recovery(recovery):
            print_line(escape_controls(line))
    if recovery.gaps:
        subjects = count_of(len(recovery.gaps), "thing")
        hint = f"take the steps that are listed, and {REPEAT}"
        raise DecubeError(f"the restore is incomplete: {subjects} did not come back", hint=hint)


def describe_recovery(recovery: Recovery) -> list[str]:
    """Return the lines that say how old the data is, and what is left to do."""
    lines = ["", f"The store is from {_describe_time(recovery.snapshot_at)}."]
    for namespace, time in sorted(recovery.data_at.items()):
        lines.append(f"The data of {namespace} is from {_describe_time(time)}.")
    lines += [f"{url} responds." for url in recovery.urls]
    if recovery.urls:
        lines.append("If this machine has a new address, change the DNS records of these sites.")
    if lost := ", ".join(recovery.lost_nodes):
        lines.append(
            f"Lost, and removed: {lost}. `decube nodes retire NAME` ends their credentials."
        )
    lines.append("The lost cluster's backups expire only after `decube backups location adopt`.")
    lines += [f"Note: {note}" for note in recovery.notes]
    for gap in recovery.gaps:
        lines += ["", f"Not back: {gap.subject}: {gap.problem}", f"  Next: {gap.next_step}"]
    return lines


def _describe_time(time: datetime) -> str:
    return f"{rfc3339(time)}, {format_age(time)} ago"


def _restore_into(directory: Path, snapshot: RestoreOptions, plan: Plan) -> None:
    options = OfflineOptions(
        source=snapshot.restore,
        data_dir=directory,
        identity_file=snapshot.identity_file,
        secret_file=(snapshot.secret_file,) if snapshot.secret_file else (),
    )
    try:
        result = restore_without_server(options)
    except DecubeError as error:
        hint = str(error.details.get("hint", "")).replace("--from ", "--restore ")
        if isinstance(error, Unauthenticated) and snapshot.credentials_file:
            hint = f"check the credentials in {snapshot.credentials_file}"
        elif isinstance(error, Unauthenticated):
            hint = "; ".join(filter(None, (hint, "with sudo, use --credentials-file")))
        error.details = {**error.details, "hint": hint}
        raise
    report(f"restored the snapshot {result['snapshot']}, with {result['keys']} keys")
    if tokens := result.get("tokens"):
        report(
            f"the snapshot brought back {count_of(len(tokens), 'token')}",
            "`decube access tokens list` shows them",
        )
    location = result["location"]
    is_copy = restore_location.is_copy(location, plan)
    if is_copy:
        restore_location.copy_backups(location, directory)
    else:
        restore_location.connect_backups(location, directory, plan)
    recovery = Recovery(
        created_at=SystemClock().now(),
        snapshot=result["snapshot"],
        snapshot_at=datetime.fromisoformat(result["created_at"]),
        location="" if is_copy else location,
        node=plan.installation.name,
        host=plan.installation.host,
        keeps_objects=restore_location.names_snapshot(snapshot.restore, location),
    )
    asyncio.run(_prepare(options, recovery))


async def _prepare(options: OfflineOptions, recovery: Recovery) -> None:
    store = await select_target(options).open_store()
    try:
        await prepare_recovery(store, recovery)
        # No alert is due for the lost servers.
        await commit(store, alerts.SERVERS.discarding_all(), alerts.ALIVE.discarding_all())
    finally:
        await store.close()


async def _follow(layout: Layout) -> Recovery:
    """Start or continue the recovery, and show its progress until it has ended."""

    async def read_next() -> Recovery:
        await asyncio.sleep(_POLL_S)
        return await _request(layout, "GET")

    hint = f"see `journalctl -u decube`, and {REPEAT}"
    started = await repeat_in_outage(lambda: _request(layout, "POST"), hint)
    return await follow_operation(started, read_next, Recovery.status, title="recovery")


async def _request(layout: Layout, method: str) -> Recovery:
    """Ask this machine's server, which may be restarting."""
    with closing(KubernetesClient(load_client_config(layout.admin_kubeconfig))) as api:
        response = await api.call(method, BACKUPS_PATH + RECOVERY_PATH)
    return msgspec.convert(response, Recovery)
