"""`decube access apply`, `get` and `delete`: roles and bindings as in Kubernetes."""

from pathlib import Path
from typing import Annotated, Any, Final, Literal
from urllib.parse import quote

from cyclopts import Parameter

from decube.cli.documents import read_manifests
from decube.cli.failures import report_error
from decube.cli.options import Node, Output
from decube.cli.output import OutputFormat, print_line, print_object
from decube.cli.table import print_table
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
    str, Parameter(name=["--namespace", "-n"], help="For roles and rolebindings.")
]
_ROUTES: Final[dict[str, Kind]] = {
    "Role": "roles",
    "ClusterRole": "clusterroles",
    "RoleBinding": "rolebindings",
    "ClusterRoleBinding": "clusterrolebindings",
}
_IN_NAMESPACES: Final = ("roles", "rolebindings")


def apply(*, file: File, node: Node = Node(), output: Output = "table") -> int:
    """Create or replace the roles and bindings of a file, in the format of Kubernetes.

    The file can have several documents or a List. One that fails does not stop the
    others.

    For example:

        decube access apply -f roles.yaml
        decube access get clusterroles -o yaml | decube access apply -f -
    """
    name, documents = read_manifests(file)
    items = [item for document in documents for item in _items(document)]
    if not items:
        raise Invalid(f"{name} has no roles or bindings", field="file")
    for number, item in enumerate(items, start=1):
        _check(item, f"{name}, object {number}")
    client, codes, applied = node.client(), [], []
    for item in items:
        kind, metadata = _ROUTES[item["kind"]], item["metadata"]
        try:
            stored = client.call(
                "PUT",
                _path(kind, metadata["name"]),
                query=_place(kind, metadata.get("namespace") or "default"),
                body=item,
            )
        except DecubeError as error:
            error.message = f"{item['kind']} {metadata['name']}: {error.message}"
            codes.append(report_error(error))
            continue
        applied.append(stored)
        if output in ("table", "name"):
            end = " applied" if output == "table" else ""
            print_line(f"{item['kind'].lower()}/{metadata['name']}{end}")
    if output in ("json", "yaml"):
        print_object({"kind": "List", "apiVersion": "v1", "items": applied}, output)
    return codes[0] if codes else 0


def get(
    kind: Kind,
    name: str = "",
    /,
    *,
    namespace: Namespace = "",
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """Show roles or bindings: all, or one by its name.

    For example:

        decube access get clusterroles
        decube access get rolebindings -n web -o yaml
    """
    client = node.client()
    if name:
        found = client.call("GET", _path(kind, name), query=_place(kind, namespace or "default"))
        if output in ("json", "yaml"):
            print_object(found, output)
            return
        items = [found]
    else:
        items = all_policies(client, kind, namespace or "*")
    _print_items(items, output)


def delete(
    kind: Kind,
    name: str,
    /,
    *,
    namespace: Namespace = "default",
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """Delete a role or binding. Exit code 3 if it does not exist. Built-in ones come back.

    For example:

        decube access delete clusterroles release-manager
    """
    done = node.client().call("DELETE", _path(kind, name), query=_place(kind, namespace))
    if not done["deleted"]:
        raise NotFound(f"there is no {name} among the {kind}")
    if output in ("json", "yaml"):
        print_object({"deleted": [name]}, output)
    else:
        print_line(f"{kind[:-1]}/{name}" + (" deleted" if output == "table" else ""))


def _items(document: Any) -> list[Any]:  # noqa: ANN401 - what YAML holds
    from decube.kit.documents.manifests import list_items

    items = list_items({"kind": "List", **document}) if isinstance(document, dict) else None
    return [document] if items is None else items


def _check(item: Any, place: str) -> None:  # noqa: ANN401 - what YAML holds
    """Raise `Invalid` for what the server could not even assign to a route."""
    if not isinstance(item, dict) or item.get("kind") not in _ROUTES:
        known = ", ".join(_ROUTES)
        raise Invalid(f"{place}: kind has to be one of {known}", field="kind")
    metadata = item.get("metadata")
    if not isinstance(metadata, dict) or not isinstance(metadata.get("name"), str):
        raise Invalid(f"{place}: metadata.name is required", field="metadata.name")


def all_policies(client: RestClient, kind: Kind, namespace: str) -> list[dict[str, Any]]:
    """Read all pages of a kind. The namespace `*` stands for all."""
    items: list[dict[str, Any]] = []
    query = _place(kind, namespace)
    while True:
        page = client.call("GET", f"{ACCESS}/{kind}", query=query)
        items += page["items"]
        if not page["continue"]:
            return items
        query["continue"] = page["continue"]


def _path(kind: Kind, name: str) -> str:
    return f"{ACCESS}/{kind}/{quote(name, safe='')}"


def _place(kind: Kind, namespace: str) -> dict[str, str]:
    return {"namespace": namespace} if kind in _IN_NAMESPACES else {}


def _print_items(items: list[dict[str, Any]], output: OutputFormat) -> None:
    if output in ("json", "yaml"):
        print_object({"kind": "List", "apiVersion": "v1", "items": items}, output)
        return
    rows = [
        (
            item["metadata"]["name"],
            item["metadata"].get("namespace", "-"),
            item["roleRef"]["name"] if "roleRef" in item else "-",
            ",".join(subject["name"] for subject in item.get("subjects", [])) or "-",
        )
        for item in items
    ]
    if output == "name":
        for item, row in zip(items, rows, strict=True):
            print_line(f"{item['kind'].lower()}/{row[0]}")
    else:
        print_table(("NAME", "NAMESPACE", "ROLE", "SUBJECTS"), rows)
