"""`decube access apply`, `get` and `delete`: roles and bindings as in Kubernetes."""

from pathlib import Path
from typing import Annotated, Any, Final, Literal
from urllib.parse import quote

from cyclopts import Parameter

from decube.cli.access.actions import CLUSTER_SCOPED
from decube.cli.access.root_grants import confirm_grant
from decube.cli.options import Output, Server
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.confirmation import Yes
from decube.cli.terminal.errors import report_error
from decube.cli.terminal.inputs import read_manifests
from decube.cli.terminal.output import OutputFormat, print_line, print_object
from decube.cli.terminal.table import print_table
from decube.client.rest import RestClient
from decube.client.routes import ACCESS
from decube.kit.errors import DecubeError, Invalid, NotFound

Kind = Literal["roles", "clusterroles", "rolebindings", "clusterrolebindings"]
File = Annotated[
    Path,
    Parameter(
        name=["--file", "-f"], allow_leading_hyphen=True, help="YAML or JSON; - is standard input."
    ),
]
Namespace = Annotated[
    str, Parameter(name=["--namespace", "-n"], help="For roles and rolebindings."), ALLOW_EMPTY
]
_ROUTES: Final[dict[str, Kind]] = {
    "Role": "roles",
    "ClusterRole": "clusterroles",
    "RoleBinding": "rolebindings",
    "ClusterRoleBinding": "clusterrolebindings",
}


def apply(
    *, file: File, yes: Yes = False, server: Server = Server(), output: Output = "table"
) -> int:
    """Create or replace the roles and bindings of a file, in the format of Kubernetes.

    The file can have several documents or a List. One that fails does not stop the
    others. On a terminal, it asks before it binds a stored ClusterRole that amounts
    to root on the nodes.

    For example:

        decube access apply -f roles.yaml
        decube access get clusterroles -o yaml | decube access apply -f -
    """
    name, documents = read_manifests(file)
    objects = [obj for document in documents for obj in _flatten_list_document(document)]
    if not objects:
        raise Invalid(f"{name} has no roles or bindings", field="file")
    for number, obj in enumerate(objects, start=1):
        _validate_rbac_object(obj, f"{name}, object {number}")
    client, codes, applied = server.client(), [], []
    for obj in () if yes else objects:
        _confirm_binding(client, obj)
    for obj in objects:
        kind, metadata = _ROUTES[obj["kind"]], obj["metadata"]
        try:
            stored = client.call(
                "PUT",
                _rbac_object_path(kind, metadata["name"]),
                query=_namespace_query(kind, metadata.get("namespace") or "default"),
                body=obj,
            )
        except DecubeError as error:
            error.message = f"{obj['kind']} {metadata['name']}: {error.message}"
            codes.append(report_error(error))
            continue
        applied.append(stored)
        if output in ("table", "name"):
            suffix = " applied" if output == "table" else ""
            print_line(f"{obj['kind'].lower()}/{metadata['name']}{suffix}")
    if output in ("json", "yaml"):
        print_object({"kind": "List", "apiVersion": "v1", "items": applied}, output)
    return codes[0] if codes else 0


def _confirm_binding(client: RestClient, obj: dict[str, Any]) -> None:
    match obj:
        case {"roleRef": {"kind": "ClusterRole", "name": str(role)}, "subjects": [_, *_]}:
            metadata = obj["metadata"]
            namespace = metadata.get("namespace") or "default"
            scope = namespace if obj["kind"] == "RoleBinding" else ""
            confirm_grant(client, role, scope, f"the subjects of {metadata['name']}")


def get(
    kind: Kind,
    name: str = "",
    /,
    *,
    namespace: Namespace = "",
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Show roles or bindings: all, or one by its name.

    For example:

        decube access get clusterroles
        decube access get rolebindings -n web -o yaml
    """
    client = server.client()
    if name:
        policy = client.call(
            "GET",
            _rbac_object_path(kind, name),
            query=_namespace_query(kind, namespace or "default"),
        )
        if output in ("json", "yaml"):
            print_object(policy, output)
            return
        objects = [policy]
    else:
        objects = list_rbac_objects(client, kind, namespace or "*")
    _print_rbac_objects(objects, output)


def delete(
    kind: Kind,
    name: str,
    /,
    *,
    namespace: Namespace = "default",
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Delete a role or binding. Exit code 3 if it does not exist. Built-in ones come back.

    One with finalizers stays in effect until they are removed.

    For example:

        decube access delete clusterroles release-manager
    """
    response = server.client().call(
        "DELETE", _rbac_object_path(kind, name), query=_namespace_query(kind, namespace)
    )
    if not response["deleted"]:
        raise NotFound(f"there is no {name} among the {kind}")
    if output in ("json", "yaml"):
        print_object({"deleted": [name]}, output)
    else:
        print_line(f"{kind[:-1]}/{name}" + (" deleted" if output == "table" else ""))


def _flatten_list_document(document: Any) -> list[Any]:  # noqa: ANN401 - what YAML holds
    from decube.kit.documents.manifests import list_items

    objects = list_items({"kind": "List", **document}) if isinstance(document, dict) else None
    return [document] if objects is None else objects


def _validate_rbac_object(obj: Any, source: str) -> None:  # noqa: ANN401 - what YAML holds
    """Raise `Invalid` unless an object has an RBAC kind and a name, which its route needs."""
    if not isinstance(obj, dict) or str(obj.get("kind")) not in _ROUTES:
        kinds = ", ".join(_ROUTES)
        raise Invalid(f"{source}: kind has to be one of {kinds}", field="kind")
    metadata = obj.get("metadata")
    name = metadata.get("name") if isinstance(metadata, dict) else None
    if not name or not isinstance(name, str):
        raise Invalid(f"{source}: metadata.name is required", field="metadata.name")


def list_rbac_objects(client: RestClient, kind: Kind, namespace: str) -> list[dict[str, Any]]:
    """List all roles or bindings of a kind. The namespace `*` means all."""
    objects: list[dict[str, Any]] = []
    query = _namespace_query(kind, namespace)
    while True:
        page = client.call("GET", f"{ACCESS}/{kind}", query=query)
        objects += page["items"]
        if not page["continue"]:
            return objects
        query["continue"] = page["continue"]


def _rbac_object_path(kind: Kind, name: str) -> str:
    return f"{ACCESS}/{kind}/{quote(name, safe='')}"


def _namespace_query(kind: Kind, namespace: str) -> dict[str, str]:
    return {} if kind in CLUSTER_SCOPED else {"namespace": namespace}


def _print_rbac_objects(objects: list[dict[str, Any]], output: OutputFormat) -> None:
    if output in ("json", "yaml"):
        print_object({"kind": "List", "apiVersion": "v1", "items": objects}, output)
        return
    rows = [
        (
            obj["metadata"]["name"],
            obj["metadata"].get("namespace", "-"),
            obj["roleRef"]["name"] if "roleRef" in obj else "-",
            ",".join(subject["name"] for subject in obj.get("subjects", [])) or "-",
        )
        for obj in objects
    ]
    if output == "name":
        for obj, row in zip(objects, rows, strict=True):
            print_line(f"{obj['kind'].lower()}/{row[0]}")
    else:
        print_table(("NAME", "NAMESPACE", "ROLE", "SUBJECTS"), rows)
