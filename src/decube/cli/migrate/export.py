"""`decube export`: writes the objects of a cluster as manifests."""

import os
import stat
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

from cyclopts import App, Parameter

from decube.cli.migrate.clusters import INCOMPLETE, Namespaces, WholeCluster, parse_namespaces
from decube.cli.options import OUTPUT
from decube.cli.terminal.errors import report, translate_file_error
from decube.cli.terminal.output import print_object, print_stream_item
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import Invalid
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from decube.object_transfer.items import Item

app = App(name="export", version_flags=[])


@app.default
def export(
    directory: Annotated[
        Path | None,
        Parameter(help="A new or empty directory for one file each; by default standard output."),
    ] = None,
    /,
    *,
    namespace: Namespaces = (),
    no_secrets: Annotated[
        bool, Parameter(negative=(), help="Leave out Secrets, and with them Helm's releases.")
    ] = False,
    hold: Annotated[
        bool, Parameter(help="Suspend CronJobs and Jobs; --no-hold writes them as they are.")
    ] = True,
    cluster: WholeCluster = WholeCluster(),
    output: Annotated[Literal["yaml", "json"], OUTPUT] = "yaml",
) -> int:
    """Write the objects of a cluster as manifests for any Kubernetes cluster.

    They have no status, uids or cluster IPs, and come in a stable order in which
    they can be applied. DeCube's own objects and those that controllers create are
    left out, and CronJobs and Jobs are suspended. Only you can read files with
    Secrets. The exit code is 1 if something could not be read. See `decube manual export`.

    For example:

        decube export manifests
        decube export -n shop --no-secrets > shop.yaml
    """
    from decube.object_transfer.export import find_changes, plan_export
    from decube.object_transfer.reading import read_inventory

    namespaces, skipped = parse_namespaces(namespace), ["Secret"] if no_secrets else []
    if directory is not None:
        _require_empty(directory, output)
    inventory = cluster.run(lambda session: read_inventory(session.api, namespaces, skipped))
    manifests, excluded = planned = plan_export(inventory, namespaces, hold=hold)
    if directory is not None:
        _write_files(directory, manifests)
    else:
        _print(manifests, output)
    report(f"{len(manifests)} objects were exported")
    for reason, count in sorted(Counter(why.reason for why in excluded.values()).items()):
        print(f"  {count} left out: {reason}", file=sys.stderr)
    for note in find_changes(inventory, planned):
        print(escape_controls(f"  {note.subject}: {note.reason}"), file=sys.stderr)
    for note in inventory.unread:
        report(escape_controls(f"cannot read {note.subject}: {note.reason}"))
    return INCOMPLETE if inventory.gaps() else 0


def _require_empty(directory: Path, output: str) -> None:
    if output != "yaml":
        raise Invalid("the files of a directory are YAML", hint="leave out -o, or the directory")
    try:
        if path_exists(directory) and any(directory.iterdir()):
            # The files of deleted objects would bring those back.
            raise Invalid(f"{directory} is not empty", hint="choose a new directory")
    except OSError as error:
        raise translate_file_error("write to", directory, error) from error


def _write_files(directory: Path, manifests: list[Item]) -> None:
    from decube.kit.documents.manifests import to_yaml
    from decube.object_transfer.export import relative_path

    path = directory
    try:
        directory.mkdir(parents=True, exist_ok=True)
        for manifest in manifests:
            path = directory / relative_path(manifest)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch(0o600 if manifest.type == "Secret" else 0o666, exist_ok=False)
            path.write_bytes(to_yaml(manifest.obj, allow_unicode=True).encode())
    except OSError as error:
        raise translate_file_error("write", path, error) from error


def _print(manifests: list[Item], output: str) -> None:
    if any(manifest.type == "Secret" for manifest in manifests):
        with suppress(OSError, AttributeError):  # Windows has no `fchmod`.
            if stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
                os.fchmod(sys.stdout.fileno(), 0o600)
    if output == "json":
        items = [manifest.obj for manifest in manifests]
        print_object({"apiVersion": "v1", "kind": "List", "items": items}, output)
    else:
        for manifest in manifests:
            print_stream_item(manifest.obj, output)
