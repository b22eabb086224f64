"""`decube nodes reboot`: reboots machines one after another, by a plan that the cluster runs."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated, Final

from cyclopts import Parameter

from decube.cli.installation.machine_plan import PlanCommand, PlanOptions
from decube.cli.kubernetes.options import Session, WaitingCluster
from decube.cli.options import ObjectOutput
from decube.cli.terminal.confirmation import Yes, confirm
from decube.kit.errors import Invalid

_TIMEOUT_S: Final = 600.0


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class RebootOptions(PlanOptions):
    """The machines to reboot, and what their drain may do."""

    drain: Annotated[
        bool, Parameter(help="With --no-drain, pods stop with their machine, despite budgets.")
    ] = True
    force: Annotated[
        bool,
        Parameter(negative=(), help="Evict pods without a controller, and do not wait for jobs."),
    ] = False
    delete_emptydir_data: Annotated[
        bool, Parameter(negative=(), help="Evict pods whose emptyDir volumes are then lost.")
    ] = False
    dry_run: Annotated[
        bool, Parameter(negative=(), help="Let all machines run their checks, and reboot none.")
    ] = False


def reboot(
    *names: Annotated[str, Parameter(help="The machines: servers, nodes or executors.")],
    options: RebootOptions = RebootOptions(),
    yes: Yes = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: ObjectOutput = "table",
) -> int:
    """Drain and reboot machines, one after another.

    Each machine waits for its disruption budgets, its jobs and the quorum, and
    the next one for its return, each for up to --timeout (10 minutes). The first
    failure stops the plan (exit code 7). The cluster runs it, so it outlasts this
    command, whose machine goes last. Machines need the option --trust-key of
    `install`, `join` or `upgrade`.

    For example:

        decube nodes reboot worker-1
        decube nodes reboot --all --dry-run
        decube nodes reboot --all --delete-emptydir-data --yes
        decube nodes reboot --status
    """
    from decube.machine_updates.types import PlanRequest, Work

    is_existing = options.status or options.resume or options.cancel
    if bool(names) == options.all and not (is_existing and not names):
        raise Invalid("give either the names of machines or --all", field="all")
    options.validate(is_new_plan=bool(names) or not is_existing)
    if is_existing:
        if options.force or options.delete_emptydir_data or options.dry_run or not options.drain:
            raise Invalid("the options of a drain and --dry-run are for a new plan")
        return cluster.run(
            lambda session: PlanCommand(session.api, output).run_existing(options, is_reboot=True)
        )
    request = PlanRequest(
        work=Work(
            action="reboot",
            timeout_s=cluster.timeout_s(_TIMEOUT_S),
            drain=options.drain,
            force=options.force,
            delete_emptydir_data=options.delete_emptydir_data,
        ),
        names=tuple(name.removeprefix("node/") for name in names),
        skip=options.skip,
        last=_own_name(),
        batch_size=options.batch_size or 1,
        dry_run=options.dry_run,
    )
    confirm(f"reboot {', '.join(names) or 'all machines'}", yes=yes or options.dry_run)

    async def work(session: Session) -> int:
        command = PlanCommand(session.api, output)
        is_included = options.all or request.last in request.names
        if request.last and is_included and request.last not in options.skip:
            command.announce(
                f"this machine, {request.last}, goes last; `decube nodes reboot --status` then "
                "shows the result"
            )
        return await command.run_new(request)

    return cluster.run(work)


def _own_name() -> str:
    """Return the name of this machine in its cluster, "" if it is not installed."""
    import json
    from pathlib import Path

    # The package `installation` does not load in the client package.
    with suppress(OSError, ValueError, LookupError):
        return str(json.loads(Path("/etc/decube/installation.json").read_bytes())["name"])
    return ""
