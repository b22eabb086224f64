"""`decube migrate volume` and `decube migrate start`: the switch from a Kubernetes cluster."""

import os
from typing import Annotated, Literal

from cyclopts import Parameter

from decube.cli.migrate.clusters import INCOMPLETE, WholeCluster, parse_namespaces
from decube.cli.options import OUTPUT
from decube.cli.orchestrator.options import Cluster, Session
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import format_size, print_line, print_list, print_object
from decube.kit.errors import Invalid, NotFound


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
    from decube.transfer.volume_data import Unpacking, unpack_into_claim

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
        Literal["workloads", "jobs", "cronjobs"],
        Parameter(help="Long-running workloads, unfinished Jobs, or CronJobs."),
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

        decube migrate start workloads
        decube migrate start workloads db -n shop --empty-volumes
        decube migrate start cronjobs --dry-run
    """
    from decube.transfer.items import HELD
    from decube.transfer.start import find_held, find_obstacles, start_workload

    namespaces = parse_namespaces(namespace) or [""]

    async def work(session: Session) -> list[dict[str, str]]:
        selector = f"{HELD}={group}"
        held = [item for ns in namespaces for item in await find_held(session.api, ns, selector)]
        if missing := set(names) - {item.name for item in held}:
            raise NotFound(f"none of the held {group} is named {min(missing)}")
        obstacles = await find_obstacles(session.api, held, allow_empty=empty_volumes)
        rows = []
        for item, obstacle in zip(held, obstacles, strict=True):
            if names and item.name not in names:
                continue
            if not obstacle and not dry_run:
                await start_workload(session.api, item)
            state = "stays held" if obstacle else "would start" if dry_run else "started"
            rows.append({"subject": str(item.key), "state": state, "reason": obstacle})
            if output == "table":
                print_line(f"{item.key} {state}{f': {obstacle}' if obstacle else ''}")
        return rows

    rows = cluster.run(work)
    if output == "json":
        print_list(group, rows, output)
    elif not rows:
        print_line(f"No {group} are held.")
    if any(row["reason"] for row in rows):
        report("some stay held", "`decube migrate volume` copies files; --empty-volumes skips that")
        return INCOMPLETE
    return 0
