"""`decube pods delete`: by name, or by label."""

from typing import Annotated, Final, Literal

from cyclopts import Parameter

from decube.cli.options import Output, Server
from decube.cli.pods.options import PodSelection
from decube.cli.pods.output import POD, Pod
from decube.cli.resources import read_all_pages
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.output import OutputFormat, print_line, print_list
from decube.client.rest import RestClient
from decube.client.routes import PODS
from decube.kit.errors import Conflict, DecubeError, Invalid
from decube.kit.text import count_of

_TRIES_MAX: Final = 5
_NAMES_SHOWN_MAX: Final = 5


def delete(
    *names: str,
    selection: PodSelection = PodSelection(),
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed also if a pod does not exist.")
    ] = False,
    yes: Yes = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Delete pods by name or by label. Exit code 3 if a named pod does not exist.

    By label, it shows the number of pods and asks first; --yes confirms in
    scripts. Each pod is deleted only if it still has the labels.

    For example:

        decube pods delete web worker --ignore-not-found
        decube pods delete -l app=web
        decube pods delete -l app=web -A --yes
    """
    client = server.client()
    if selection.selector.strip():  # a blank one, as from "$A $B", would select everything
        if names:
            raise Invalid("give either names or --selector", field="selector")
        _delete_pods_by_selector(client, selection, output, yes=yes)
        return
    if selection.all_namespaces:
        raise Invalid("--all-namespaces needs --selector", field="all_namespaces")
    identities = POD.parse_all(names)
    query = {"namespace": selection.namespace}

    def delete_one(name: str) -> bool:
        return bool(client.call("DELETE", POD.path(name), query=query)["deleted"])

    scope = f" in namespace {selection.namespace}"
    POD.delete_each(
        identities, delete_one, ignore_not_found=ignore_not_found, output=output, scope=scope
    )


def _delete_pods_by_selector(
    client: RestClient, selection: PodSelection, output: OutputFormat, *, yes: bool
) -> None:
    scope = "all namespaces" if selection.all_namespaces else f"namespace {selection.namespace}"
    pods = read_all_pages(client, PODS, selection.query()).items
    if pods:
        listed = ", ".join(_namespaced_name(pod) for pod in pods[:_NAMES_SHOWN_MAX])
        more = ", ..." if len(pods) > _NAMES_SHOWN_MAX else ""
        confirm(f"delete {count_of(len(pods), 'pod')} in {scope} ({listed}{more})", yes=yes)
    uids = {pod["uid"] for pod in pods}
    deleted: list[str] = []
    try:
        for _attempt in range(_TRIES_MAX):
            changed = False
            for pod in pods:
                outcome = _delete_pod_if_unchanged(client, pod)
                changed = changed or outcome == "changed"
                if outcome == "deleted":
                    deleted.append(_namespaced_name(pod))
                    if output in ("table", "name"):
                        print_line(f"pod/{pod['name']}" + (" deleted" if output == "table" else ""))
            if not changed:
                break
            # Some pods changed after the list. Delete them only if they still match.
            listing = read_all_pages(client, PODS, selection.query())
            pods = [pod for pod in listing.items if pod["uid"] in uids]
        else:
            raise Conflict(
                f"{count_of(len(pods), 'pod')} changed during each attempt to delete them"
            )
    except DecubeError as error:
        error.message = f"{error.message} ({count_of(len(deleted), 'pod')} deleted before)"
        raise
    if output in ("json", "yaml"):
        print_list("deleted", deleted, output)
    elif output == "table":
        print_line(f"{count_of(len(deleted), 'pod')} deleted")


def _delete_pod_if_unchanged(
    client: RestClient, pod: Pod
) -> Literal["deleted", "absent", "changed"]:
    """Delete a pod if it is still the listed version."""
    query = {"namespace": pod["namespace"], "resource_version": pod["resource_version"]}
    try:
        response = client.call("DELETE", POD.path(pod["name"]), query=query)
    except Conflict:
        return "changed"
    return "deleted" if response["deleted"] else "absent"


def _namespaced_name(pod: Pod) -> str:
    return f"{pod['namespace']}/{pod['name']}"
