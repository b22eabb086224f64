"""`decube backups`: namespaces with the files of their volumes."""

import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

from cyclopts import App, Parameter

from decube.cli.backups import location
from decube.cli.kubernetes.options import AllNamespaces, Cluster, Session
from decube.cli.options import ObjectOutput, Output
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.kit.errors import DecubeError, Invalid, NotFound

if TYPE_CHECKING:
    from decube.backups.types import AnyOperation, OperationList, Schedule

app = App(
    name="backups",
    help="Back up and restore namespaces with the files of their volumes.",
    version_flags=[],
)
app.command(location.app)
Wait = Annotated[bool, Parameter(help="Wait for the end; it also continues without this command.")]
Id = Annotated[str, Parameter(help="The id that `decube backups list` shows.")]
LastId = Annotated[str, Parameter(help="The id of the backup; by default the last complete one.")]
Objects = Annotated[
    tuple[str, ...],
    Parameter(
        name="--object",
        negative=(),
        help="Only this KIND/NAME, as it was saved, also if it grants access; can be repeated.",
    ),
]
_KEEP_MAX: Final = 500


@app.command
def create(
    *,
    all_namespaces: Annotated[
        bool,
        Parameter(name=["--all-namespaces", "-A"], negative=(), help="One for each namespace."),
    ] = False,
    wait: Wait = True,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Back up the objects and the volumes of a namespace.

    It fails unless everything was saved. The backup stays until you delete it.

    For example:

        decube backups create -n shop
        decube backups create -A
    """
    from decube.cli.backups import printing
    from decube.cli.orchestrator.operations import api

    async def work(session: Session) -> list[AnyOperation]:
        names = await _namespaces(session) if all_namespaces else [_namespace(session)]
        started = [await api.operation(session, "POST", name) for name in names]
        if not wait:
            return started
        ended = [await api.wait(session, backup) for backup in started]
        if all(backup.phase == "Succeeded" for backup in ended):
            await api.warn_about_backups(session, "" if all_namespaces else names[0])
        return ended

    backups = cluster.run(work)
    if all_namespaces:
        printing.print_operations(backups, output, is_wide=True)
    else:
        printing.print_operation(backups[0], output)
    printing.require_success(backups)


@app.command(name="list")
def list_(
    *,
    restores: Annotated[
        bool, Parameter(negative=(), help="List restores, verifications and moves instead.")
    ] = False,
    all_namespaces: AllNamespaces = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """List the backups of a namespace, the newest first.

    It also finds those of deleted namespaces, and of an earlier cluster with the same location.

    For example:

        decube backups list -n shop
        decube backups list -A
    """
    from decube.backups.types import Backup
    from decube.cli.backups import printing
    from decube.cli.orchestrator.operations import api

    operations = cluster.run(
        lambda session: api.list_operations(session, "" if all_namespaces else _namespace(session))
    )
    selected = [found for found in operations if isinstance(found, Backup) != restores]
    printing.print_operations(selected, output, is_wide=all_namespaces)


@app.command
def show(id_: Id, /, *, cluster: Cluster = Cluster(), output: ObjectOutput = "table") -> None:
    """Show a backup, a restore or a verification, with its volumes and errors.

    For example:

        decube backups show 20270105-030000-5f2a9c -n shop
    """
    from decube.cli.backups import printing
    from decube.cli.orchestrator.operations import api

    path = _id(id_)
    found = cluster.run(lambda s: api.operation(s, "GET", f"{_namespace(s)}/{path}"))
    printing.print_operation(found, output)


@app.command
def restore(
    id_: LastId = "",
    /,
    *,
    to_namespace: Annotated[str, Parameter(help="Restore into this namespace instead.")] = "",
    volume: Annotated[str, Parameter(help="Restore only the volume of this claim.")] = "",
    object_: Objects = (),
    start: Annotated[
        bool, Parameter(negative=(), help="Let a copy in another namespace run at once.")
    ] = False,
    to_volume: Annotated[str, Parameter(help="The claim that gets the files of --volume.")] = "",
    path: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="Only this file or directory of --volume; can be repeated."),
    ] = (),
    to_path: Annotated[str, Parameter(help="Another path in the volume for --path.")] = "",
    node: Annotated[str, Parameter(help="The node of new volumes; by default their old one.")] = "",
    overwrite: Annotated[
        bool, Parameter(negative=(), help="Replace the objects, volumes or paths that exist.")
    ] = False,
    allow_partial: Annotated[
        bool, Parameter(negative=(), help="Accept a partial backup: missing volumes start empty.")
    ] = False,
    wait: Wait = True,
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Restore a namespace, a volume or single files, with your own permissions.

    What exists stays, unless you use --overwrite. No pod starts before its volumes are complete.
    Access and quotas never grow, and a copy waits for `decube backups start`.

    For example:

        decube backups restore -n shop
        decube backups restore 20270105-030000-5f2a9c -n shop --to-namespace shop-copy
        decube backups restore -n shop --object rolebinding/web --overwrite
        decube backups restore -n shop --volume uploads --to-volume uploads-old
        decube backups restore -n shop --volume uploads --path logo.png --to-path logo-old.png
    """
    from msgspec import UNSET

    from decube.backups.types import RestoreRequest

    request = RestoreRequest(
        backup=id_ and _id(id_),
        to_namespace=to_namespace and _label(to_namespace),
        volume=_claim(volume),
        to_volume=_claim(to_volume),
        paths=path,
        to_path=to_path,
        node=node,
        overwrite=overwrite,
        allow_partial=allow_partial,
        objects=object_ or UNSET,
        start=start or UNSET,
    )
    if overwrite:
        selected = to_path or ", ".join(path or object_) or to_volume or volume
        what = selected or "all objects and volumes"
        confirm(f"overwrite {what} in {to_namespace or cluster.effective_namespace()}", yes=yes)
    _run(cluster, "restore", request, output, wait=wait)


@app.command(name="start")
def start_(*, cluster: Cluster = Cluster(), output: ObjectOutput = "table") -> int:
    """Start a copy that `restore --to-namespace` has made.

    Its workloads, Jobs and CronJobs then run with the Secrets of the original, and operators get
    its custom resources. Change or delete what must not run first.

    For example:

        decube backups start -n shop-copy
    """
    from decube.cli.backups import printing
    from decube.cli.migrate.starting import Selection, exit_code_of_start, start_held
    from decube.cli.orchestrator.operations import api

    async def work(session: Session) -> tuple[list[dict[str, str]], OperationList]:
        started = await api.start(session, _namespace(session))
        started.operations[:] = [await api.wait(session, found) for found in started.operations]
        return await start_held(session, Selection("all", [session.namespace]), output), started

    rows, started = cluster.run(work)
    if output != "table":
        print_list("workloads", rows, output)
    elif started.operations:
        printing.print_operation(started.operations[0], output)
    elif not (rows or started.warnings):
        print_line("Nothing is held.")
    printing.require_success(started.operations)
    if started.warnings:
        raise DecubeError(started.warnings[0])
    return exit_code_of_start(rows)


@app.command
def verify(
    id_: LastId = "",
    /,
    *,
    percent: Annotated[int, Parameter(help="How much of the volumes' data to read.")] = 100,
    restore: Annotated[
        bool,
        Parameter(negative=(), help="Also restore it into a scratch copy, and start its pods."),
    ] = False,
    ready_timeout: Annotated[
        str, Parameter(help="How long the pods of --restore may take; by default 5m.")
    ] = "",
    wait: Wait = True,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Check that a backup is complete, and that the data of its namespace is intact.

    The scratch copy of --restore has no network access, runs no Job, and is removed again.

    For example:

        decube backups verify -n shop
        decube backups verify -n shop --percent 10
        decube backups verify -n shop --restore
    """
    from msgspec import UNSET

    from decube.backups.types import READY_S_MAX, VerifyRequest
    from decube.kit.durations import parse_duration

    if not 0 <= percent <= 100:  # noqa: PLR2004 - all
        raise Invalid("--percent must be from 0 to 100", field="percent")
    ready_s = int(parse_duration(ready_timeout).seconds) if ready_timeout else 0
    if ready_timeout and not (restore and 1 <= ready_s <= READY_S_MAX):
        raise Invalid("--ready-timeout needs --restore, and must be from 1s to 1h")
    request = VerifyRequest(
        backup=id_ and _id(id_), percent=percent, restore=restore or UNSET, ready_s=ready_s or UNSET
    )
    _run(cluster, "verify", request, output, wait=wait)


@app.command
def delete(
    *ids: Id,
    wait: Wait = True,
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Delete backups, and free their space. It also cancels a running backup or restore.

    For example:

        decube backups delete 20270105-030000-5f2a9c -n shop
    """
    from decube.cli.orchestrator.operations import api
    from decube.kit.errors import Unavailable

    if not (names := list(dict.fromkeys(map(_id, ids)))):
        raise Invalid("name the backups to delete")
    confirm(f"delete {', '.join(names)}", yes=yes)

    async def work(session: Session) -> None:
        paths = [f"{_namespace(session)}/{name}" for name in names]
        for path in paths:
            await api.operation(session, "GET", path)
        for deleted in [await api.operation(session, "DELETE", path) for path in paths]:
            with suppress(NotFound):
                if wait and deleted.phase == "Deleting":
                    errors = (await api.wait(session, deleted)).errors
                    message = f"cannot delete {deleted.id}: {'; '.join(errors)}"
                    raise Unavailable(message, hint="the server tries again every five minutes")
            if output in ("table", "name"):
                state = "deleted" if wait else "is being deleted"
                print_line(deleted.id if output == "name" else f"{deleted.id} {state}")

    cluster.run(work)
    if output in ("json", "yaml"):
        print_list("backups", [{"id": name} for name in names], output)


@app.command
def schedule(
    cron: Annotated[
        str, Parameter(help='When to back up, like "0 3 * * *" or @daily. Without it, list.')
    ] = "",
    /,
    *,
    time_zone: Annotated[str, Parameter(help="The time zone, like Europe/Berlin.")] = "UTC",
    keep_last: Annotated[int, Parameter(help="Keep this many of the newest backups.")] = 3,
    keep_daily: Annotated[int, Parameter(help="Keep the last backup of this many days.")] = 7,
    keep_weekly: Annotated[int, Parameter(help="Keep the last backup of this many weeks.")] = 4,
    keep_monthly: Annotated[int, Parameter(help="Keep the last backup of this many months.")] = 6,
    verify_restore: Annotated[
        str, Parameter(help="How often `verify --restore` proves a new backup, like @weekly.")
    ] = "",
    off: Annotated[
        bool, Parameter(negative=(), help="Remove the schedule. Its backups stay.")
    ] = False,
    all_namespaces: Annotated[
        bool,
        Parameter(
            name=["--all-namespaces", "-A"],
            negative=(),
            help="The schedule of all namespaces without their own, also future ones.",
        ),
    ] = False,
    cluster: Cluster = Cluster(),
    output: ObjectOutput = "table",
) -> None:
    """Set, show or remove the schedule of a namespace, with its retention.

    For example:

        decube backups schedule @daily -A
        decube backups schedule "0 * * * *" -n shop --keep-last 24 --verify-restore @weekly
        decube backups schedule -A
        decube backups schedule --off -n shop
    """
    from msgspec import UNSET

    from decube.backups.types import Retention, ScheduleRequest
    from decube.cli.backups import printing
    from decube.cli.orchestrator.operations import api

    keep = Retention(last=keep_last, daily=keep_daily, weekly=keep_weekly, monthly=keep_monthly)
    if not all(0 <= n <= _KEEP_MAX for n in (keep_last, keep_daily, keep_weekly, keep_monthly)):
        raise Invalid(f"the options --keep-* must be from 0 to {_KEEP_MAX}")
    if off and cron:
        raise Invalid("give either a schedule or --off")
    if not cron and (keep, time_zone, verify_restore) != (Retention(), "UTC", ""):
        raise Invalid(
            "--time-zone, --keep-* and --verify-restore need the schedule too, such as @daily"
        )

    async def work(session: Session) -> list[Schedule]:
        namespace = "" if all_namespaces else _namespace(session)
        path = f"{namespace or '_'}/schedule"
        if off:
            await api.call(session, "DELETE", path, None)
        elif cron:
            spec = ScheduleRequest(
                cron=cron, time_zone=time_zone, keep=keep, verify_restore=verify_restore or UNSET
            )
            await api.call(session, "PUT", path, spec)
        return await api.list_schedules(session, namespace)

    printing.print_schedules(cluster.run(work), output)


@app.command
def password(
    namespace: Annotated[str, Parameter(help="The namespace of the backups.")],
    /,
    *,
    secret_file: Annotated[
        Path, Parameter(help="A file with the output of `decube cluster-secret show`.")
    ],
    repository: Annotated[
        Literal["volumes", "objects"], Parameter(help="Which of its two repositories.")
    ] = "volumes",
    output: ObjectOutput = "table",
) -> None:
    """Print the password with which plain restic reads backups. It needs no server.

    The repository is LOCATION/backups/NAMESPACE/volumes, or .../objects.

    For example:

        decube backups password shop --secret-file secret > password
        restic -r /mnt/backups/backups/shop/volumes -p password snapshots
    """
    from decube.backups.repositories import repository_folder, repository_password
    from decube.config.secret_file import parse_lines
    from decube.kit.errors import system_reason
    from decube.kit.text import read_text

    try:
        secrets = parse_lines(read_text(secret_file)).confirmed
    except OSError as error:
        raise Invalid(f"cannot read {secret_file}: {system_reason(error)}") from error
    if not secrets:
        raise Invalid(f"{secret_file} has no secret", field="secret-file")
    folder = repository_folder(_label(namespace), repository)
    derived = repository_password(secrets[0], folder)
    if output == "table":
        print_line(derived)
    else:
        print_object({"repository": folder, "password": derived}, output)


def _run(cluster: Cluster, action: str, request: object, output: str, *, wait: bool) -> None:
    from decube.cli.backups import printing
    from decube.cli.orchestrator.operations import api

    async def work(session: Session) -> AnyOperation:
        started = await api.operation(session, "POST", f"{_namespace(session)}/{action}", request)
        return await api.wait(session, started) if wait else started

    ended = cluster.run(work)
    printing.print_operation(ended, output)
    printing.require_success([ended])


async def _namespaces(session: Session) -> list[str]:
    from decube.backups.annotations import is_included_in_all
    from decube.client.kubernetes.resource import Resource

    namespaces, _ = await session.api.list(Resource("v1", "namespaces"), {})
    return [found["metadata"]["name"] for found in namespaces if is_included_in_all(found)]


def _namespace(session: Session) -> str:
    return _label(session.namespace)


def _label(name: str) -> str:
    from decube.backups.types import LABEL

    if not re.fullmatch(LABEL, name):
        raise Invalid(f"{name[:100]!r} is not the name of a namespace")
    return name


def _claim(name: str) -> str:
    """Return a claim's name as it is, and that of a Compose volume as its claim's."""
    from decube.applications.names import object_name

    return name if re.fullmatch(r"[-.a-z0-9]*", name) else object_name(name)


def _id(text: str) -> str:
    from decube.operations.types import OPERATION_ID

    if not re.fullmatch(OPERATION_ID, text):
        raise Invalid(
            f"{text[:100]!r} is not an id like 20270105-030000-5f2a9c",
            hint="`decube backups list` shows them; a namespace follows -n",
        )
    return text
