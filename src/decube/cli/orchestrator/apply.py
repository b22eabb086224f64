"""`decube apply`: makes objects match files, with server-side apply."""

from typing import TYPE_CHECKING, Annotated, Any, Final
from urllib.parse import urlencode

from cyclopts import App, Parameter

from decube.cli.failures import report_error
from decube.cli.options import Output
from decube.cli.orchestrator.cluster import Cluster, Session
from decube.cli.orchestrator.manifests import (
    Files,
    Manifest,
    Recursive,
    read_objects,
    with_kinds,
)
from decube.cli.output import print_line, print_object
from decube.kit.errors import Conflict, DecubeError, NotFound

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient


app = App(name="apply", version_flags=[])
_APPLY: Final = "application/apply-patch+yaml"
LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
MANAGER: Final = "decube"
DryRun = Annotated[
    bool, Parameter(negative=(), help="The server checks everything, and changes nothing.")
]


@app.default
def apply(
    *,
    file: Files = (),
    recursive: Recursive = False,
    force_conflicts: Annotated[
        bool, Parameter(negative=(), help="Change fields that another program manages.")
    ] = False,
    dry_run: DryRun = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> int:
    """Create the objects of files, or change them to match.

    Fields that the files never had stay as they are. An object that fails does
    not stop the others.

    For example:

        decube apply -f web.yaml
        decube apply -f manifests/ -R --dry-run
        sed s/old/new/ web.yaml | decube apply -f -
    """
    objects = read_objects(file, recursive=recursive)

    async def work(session: Session) -> int:
        kinds = await session.kinds()
        manifests = with_kinds(kinds, objects, cluster.namespace, session.namespace)
        codes, applied = [], []
        for manifest in manifests:
            try:
                found = await read_or_none(session.api, manifest.path)
                item = await apply_one(
                    session.api, manifest, force=force_conflicts, dry_run=dry_run
                )
            except DecubeError as error:
                codes.append(report_error(explained(error, manifest)))
                continue
            result = _result(found, item, dry_run=dry_run)
            applied.append({"result": result, "object": item})
            if output in ("table", "name"):
                more = "" if output == "name" else f" {result}" + " (dry run)" * dry_run
                print_line(manifest.reference + more)
        if output in ("json", "yaml"):
            print_object({"applied": applied, "count": len(applied)}, output)
        return codes[0] if codes else 0

    return cluster.run(work)


async def read_or_none(api: "KubernetesClient", path: str) -> dict[str, Any] | None:
    """Return an object, None if it does not exist."""
    try:
        found: dict[str, Any] = await api.call("GET", path)
    except NotFound:
        return None
    return found


async def apply_one(
    api: "KubernetesClient", manifest: Manifest, *, force: bool, dry_run: bool
) -> dict[str, Any]:
    """Apply one object, and return the result."""
    query = {"fieldManager": MANAGER, "fieldValidation": "Strict", "force": str(force).lower()}
    if dry_run:
        query["dryRun"] = "All"
    path = f"{manifest.path}?{urlencode(query)}"
    found: dict[str, Any] = await api.call("PATCH", path, manifest.item, media_type=_APPLY)
    return found


def _result(before: dict[str, Any] | None, after: dict[str, Any], *, dry_run: bool) -> str:
    if before is None:
        return "created"
    if dry_run:
        return "unchanged" if content_of(before) == content_of(after) else "configured"
    versions = [one["metadata"]["resourceVersion"] for one in (before, after)]
    return "unchanged" if versions[0] == versions[1] else "configured"


def content_of(item: dict[str, Any]) -> dict[str, Any]:
    """Return an object without what only the server sets."""
    own = ("managedFields", "resourceVersion", "generation", "uid", "creationTimestamp")
    metadata = {name: value for name, value in item["metadata"].items() if name not in own}
    notes = {**metadata.pop("annotations", {})}
    notes.pop(LAST_APPLIED, None)
    if notes:
        metadata["annotations"] = notes
    return {**item, "metadata": metadata}


def explained(error: DecubeError, manifest: Manifest) -> DecubeError:
    """Add the place of the object, and the next step."""
    if isinstance(error, Conflict) and "conflict" in error.message:
        error.details = {"hint": "--force-conflicts changes these fields anyway"}
    if isinstance(error, NotFound) and "namespaces" in error.message:
        error.details = {"hint": "create the namespace first, or apply a file that has it"}
    error.message = f"{manifest.source}: {manifest.reference}: {error.message}"
    return error
