"""`decube upgrade`: moves this machine to another release, or back to the previous one."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.installation.all_machines import AllMachines, create_key_files, upgrade_all
from decube.cli.installation.options import ReleaseKeys, TrustKeys
from decube.cli.kubernetes.options import Cluster
from decube.cli.options import Address, ObjectOutput, Timeout
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.client.rest import DEFAULT_ADDRESS
from decube.kit.durations import Duration
from decube.kit.errors import Invalid
from decube.kit.imports import import_structlog

if TYPE_CHECKING:
    from decube.installation.layout import Installation, Layout
    from decube.installation.release_keys import Keys
    from decube.installation.upgrade.preparation import UpgradeOptions
    from decube.installation.upgrade.record import Upgrade

app = App(name="upgrade", version_flags=[])

_NOT_UPGRADED: Final = 7
Internal = Annotated[bool, Parameter(show=False, negative=())]
File = Annotated[
    Path | None, Parameter(help="The archive or the .deb of a release, or its directory.")
]
MoreFiles = Annotated[Path, Parameter(help="With --all: the files for other architectures.")]
CreateKey = Annotated[
    Path | None,
    Parameter(help="Only write a new secret key for --sign-key to this file, and FILE.pub."),
]
DryRun = Annotated[
    bool,
    Parameter(
        negative=(),
        help="Run all checks, list the objects to migrate, and change nothing.",
    ),
]
Kubeconfig = Annotated[
    Path | None,
    Parameter(help="The cluster, for --all and for --dry-run without a file."),
]
Rollback = Annotated[
    bool, Parameter(negative=(), help="Return to the previous release, keeping the data.")
]
RestoreSnapshot = Annotated[
    bool,
    Parameter(
        negative=(),
        help="With --rollback: if that release cannot read the data, also return to the data "
        "from before the upgrade.",
    ),
]
AllowDowngrade = Annotated[
    bool, Parameter(negative=(), help="Accept a release that is older than the current one.")
]
Force = Annotated[
    bool, Parameter(negative=(), help="Skip the checks of health, quorum, versions and space.")
]
HealthTimeout = Annotated[
    Timeout, Parameter(help="The time that each service has to become healthy.")
]


@app.default
def upgrade(
    file: File = None,
    /,
    *more_files: MoreFiles,
    cluster: AllMachines = AllMachines(),
    dry_run: DryRun = False,
    rollback: Rollback = False,
    restore_snapshot: RestoreSnapshot = False,
    allow_downgrade: AllowDowngrade = False,
    force: Force = False,
    release_keys: ReleaseKeys = (),
    trust_keys: TrustKeys = (),
    create_key: CreateKey = None,
    kubeconfig: Kubeconfig = None,
    address: Address = DEFAULT_ADDRESS,
    timeout: HealthTimeout = Duration.of_seconds(300),
    output: ObjectOutput = "table",
    describe: Internal = False,
    service: Internal = False,
    updater: Internal = False,
    rewrite_settings: Internal = False,
) -> int:
    """Upgrade this machine without stopping its containers and jobs.

    It checks the release and the cluster, takes a snapshot, and restarts the
    services. If they do not become healthy, it returns to the current release
    (exit code 7). The upgrade continues after a lost terminal or a reboot;
    without a file, the command follows it, or shows how the last one ended.

    Upgrade the servers first, one after another, and then the other machines.
    --all does that, for machines that were given the signer's --trust-key.
    To skip minor versions, run the new release's own command, or install.sh.
    A dry run lists the Kubernetes objects that the release of this command
    migrates. Without a file it does only that, for any running server.
    If the machine has release keys, SHA256SUMS and SHA256SUMS.minisig must be
    beside the file. --release-key without a file only adds the key.

    For example:

        sudo decube upgrade decube-VERSION-x86_64.tar.gz --dry-run
        sudo decube upgrade decube-VERSION-x86_64.tar.gz
        sudo decube upgrade --rollback
        decube upgrade decube-VERSION-x86_64.tar.gz --all
        sudo new-release/bin/decube upgrade decube-VERSION-x86_64.tar.gz
        new-release/bin/decube upgrade --dry-run
    """
    is_change, is_for_all = bool(file or rollback), bool(more_files or cluster != AllMachines())
    commands = bool(trust_keys) + bool(create_key) + (is_change or is_for_all)
    _validate_options(file, commands, rollback=rollback, restore_snapshot=restore_snapshot)
    import_structlog()
    if describe or service or updater or rewrite_settings:
        return _serve_other_process(describe=describe, updater=updater, rewrite=rewrite_settings)
    from decube.installation.upgrade import preparation

    options = preparation.UpgradeOptions(
        file=file,
        timeout_s=timeout.seconds,
        dry_run=dry_run,
        force=force,
        allow_downgrade=allow_downgrade,
        restore_snapshot=restore_snapshot,
        release_keys=_read_keys(release_keys),
    )
    connection = Cluster(kubeconfig=kubeconfig, address=address)
    if is_for_all:
        return upgrade_all(cluster, options, more_files, connection, output, rollback=rollback)
    if is_change:
        return _run_upgrade(options, output)
    return _run_without_release(options, trust_keys, create_key, connection, output)


def _run_without_release(
    options: UpgradeOptions,
    trust_keys: tuple[str, ...],
    create_key: Path | None,
    cluster: Cluster,
    output: str,
) -> int:
    """Create or add keys, list the objects to migrate, or follow the latest upgrade."""
    from decube.cli.installation import affected_objects

    if create_key is not None:
        return create_key_files(create_key, output, dry_run=options.dry_run)
    if options.release_keys or trust_keys:
        return _add_keys(options.release_keys, trust_keys, output, dry_run=options.dry_run)
    if options.dry_run:
        affected_objects.print_for_cluster(cluster.kubeconfig, cluster.address, output)
        return 0
    return _run_upgrade(None, output)


def _read_keys(values: tuple[str, ...]) -> Keys:
    from decube.installation.release_keys import read_key_options

    return read_key_options(values)


def _require_installed_release() -> tuple[Layout, Installation]:
    from decube.installation.layout import Layout
    from decube.installation.steps import require_root
    from decube.installation.upgrade.preparation import require_installation

    require_root("upgrade")
    return (layout := Layout()), require_installation(layout)


def _run_upgrade(options: UpgradeOptions | None, output: str) -> int:
    """Begin an upgrade and follow it. Without options, follow the latest one."""
    from decube.cli.installation import affected_objects
    from decube.installation.upgrade.preparation import begin_upgrade

    layout, _ = _require_installed_release()
    announce = print_line if output == "table" else report
    if options is not None:
        planned = begin_upgrade(layout, options, announce)
        if options.dry_run and options.file is not None:
            objects = affected_objects.announce_for_installation(layout, announce)
            return _print_outcome(planned, output, objects=objects)
        if options.dry_run or planned.outcome is not None:
            return _print_outcome(planned, output)
    return _follow_upgrade(layout, announce, output)


def _serve_other_process(*, describe: bool, updater: bool, rewrite: bool) -> int:
    """Run an internal option. Other releases rely on `--describe`, `--service` and `--updater`."""
    if rewrite:
        return _rewrite_settings()
    if updater:
        from decube.installation.updater.main import run_updater

        run_updater(print_line)
        return 0
    from decube.installation.upgrade import checks, procedure

    layout, installation = _require_installed_release()
    if describe:
        print_object(checks.describe_own_release(layout, installation), "json")
    else:
        procedure.run_service(layout, installation, print_line)
    return 0


def _rewrite_settings() -> int:
    """Run `--rewrite-settings`, for the server's unit."""
    from decube.installation.layout import Layout
    from decube.installation.old_settings import rewrite_old_settings

    for file in rewrite_old_settings(Layout()):
        print_line(f"gave the old settings in {file} their new names")
    return 0


def _add_keys(keys: Keys, trust_keys: tuple[str, ...], output: str, *, dry_run: bool) -> int:
    from decube.cli.installation.execution import execute_steps
    from decube.installation.release_keys import release_key_steps
    from decube.installation.steps import exclusive_changes
    from decube.installation.updater.setup import read_trust_options, updater_steps

    trusted = read_trust_options(trust_keys)
    layout, installation = _require_installed_release()
    with exclusive_changes(layout):
        steps = [*release_key_steps(layout.release_keys, keys)]
        steps += updater_steps(layout, installation, trusted) if trust_keys else ()
        result = execute_steps(steps, output, dry_run=dry_run)
    if output != "table":
        print_object(result, output)
    return 0


def _follow_upgrade(layout: Layout, announce: Callable[[str], None], output: str) -> int:
    from decube.installation.local_server import LocalServer
    from decube.installation.upgrade.service import follow

    try:
        ended = follow(layout, announce)
        if ended.outcome == "succeeded":
            for line in LocalServer(layout.server_data).backup_warnings():
                announce(f"warning: {line}")
        return _print_outcome(ended, output)
    except KeyboardInterrupt:
        report("the upgrade continues", "`decube upgrade` follows it again")
        raise


def _validate_options(
    file: Path | None, commands: int, *, rollback: bool, restore_snapshot: bool
) -> None:
    if commands > 1:
        raise Invalid("--trust-key and --create-key are each a command of their own")
    if rollback and file is not None:
        raise Invalid("give either a file or --rollback", field="rollback")
    if restore_snapshot and not rollback:
        raise Invalid("--restore-snapshot goes with --rollback", field="restore_snapshot")


def _print_outcome(upgrade: Upgrade, output: str, **further_fields: object) -> int:
    origin, target = upgrade.origin.id, upgrade.target.id
    outcome = "unchanged" if origin == target else upgrade.outcome or "planned"
    summary = {
        "unchanged": f"this machine runs {target} already",
        "planned": f"dry run: this machine can change from {origin} to {target}",
        "succeeded": f"this machine now runs {target}",
        "cancelled": f"nothing was changed, and this machine still runs {origin}",
        "rolled back": f"{target} was rolled back, and this machine runs {origin} again",
        "failed": f"the change to {target} failed, and needs your attention",
    }[outcome]
    is_fine = outcome in ("unchanged", "planned", "succeeded")
    if output != "table":
        fields = {"outcome": outcome, "from": origin, "to": target, "reason": upgrade.reason}
        kept = {"snapshot": upgrade.snapshot_id, "kept_data": upgrade.kept_data}
        print_object({**fields, **kept, **further_fields}, output)
    elif is_fine:
        print_line(summary)
    if not is_fine:
        report(f"{summary}: {upgrade.reason}", "`decube doctor` shows the state of this machine")
    if upgrade.kept_data:
        report(
            "a snapshot was restored: the writes of the newer release are not in the store",
            f"its data is in {upgrade.kept_data}; `decube manual upgrade` shows how to read it",
        )
    return 0 if is_fine else _NOT_UPGRADED
