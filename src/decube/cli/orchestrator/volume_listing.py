"""`decube volumes list`: local volumes with their sizes, backups and copies, and deleted ones."""

from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import Output
from decube.cli.orchestrator.operations.copies import read_copies
from decube.cli.terminal.output import format_size, print_line, print_list
from decube.cli.terminal.table import print_table
from decube.kit.errors import DecubeError, Denied

if TYPE_CHECKING:
    from decube.cli.orchestrator.operations.volume_details import VolumeRow


def list_(
    *,
    deleted: Annotated[
        bool, Parameter(negative=(), help="Only the deleted volumes, which can be undeleted.")
    ] = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """List the volumes on the disks of nodes.

    USED is what a volume occupies on its node, if that responds. The files of an
    Orphaned volume exist without a PersistentVolume, for example after a restore.
    The directory of a Missing one has vanished. A replicated volume has its Copy on
    a second node, and COPY shows the age of that. Deleted volumes follow in a table
    of their own. A team's member sees the volumes of the claims in its namespace.

    For example:

        decube volumes list
        decube volumes list --deleted -n shop
    """
    from decube.cli.orchestrator.operations.deleted_volumes import print_deleted, read_deleted
    from decube.cli.orchestrator.operations.volume_details import read_volumes_of_claims

    if deleted:
        print_deleted(cluster.run(lambda session: read_deleted(session, cluster.namespace)), output)
        return
    try:
        namespace, volumes = "", cluster.run(_read_local_volumes)
    except Denied:
        namespace, volumes = cluster.effective_namespace(), cluster.run(read_volumes_of_claims)
    _print_existing(cluster, namespace, volumes, output)
    if output == "table":
        with suppress(DecubeError):  # for example, an older server
            if gone := cluster.run(lambda session: read_deleted(session, namespace)):
                print_line("\nDeleted, until they expire or `decube volumes undelete` is used:")
                print_deleted(gone, output)


async def _read_local_volumes(session: Session) -> list[VolumeRow]:
    from decube.cli.orchestrator.operations.volume_details import VolumeRow
    from decube.cli.orchestrator.volume_inventory import read_inventory

    return [
        VolumeRow(
            *(local.name, local.node, local.status),
            *(local.record.claim, local.record.capacity, local.is_bound),
            kind=local.kind,
        )
        for local in await read_inventory(session.api)
    ]


def _print_existing(
    cluster: Cluster, namespace: str, volumes: list[VolumeRow], output: str
) -> None:
    """Print the volumes of the cluster, or those of a namespace, whose users cannot ask nodes."""
    import msgspec

    from decube.cli.orchestrator.operations.moves import format_age
    from decube.cli.orchestrator.operations.volume_details import read_last_backups, read_sizes
    from decube.model.timestamps import rfc3339

    if output == "name":
        for name in filter(None, (volume.name for volume in volumes)):
            print_line(name)
        return
    nodes = set() if namespace else {volume.node for volume in volumes}
    sizes = cluster.run(lambda session: read_sizes(session, nodes))
    backups = cluster.run(lambda session: read_last_backups(session, namespace)) if volumes else {}
    copies = cluster.run(lambda session: read_copies(session, namespace)) if volumes else {}
    has_images = any(volume.kind not in ("", "directory") for volume in volumes)
    objects, rows = [], []
    for volume in volumes:
        size, is_bound = sizes.get((volume.node, volume.name)), volume.is_bound
        saved_at = backups.get(volume.claim) if backups and is_bound else None
        last_backup = saved_at and rfc3339(saved_at)
        fields = volume._asdict()
        del fields["is_bound"]
        objects.append({**fields, "used_bytes": size, "last_backup": last_backup})
        del fields["kind"]
        if copy := copies.get(volume.claim) if is_bound else None:
            objects[-1]["copy"] = msgspec.to_builtins(copy)
        never = "never" if backups is not None and is_bound else ""
        age = f"{format_age(saved_at)} ago" if saved_at else never
        rows.append([*fields.values(), "" if size is None else format_size(size), age])
        rows[-1] += [volume.kind] if has_images else []
        rows[-1] += [copy.describe() if copy else ""] if copies else []
    if output in ("json", "yaml"):
        print_list("volumes", objects, output)
    else:
        columns = ["NAME", "NODE", "STATUS", "CLAIM", "CAPACITY", "USED", "LAST BACKUP"]
        columns += ["KIND"] if has_images else []
        columns += ["COPY"] if copies else []
        print_table(columns, [[cell or "-" for cell in row] for row in rows])
