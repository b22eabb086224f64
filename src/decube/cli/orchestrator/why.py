"""`decube why`: prints the chain of causes that the server finds for an object."""

from typing import TYPE_CHECKING, Final

from cyclopts import App

from decube.cli.kubernetes.options import Cluster, Session, Targets, parse_one_target
from decube.cli.options import Output
from decube.cli.orchestrator.monitoring.deleted_logs import describe_deleted_pod, find_failed_pods
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import escape_controls

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.client.kubernetes.resource import Object

app = App(name="why", version_flags=[])
WHY_PATH: Final = "/decube/v1/why"
_EXIT_UNHEALTHY: Final = 7
_EXIT_DENIED: Final = 11
_NOT_CHECKED: Final = "is not checked: no rule applies to it"
_KINDS_WITH_LOGS: Final = (
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "Pod",
    "ReplicaSet",
    "StatefulSet",
)


@app.default
def why(*resources: Targets, cluster: Cluster = Cluster(), output: Output = "table") -> int:
    """Find the root cause of an object's problem, and the next step.

    Exits with 0 if the object is healthy, still starting or not checked, with
    7 if it has a problem, and with 11 if you may not read enough to tell.

    For example:

        decube why deploy/web
        decube why service web -n shop
        decube why node/worker-1 -o json
    """

    async def work(session: Session) -> int:
        kind, name = parse_one_target(await session.kinds(), resources)
        path = kind.resource.path(session.namespace_of(kind), name)
        diagnosis = await session.api.call("GET", WHY_PATH + path)
        if output in ("json", "yaml"):
            print_object(diagnosis, output)
        elif output == "name":
            for cause in diagnosis["causes"]:
                print_line(escape_controls(f"{cause['kind'].lower()}/{cause['name']}"))
        else:
            for line in diagnosis_lines(f"{kind.name} {name}", diagnosis):
                print_line(escape_controls(line))
            if kind.name in _KINDS_WITH_LOGS:
                await _print_last_failed_pod(session, kind.reference(name))
        if diagnosis["causes"]:
            return _EXIT_UNHEALTHY
        return _EXIT_DENIED if diagnosis["stopped"] else 0

    return cluster.run(work)


async def _print_last_failed_pod(session: Session, reference: str) -> None:
    for pod in (await find_failed_pods(session, reference))[:1]:
        command = f"decube logs {reference} --deleted -n {session.namespace}"
        print_line(f"Earlier: {describe_deleted_pod(pod)}; `{command}` shows its last lines")


def diagnosis_lines(title: str, diagnosis: Object) -> Iterator[str]:
    """Yield the chain of causes, and the next step."""
    causes, root_step = diagnosis["causes"], diagnosis["next_step"]
    pending = diagnosis.get("pending", [])
    for index, cause in enumerate(causes or pending):
        yield f"{'  because ' if index else ''}{cause['kind']} {cause['name']} {cause['message']}"
    if diagnosis["stopped"]:
        yield f"The search stopped: {diagnosis['stopped']}"
    elif pending:
        yield "This is not a problem yet: objects have a minute or more to become ready"
    elif not causes:
        verdict = "has no known problem" if diagnosis.get("checked", True) else _NOT_CHECKED
        yield f"{title} {diagnosis.get('note') or verdict}"
    if root_step:
        yield f"Next step: {root_step}"
    if causes and causes[0].get("next_step", root_step) != root_step:
        yield f"Or: {causes[0]['next_step']}"
    for hint in diagnosis.get("hints", ()):
        yield f"Also check: {hint['kind']} {hint['name']} {hint['message']}"
        if step := hint.get("next_step"):
            yield f"  {step}"
    if not causes and (omitted := diagnosis.get("not_checked")):
        yield f"Not checked: {'; '.join(omitted)}"
