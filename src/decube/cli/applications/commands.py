"""`decube apps`: shows, rolls back and removes what `decube deploy` runs."""

from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any, Final

from cyclopts import App, Parameter

from decube.cli.applications.deploy import TIMEOUT_S
from decube.cli.options import Output
from decube.cli.orchestrator.logs import LogOptions, logs
from decube.cli.orchestrator.options import Cluster, Session, WaitingCluster
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import print_table
from decube.kit.errors import Denied, NotFound

if TYPE_CHECKING:
    from decube.applications.objects import Application
    from decube.applications.revisions import Revision

app = App(name="apps", help="Show, roll back and remove deployed applications.", version_flags=[])
Name = Annotated[str, Parameter(help="The application; also its namespace, unless you give one.")]
_EXIT_UNHEALTHY: Final = 7
_LOG_LINES: Final = 100


@app.command(name="list")
def list_applications(*, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Show the applications of all namespaces, or of one.

    For example:

        decube apps list
        decube apps list -n team-a -o json
    """

    async def work(session: Session) -> list[dict[str, Any]]:
        from decube.applications.objects import Application
        from decube.applications.revisions import read_revisions

        try:
            revisions = await read_revisions(session.api, cluster.namespace)
        except Denied as error:
            error.details = {**error.details, "hint": "name your namespace with --namespace"}
            raise
        histories: dict[tuple[str, str], list[Revision]] = {}
        for revision in revisions:
            histories.setdefault((revision.namespace, revision.application), []).append(revision)
        return [
            await _read_status(Application(session.api, *key), history)
            for key, history in sorted(histories.items())
        ]

    statuses = cluster.run(work)
    if output in ("json", "yaml"):
        print_list("applications", statuses, output)
    elif output == "name":
        for status in statuses:
            print_line(status["name"])
    elif statuses:
        fields = ("name", "namespace", "state", "revision")
        rows = [(*(str(s[field]) for field in fields), " ".join(s["urls"])) for s in statuses]
        print_table(("NAME", "NAMESPACE", "STATE", "REVISION", "URL"), rows)
    else:
        print_line("there are no applications; `decube deploy` starts one")


@app.command
def status(name: Name, /, *, cluster: Cluster = Cluster(), output: Output = "table") -> int:
    """Show an application's services and revisions. Exit code 7 if it is not ready.

    For example:

        decube apps status shop
    """

    async def work(session: Session) -> dict[str, Any]:
        return await _read_status(*await _find(session, name, cluster.namespace))

    found = cluster.run(work)
    if output in ("json", "yaml"):
        print_object(found, output)
    elif output == "name":
        print_line(found["name"])
    else:
        print_line(" ".join((f"{found['name']} is {found['state']}", *found["urls"])) + "\n")
        fields = ("name", "detail", "workload", "image")
        rows = [[service[field] for field in fields] for service in found["services"]]
        print_table(("SERVICE", "STATE", "WORKLOAD", "IMAGE"), rows)
        print_line("")
        fields = ("number", "state", "time", "note")
        rows = [[str(revision[field]) for field in fields] for revision in found["revisions"]]
        print_table(("REVISION", "RESULT", "TIME", "NOTE"), rows)
        for service in found["services"]:
            if not service["is_ready"]:
                why = f"decube why {service['workload']} -n {found['namespace']}"
                print_line(f"`{why}` finds the cause")
    return 0 if found["state"] == "ready" else _EXIT_UNHEALTHY


@app.command(name="logs")
def print_logs(
    name: Name,
    /,
    *services: Annotated[str, Parameter(help="Only these services.")],
    options: LogOptions = LogOptions(),
    cluster: Cluster = Cluster(),
) -> int:
    """Print the output of an application's services, by default 100 lines of each pod.

    For example:

        decube apps logs shop
        decube apps logs shop web -f
        decube apps logs shop --deleted
    """
    from decube.applications.names import MAIN_CONTAINER, SERVICE_LABEL, selector_of, service_name

    async def work(session: Session) -> "Application":
        application, history = await _find(session, name, cluster.namespace)
        objects = (obj for revision in history for obj in revision.objects)
        known = {obj["metadata"]["labels"].get(SERVICE_LABEL) for obj in objects} - {None}
        for service in services:
            if service_name(service) not in known:
                hint = f"its services are {', '.join(sorted(known))}"
                raise NotFound(f"{name} has no service {service}", hint=hint)
        return application

    application = cluster.run(work)
    selector = selector_of(application.name)
    if services:
        selector += f",{SERVICE_LABEL} in ({','.join(map(service_name, services))})"
    tail = -1 if options.since or options.since_time else _LOG_LINES
    options = replace(options, prefix=True, tail=tail if options.tail is None else options.tail)
    cluster = replace(cluster, namespace=application.namespace)
    # Of a deleted pod, the container that failed is shown, which can be the one that fills volumes.
    container = "" if options.all_containers or options.deleted else MAIN_CONTAINER
    return logs(selector=selector, container=container, options=options, cluster=cluster)


@app.command
def rollback(
    name: Name,
    /,
    *,
    to: Annotated[
        int | None, Parameter(help="The revision; by default the previous one that worked.")
    ] = None,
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
        from decube.applications.revisions import Revision
        from decube.applications.rollout import Rollout, objects_to_restore
        from decube.cli.applications.display import RolloutDisplay, print_result

        application, history = await _find(session, name, cluster.namespace)
        target = _rollback_target(history, to)
        note = f"rollback to {target.number}"
        revision = Revision(name, application.namespace, target.objects, target.flags, note)
        rollout = Rollout(application, RolloutDisplay(application), cluster.timeout_s(TIMEOUT_S))
        claims = await application.read(["PersistentVolumeClaim"])
        running = await rollout.run(revision, objects_to_restore(target.objects, claims), history)
        await print_result(application, running, output)

    cluster.run(work)


@app.command
def remove(
    name: Name,
    /,
    *,
    volumes: Annotated[
        bool, Parameter(negative=(), help="Also delete its volumes, except external ones.")
    ] = False,
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Stop an application, and delete its objects and history. Its volumes stay.

    For example:

        decube apps remove shop
        decube apps remove shop --volumes --yes
    """
    if volumes:
        confirm(f"delete {name} and the data in its volumes", yes=yes)

    async def work(session: Session) -> dict[str, list[str]]:
        from decube.applications import revisions
        from decube.applications.objects import is_external

        application = _application(session, name, cluster.namespace)
        history = await revisions.read_revisions(session.api, application.namespace, name)
        revisions.require_unlocked(history)
        if not (objects := await application.read()) and not history:
            raise _not_found(application)
        result: dict[str, list[str]] = {"deleted": [], "kept": []}
        for reference, obj in reversed(objects.items()):
            is_kept = obj["kind"] == "PersistentVolumeClaim" and (not volumes or is_external(obj))
            if not is_kept:
                await application.delete(obj)
            result["kept" if is_kept else "deleted"].append(reference)
        for revision in history:
            await revisions.delete(session.api, revision)
        return result

    result = cluster.run(work)
    if output in ("json", "yaml"):
        print_object(result, output)
        return
    for reference in result["deleted"]:
        print_line(reference + " deleted" * (output == "table"))
    for reference in result["kept"] * (output == "table"):
        reason = ": it is external" if volumes else "; --volumes deletes it, unless it is external"
        print_line(f"{reference} keeps its data{reason}")


def _application(session: Session, name: str, namespace: str) -> "Application":
    from decube.applications.names import object_name
    from decube.applications.objects import Application

    if name != object_name(name):
        hint = f"its name in the cluster would be {object_name(name)}"
        raise NotFound(f'there is no application "{name}"', hint=hint)
    return Application(session.api, namespace or name, name)


async def _find(
    session: Session, name: str, namespace: str
) -> "tuple[Application, list[Revision]]":
    from decube.applications.revisions import read_revisions

    application = _application(session, name, namespace)
    if not (history := await read_revisions(session.api, application.namespace, name)):
        raise _not_found(application)
    return application, history


def _not_found(application: "Application") -> NotFound:
    return NotFound(
        f"there is no application {application.name} in the namespace {application.namespace}",
        hint="`decube apps list` shows all; --namespace selects another namespace",
    )


def _rollback_target(history: "list[Revision]", number: int | None) -> "Revision":
    deployed = [revision for revision in history if revision.state == "deployed"]
    if number is not None:
        candidates = [revision for revision in deployed if revision.number == number]
    else:
        # An interrupted deployment has left a mixture, of which the last good one is the previous.
        candidates = deployed if history[-1].state == "interrupted" else deployed[:-1]
    if not candidates:
        which = "no earlier revision" if number is None else f"no revision {number}"
        hint = "`decube apps status` lists the revisions"
        raise NotFound(f"{history[-1].application} has {which} that has worked", hint=hint)
    return candidates[-1]


async def _read_status(application: "Application", history: "list[Revision]") -> dict[str, Any]:
    from decube.applications.names import SERVICE_LABEL, WORKLOAD_KINDS, reference_of
    from decube.applications.revisions import last_deployed
    from decube.applications.workload_state import judge
    from decube.cli.applications.display import urls_of

    stored = await application.read([*WORKLOAD_KINDS, "Service", "Ingress"])
    current = last_deployed(history) or history[-1]
    services = []
    for reference, obj in ({reference_of(obj): obj for obj in current.objects} | stored).items():
        # A rollback does not run a Job again.
        if obj["kind"] in WORKLOAD_KINDS and (reference in stored or obj["kind"] != "Job"):
            state = judge(obj, [], {}) if reference in stored else None
            service = {
                "name": obj["metadata"]["labels"].get(SERVICE_LABEL, ""),
                "workload": reference,
                "image": obj["spec"]["template"]["spec"]["containers"][0]["image"],
                "is_ready": state is not None and state.phase == "ready",
                "detail": state.detail if state else "missing",
            }
            services.append(service)
    is_ready = current.state == "deployed" and all(service["is_ready"] for service in services)
    is_unfinished = history[-1].state in ("deploying", "interrupted")
    return {
        "name": application.name,
        "namespace": application.namespace,
        "state": history[-1].state if is_unfinished else "ready" if is_ready else "not ready",
        "revision": current.number,
        "urls": urls_of(stored.values()),
        "services": services,
        "revisions": [
            {
                "number": revision.number,
                "state": revision.state,
                "time": revision.updated.isoformat(timespec="seconds"),
                "note": revision.note,
            }
            for revision in history
        ],
    }
