"""`decube upgrade`: moves this machine to another release, or back to the previous one."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.installation.options import ReleaseKeys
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
DryRun = Annotated[
    bool,
    Parameter(
        negative=(),
        help="Run all checks, list the objects to migrate, and change nothing.",
    ),
]
Kubeconfig = Annotated[
    Path | None,
    Parameter(help="For --dry-run without a file: the kubeconfig of the cluster to check."),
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
    *,
    dry_run: DryRun = False,
    rollback: Rollback = False,
    restore_snapshot: RestoreSnapshot = False,
    allow_downgrade: AllowDowngrade = False,
    force: Force = False,
    release_keys: ReleaseKeys = (),
    kubeconfig: Kubeconfig = None,
    address: Address = DEFAULT_ADDRESS,
    timeout: HealthTimeout = Duration.of_seconds(300),
    output: ObjectOutput = "table",
    describe: Internal = False,
    service: Internal = False,
) -> int:
    """Upgrade this machine without stopping its containers and jobs.

    It checks the release and the cluster, takes a snapshot, and restarts the
    services. If they do not become healthy, it returns to the current release
    (exit code 7). The upgrade continues after a lost terminal or a reboot;
    without a file, the command follows it, or shows how the last one ended.

    Upgrade the servers first, one after another, and then the other machines.
    To skip minor versions, run the new release's own command, or install.sh.
    A dry run lists the Kubernetes objects that the release of this command
    migrates. Without a file it does only that, for any running server.

    If the machine has release keys, SHA256SUMS and SHA256SUMS.minisig must be
    beside the file. --release-key without a file only adds the key.

    For example:

        sudo decube upgrade decube-VERSION-x86_64.tar.gz --dry-run
        sudo decube upgrade decube-VERSION-x86_64.tar.gz
        sudo decube upgrade --rollback
        sudo new-release/bin/decube upgrade decube-VERSION-x86_64.tar.gz
        new-release/bin/decube upgrade --dry-run
    """
    _validate_options(file, rollback=rollback, restore_snapshot=restore_snapshot)
    import_structlog()
    from decube.cli.installation import affected_objects
    from decube.installation.layout import Layout
    from decube.installation.release_keys import read_key_options
    from decube.installation.steps import require_root
    from decube.installation.upgrade import preparation

    keys = read_key_options(release_keys)
    if keys and file is None and not rollback:
        return _add_release_keys(keys, output, dry_run=dry_run)
    if dry_run and file is None and not rollback:
        affected_objects.print_for_cluster(kubeconfig, address, output)
        return 0
    require_root("upgrade")
    layout = Layout()
    installation = preparation.require_installation(layout)
    if describe or service:
        _serve_other_process(layout, installation, describe=describe)
        return 0
    options = preparation.UpgradeOptions(
        file=file,
        timeout_s=timeout.seconds,
        dry_run=dry_run,
        force=force,
        allow_downgrade=allow_downgrade,
        restore_snapshot=restore_snapshot,
        release_keys=keys,
    )
    return _run_upgrade(layout, options if file is not None or rollback else None, output)


def _run_upgrade(layout: "Layout", options: "UpgradeOptions | None", output: str) -> int:
    """Begin an upgrade and follow it. Without options, follow the latest one."""
    from decube.cli.installation import affected_objects
    from decube.installation.upgrade.preparation import begin_upgrade

    announce = print_line if output == "table" else report
    if options is not None:
        planned = begin_upgrade(layout, options, announce)
        if options.dry_run and options.file is not None:
            objects = affected_objects.announce_for_installation(layout, announce)
            return _print_outcome(planned, output, objects=objects)
        if options.dry_run or planned.outcome is not None:
            return _print_outcome(planned, output)
    return _follow_upgrade(layout, announce, output)


def _serve_other_process(layout: "Layout", installation: "Installation", *, describe: bool) -> None:
    """Run `--describe` or `--service`. Other releases rely on both."""
    from decube.installation.upgrade import checks, procedure

    if describe:
        print_object(checks.describe_own_release(layout, installation), "json")
    else:
        procedure.run_service(layout, installation, print_line)


def _add_release_keys(keys: "Keys", output: str, *, dry_run: bool) -> int:
    from decube.cli.installation.execution import execute_steps
    from decube.installation.layout import Layout
    from decube.installation.release_keys import release_key_steps
    from decube.installation.steps import exclusive_changes, require_root
    from decube.installation.upgrade.preparation import require_installation

    require_root("upgrade")
    require_installation(layout := Layout())
    with exclusive_changes(layout):
        steps = [*release_key_steps(layout.release_keys, keys)]
        result = execute_steps(steps, output, dry_run=dry_run)
    if output != "table":
        print_object(result, output)
    return 0


def _follow_upgrade(layout: "Layout", announce: Callable[[str], None], output: str) -> int:
    from decube.installation.upgrade.service import follow

    try:
        return _print_outcome(follow(layout, announce), output)
    except KeyboardInterrupt:
        report("the upgrade continues", "`decube upgrade` follows it again")
        raise


def _validate_options(file: Path | None, *, rollback: bool, restore_snapshot: bool) -> None:
    if rollback and file is not None:
        raise Invalid("give either a file or --rollback", field="rollback")
    if restore_snapshot and not rollback:
        raise Invalid("--restore-snapshot goes with --rollback", field="restore_snapshot")


def _print_outcome(upgrade: "Upgrade", output: str, **further_fields: object) -> int:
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
