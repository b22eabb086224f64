"""`decube migrate volume` and `decube migrate start`: the switch from a Kubernetes cluster."""

import os
from typing import Annotated, Literal

from cyclopts import Parameter

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.migrate.clusters import WholeCluster, parse_namespaces
from decube.cli.migrate.starting import Selection, exit_code_of_start, start_held
from decube.cli.options import OUTPUT
from decube.cli.terminal.output import format_size, print_line, print_list, print_object
from decube.kit.errors import Invalid


def volume(
    claim: Annotated[str, Parameter(help="The PersistentVolumeClaim.")],
    /,
    *,
    node: Annotated[
        str, Parameter(help="The node of a new local volume; by default the scheduler chooses.")
    ] = "",
    image: Annotated[str, Parameter(help="An image with sh, sleep and tar.")] = "busybox:1.37",
    overwrite: Annotated[
        bool, Parameter(negative=(), help="Also unpack into a volume that may have files.")
    ] = False,
    cluster: Cluster = Cluster(),
    output: Annotated[Literal["table", "json"], OUTPUT] = "table",
) -> None:
    """Unpack a tar archive from standard input into the volume of a migrated claim.

    A temporary pod does this as root, and keeps owners and modes. The plan of
    `decube migrate kubernetes` has the whole command for each volume.

    For example:

        ssh old sudo tar -C /srv/db -cf - . | decube migrate volume data-db-0 -n shop
        decube migrate volume data-db-0 -n shop --node two < db.tar
    """
    from decube.cli.terminal.interactive import read_input_chunks
    from decube.object_transfer.volume_data import Unpacking, unpack_into_claim

    if os.isatty(0):
        raise Invalid("standard input must be a tar archive", hint="pipe `tar -cf - .` into this")

    async def work(session: Session) -> int:
        job = Unpacking(session.namespace, claim, image, node, overwrite)
        return await unpack_into_claim(session.api, job, read_input_chunks())

    size_bytes = cluster.run(work)
    if output == "json":
        print_object({"claim": claim, "bytes": size_bytes}, output)
    else:
        print_line(f"{format_size(size_bytes)} unpacked into {claim}")


def start(
    group: Annotated[
        Literal["all", "workloads", "jobs", "cronjobs"],
        Parameter(help="Everything, or long-running workloads, unfinished Jobs, or CronJobs."),
    ],
    /,
    *names: Annotated[str, Parameter(help="Only those with these names.")],
    namespace: Annotated[
        tuple[str, ...],
        Parameter(name=["--namespace", "-n"], negative=(), help="By default all namespaces."),
    ] = (),
    empty_volumes: Annotated[
        bool, Parameter(negative=(), help="Also start those whose files have not been copied.")
    ] = False,
    dry_run: Annotated[bool, Parameter(negative=(), help="Only show what would start.")] = False,
    cluster: WholeCluster = WholeCluster(),
    output: Annotated[Literal["table", "json"], OUTPUT] = "table",
) -> int:
    """Start what `decube migrate kubernetes` has held. Stop it in the source first.

    A workload stays held until `decube migrate volume` has filled its claims. The
    exit code is then 1.

    For example:

        decube migrate start all
        decube migrate start workloads db -n shop --empty-volumes
        decube migrate start cronjobs --dry-run
    """
    namespaces = parse_namespaces(namespace) or [""]
    selection = Selection(group, namespaces, names, allows_empty=empty_volumes, is_dry_run=dry_run)
    rows = cluster.run(lambda session: start_held(session, selection, output))
    if output == "json":
        print_list("workloads" if group == "all" else group, rows, output)
    elif not rows:
        print_line("Nothing is held." if group == "all" else f"No {group} are held.")
    return exit_code_of_start(rows)
