"""`decube pods`: commands for pods, over the REST API."""

from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.options import Consistency, Output, Server
from decube.cli.other_meanings import report_empty_list
from decube.cli.pods.apply import apply
from decube.cli.pods.delete import delete
from decube.cli.pods.file import PodFromFile, read_pods, validate_pod
from decube.cli.pods.options import (
    NamespaceOption,
    PodFields,
    PodFile,
    PodSelection,
    consistency_query,
    merge_options_into_pod,
)
from decube.cli.pods.output import POD
from decube.cli.pods.watch import watch
from decube.cli.resources import read_all_pages
from decube.cli.terminal.errors import report_error
from decube.cli.terminal.output import print_line
from decube.client.routes import PODS
from decube.kit.errors import AlreadyExists, Conflict, Invalid

app = App(
    name="pods",
    help="""Create, read, change and watch pods as flat records.

This API needs no orchestrator, and starts no containers. For applications, use
`decube run`, `decube apply` and `decube get pods`.
""",
    version_flags=[],
)

_UPDATE_TRIES_MAX = 5


@app.command(name="list")
def list_pods(
    *,
    selection: PodSelection = PodSelection(),
    limit: Annotated[int, Parameter(help="The maximum number of pods; 0 lists all.")] = 0,
    consistency: Consistency = "strong",
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """List pod records.

    For the readiness and restarts of containers, use `decube get pods`.

    For example:

        decube pods list -A
        decube pods list -l app=nginx -o name
        decube pods list --consistency local --address http://10.0.0.6:8080
    """
    query = {**selection.query(), **consistency_query(consistency)}
    listing = read_all_pages(server.client(), PODS, query, limit)
    POD.print_listing(listing, output)
    if output == "table" and not (listing.items or listing.unreadable):
        report_empty_list("such pod records", "pods list")


@app.command
def get(
    name: str,
    /,
    *,
    scope: NamespaceOption = NamespaceOption(),
    consistency: Consistency = "strong",
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Show one pod. Exit code 3 if it does not exist.

    For example:

        decube pods get nginx-pod -o yaml
    """
    query = {"namespace": scope.namespace, **consistency_query(consistency)}
    POD.print_item(server.client().call("GET", POD.path(name), query=query)["pod"], output)


@app.command
def create(
    name: str = "",
    /,
    *,
    file: PodFile = None,
    scope: NamespaceOption | None = None,
    fields: PodFields = PodFields(),
    server: Server = Server(),
    output: Output = "table",
) -> int:
    """Create a pod from options, or pods from a file. Exit code 4 if one exists.

    The whole file is checked before the first pod is created. Pods that exist
    are reported and stay as they are. The other pods are created.
    Options add fields to the pods of a file, and must not contradict it.

    For example:

        decube pods create web --label app=nginx --status pending
        decube pods create -f pods.yaml
    """
    if bool(name) == (file is not None):
        raise Invalid("give either a name or --file", field="name")
    pods = [PodFromFile({"name": POD.parse(name)}, "")] if file is None else read_pods(file)
    bodies = []
    for pod in pods:
        with pod.prefix_errors_with_source():
            body = merge_options_into_pod(pod.pod, fields, scope)
            if file is not None:
                validate_pod(body)
        bodies.append(body)
    client = server.client()
    codes: list[int] = []
    for pod, body in zip(pods, bodies, strict=True):
        try:
            with pod.prefix_errors_with_source():
                created = client.call("POST", PODS, body=body)["pod"]
        except (AlreadyExists, Invalid) as error:
            codes.append(report_error(error))
        else:
            if output == "yaml" and len(pods) > 1:
                print_line("---")
            POD.print_done(created, "created", output)
    return codes[0] if codes else 0


app.command(apply)


@app.command
def update(
    name: str,
    /,
    *,
    fields: PodFields = PodFields(),
    resource_version: Annotated[
        str, Parameter(help="Update only this version of the pod, else exit code 5.")
    ] = "",
    scope: NamespaceOption = NamespaceOption(),
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Change fields of a pod. Other fields, labels and annotations stay as they are.

    For example:

        decube pods update web --status running --label tier=front --label old-
    """
    if not fields.changed_fields({"labels": {}}):
        raise Invalid("nothing to change: give --status, --node-name, --label or --annotation")
    client = server.client()
    query = {"namespace": scope.namespace}
    for attempt in range(1, _UPDATE_TRIES_MAX + 1):
        # Labels are edited in the current pod, so the write requires that it has not changed.
        current = client.call("GET", POD.path(name), query=query)["pod"]
        expected = resource_version or current["resource_version"]
        body = {**fields.changed_fields(current), "resource_version": expected}
        try:
            updated = client.call("PUT", POD.path(name), query=query, body=body)["pod"]
        except Conflict:
            if resource_version or attempt == _UPDATE_TRIES_MAX:
                raise
        else:
            POD.print_done(updated, "updated", output)
            return


app.command(delete)
app.command(watch)
