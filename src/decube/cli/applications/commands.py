"""`decube apps`: shows, rolls back and removes what `decube deploy` runs."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.applications import service_commands
from decube.cli.applications.copying import copy
from decube.cli.applications.deploy import TIMEOUT_S
from decube.cli.applications.selection import Environment, Name, Selection, select_application
from decube.cli.kubernetes.options import Cluster, Session, WaitingCluster
from decube.cli.options import Output
from decube.cli.orchestrator.logs import LogOptions, logs
from decube.cli.terminal.confirmation import Yes, confirm, is_interactive
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import DecubeError, Denied, NotFound

if TYPE_CHECKING:
    from decube.applications.objects import Application
    from decube.applications.revisions import Revision
    from decube.applications.status.types import ApplicationStatus
    from decube.kube.deleted_volumes.types import AffectedClaim

app = App(name="apps", help="Show, roll back and remove deployed applications.", version_flags=[])
app.command("decube.cli.applications.env:app", name="env")
app.command(service_commands.run)
app.command(service_commands.execute, name="exec")
app.command(service_commands.restart)
app.command(service_commands.scale)
app.command(copy, name="cp")
_EXIT_UNHEALTHY: Final = 7
_LOG_LINES: Final = 100


@app.command(name="list")
def list_applications(*, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Show the applications of all namespaces that you may see, or of one.

    For example:

        decube apps list
        decube apps list -n team-a -o json
    """
    from decube.applications.status.client import list_statuses
    from decube.cli.applications.status import print_statuses

    statuses = cluster.run(lambda session: list_statuses(session.api, cluster.namespace))
    print_statuses(statuses, output)


@app.command
def status(
    name: Name = "",
    /,
    *,
    environment: Environment = "",
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> int:
    """Show an application's services and revisions. Exit code 7 if it is not ready.

    It also says whether the application survives the loss of each machine, and what would help.

    For example:

        decube apps status shop
    """
    from decube.applications.status.client import read_status
    from decube.cli.applications.status import print_status

    async def work(session: Session) -> ApplicationStatus:
        selection = Selection(name, environment)
        selected = await select_application(session, selection, cluster.namespace)
        if (found := await read_status(session.api, selected.namespace, selected.name)) is None:
            raise selected.not_found_error()
        return found

    found = cluster.run(work)
    print_status(found, output)
    return 0 if found.state == "ready" else _EXIT_UNHEALTHY


@app.command(name="logs")
def print_logs(
    name: Name = "",
    /,
    *services: Annotated[str, Parameter(help="Only these services.")],
    environment: Environment = "",
    options: LogOptions = LogOptions(),
    cluster: Cluster = Cluster(),
) -> int:
    """Print the output of an application's services, by default 100 lines of each pod.

    For example:

        decube apps logs shop
        decube apps logs shop web -f
        decube apps logs web
        decube apps logs shop --deleted
    """
    from decube.applications.names import MAIN_CONTAINER, SERVICE_LABEL, selector_of, service_name
    from decube.applications.task_pods import is_task_label

    async def find(session: Session, name: str, services: Sequence[str]) -> Application:
        application, history = await _find(session, Selection(name, environment), cluster.namespace)
        objects = (obj for revision in history for obj in revision.objects)
        known = {obj["metadata"]["labels"].get(SERVICE_LABEL) for obj in objects} - {None}
        for service in services:
            if service not in known and service_name(service) not in known:
                hint = f"its services are {', '.join(sorted(known))}"
                raise NotFound(f"{application.name} has no service {service}", hint=hint)
        return application

    async def work(session: Session) -> tuple[Application, tuple[str, ...]]:
        try:
            return await find(session, name, services), services
        except Denied, NotFound:
            with suppress(DecubeError):  # In a project's directory, it can be a service's name.
                return await find(session, "", (name, *services)), (name, *services)
            raise

    application, services = cluster.run(work)
    selector = selector_of(application.name)
    if services:
        labels = {*map(service_name, services), *filter(is_task_label, services)}
        selector += f",{SERVICE_LABEL} in ({','.join(sorted(labels))})"
    tail = -1 if options.since or options.since_time else _LOG_LINES
    options = replace(options, prefix=True, tail=tail if options.tail is None else options.tail)
    cluster = replace(cluster, namespace=application.namespace)
    # Of a deleted pod, the container that failed is shown, which can be the one that fills volumes.
    container = "" if options.all_containers or options.deleted else MAIN_CONTAINER
    return logs(selector=selector, container=container, options=options, cluster=cluster)


@app.command
def rollback(
    name: Name = "",
    /,
    *,
    to: Annotated[
        int | None, Parameter(help="The revision; by default the previous one that worked.")
    ] = None,
    trust: Annotated[
        bool, Parameter(negative=(), help="Apply it also if this cluster has not run it as it is.")
    ] = False,
    environment: Environment = "",
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Return to the images, variables and files of an earlier revision.

    The data in volumes stays as it is, and services that run once, such as
    migrations, do not run again.

    For example:

        decube apps rollback shop
        decube apps rollback shop --to 3
    """

    async def work(session: Session) -> None:
        from decube.applications.deployments.types import RollbackRequest
        from decube.cli.applications.display import print_result
        from decube.cli.applications.following import request_and_follow

        selection = Selection(name, environment)
        application = await select_application(session, selection, cluster.namespace)
        request = RollbackRequest(to=to, is_trusted=trust, timeout_s=cluster.timeout_s(TIMEOUT_S))
        running = (await request_and_follow(application, request, "/rollback")).running_number
        await print_result(application, running, output)

    cluster.run(work)


@app.command
def remove(
    name: Name = "",
    /,
    *,
    volumes: Annotated[
        bool, Parameter(negative=(), help="Also delete its volumes, except external ones.")
    ] = False,
    environment: Environment = "",
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Stop an application, and delete its objects and history. Its volumes stay.

    The next deployment keeps its files, profiles and domains, unless you also
    run `decube delete application NAME`.

    For example:

        decube apps remove shop
        decube apps remove shop --volumes --yes
    """
    from decube.cli.orchestrator.operations import claim_deletions

    selection = Selection(name, environment)
    selected = cluster.run(lambda s: select_application(s, selection, cluster.namespace))
    name, cluster = selected.name, replace(cluster, namespace=selected.namespace)
    claims = _confirm_removal_of_volumes(cluster, name, yes=yes) if volumes else []

    async def work(session: Session) -> dict[str, list[str]]:
        from decube.applications.deployments.types import RemovalRequest
        from decube.applications.objects import Application
        from decube.cli.applications.following import request_and_follow

        application = Application(session.api, cluster.namespace, name)
        ended = await request_and_follow(application, RemovalRequest(volumes=volumes), "/removal")
        deleted, kept = (ended.removal.deleted, ended.removal.kept) if ended.removal else ((), ())
        return {"deleted": list(deleted), "kept": list(kept)}

    result = cluster.run(work)
    claim_deletions.show_how_to_undelete(claims)
    if output in ("json", "yaml"):
        print_object(result, output)
        return
    for reference in result["deleted"]:
        print_line(reference + " deleted" * (output == "table"))
    for reference in result["kept"] * (output == "table"):
        reason = ": it is external" if volumes else "; --volumes deletes it, unless it is external"
        print_line(f"{reference} keeps its data{reason}")


def _confirm_removal_of_volumes(cluster: Cluster, name: str, *, yes: bool) -> list[AffectedClaim]:
    """Ask before an application's bound claims are deleted, and return them."""
    from decube.cli.orchestrator.operations.claim_deletions import show_affected_claims

    claims = []
    if yes or is_interactive():
        claims = cluster.run(lambda session: _read_own_claims(session, name, cluster.namespace))
    if not yes:
        show_affected_claims(claims)
    confirm(f"delete {name} and the data in its volumes", yes=yes)
    return claims


async def _read_own_claims(session: Session, name: str, namespace: str) -> list[AffectedClaim]:
    """Return the bound claims that `remove --volumes` deletes."""
    from decube.applications.objects import Application, is_external
    from decube.cli.orchestrator.operations.claim_deletions import read_affected_claims
    from decube.kube.deleted_volumes.types import DeletionTarget

    application = Application(session.api, namespace, name)
    claims = (await application.read(["PersistentVolumeClaim"])).values()
    names = [claim["metadata"]["name"] for claim in claims if not is_external(claim)]
    resource, namespace = "persistentvolumeclaims", application.namespace
    targets = (DeletionTarget(resource, claim, namespace=namespace) for claim in names)
    return await read_affected_claims(session, targets) or []


async def _find(
    session: Session, selection: Selection, namespace: str
) -> tuple[Application, list[Revision]]:
    from decube.applications.revisions import read_revisions

    application = await select_application(session, selection, namespace)
    if not (history := await read_revisions(session.api, application.namespace, application.name)):
        raise application.not_found_error()
    return application, history
