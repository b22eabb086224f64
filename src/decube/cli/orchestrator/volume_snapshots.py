"""`decube volumes snapshots` and `decube volumes clone`."""

from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import Cluster
from decube.cli.options import Output
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import print_table

Claim = Annotated[str, Parameter(help="The claim of the volume.")]
Snapshot = Annotated[str, Parameter(help="The snapshot, as `list` shows it.")]
app = App(name="snapshots", help="Take and restore instant snapshots of volumes.", version_flags=[])


@app.command
def create(
    claim: Claim,
    /,
    *,
    name: Annotated[str, Parameter(help="By default the claim's name and the time.")] = "",
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Take a snapshot of a volume.

    Its pods pause for a moment. The snapshot is on the disk of the volume's node,
    so it is no backup. It stays until you remove it or its namespace.

    For example:

        decube volumes snapshots create data -n shop --name before-migration
    """
    from decube.cli.orchestrator.operations import volume_snapshots as snapshots

    taken = cluster.run(lambda session: snapshots.take(session, claim, name))
    _print_result(taken.name, f"is a snapshot of {claim}", taken._asdict(), output)


@app.command(name="list")
def list_(
    claim: Annotated[str, Parameter(help="Only the snapshots of this claim.")] = "",
    /,
    *,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """List the snapshots of a namespace, the oldest first.

    For example:

        decube volumes snapshots list -n shop
    """
    from datetime import datetime

    from decube.cli.orchestrator.operations.moves import format_age
    from decube.cli.orchestrator.operations.volume_snapshots import read_snapshots

    found = [row for row in cluster.run(read_snapshots) if claim in ("", row.claim)]
    if output == "name":
        for row in found:
            print_line(row.name)
    elif output in ("json", "yaml"):
        print_list("snapshots", [row._asdict() for row in found], output)
    else:
        rows = []
        for row in found:
            age = row.taken_at and f"{format_age(datetime.fromisoformat(row.taken_at))} ago"
            state = f"{row.state}: {row.message}" if row.message else row.state
            rows.append([cell or "-" for cell in (row.name, row.claim, row.size, age, state)])
        print_table(("NAME", "CLAIM", "SIZE", "TAKEN", "STATE"), rows)


@app.command
def restore(
    name: Snapshot,
    /,
    *,
    to: Annotated[str, Parameter(help="Create this new claim, and leave the original alone.")] = "",
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Take a volume back to a snapshot, or create a new claim from one.

    Without --to, the pods of the snapshot's claim restart on the earlier files.
    The present files become a deleted volume, which you can undelete for 7 days.

    For example:

        decube volumes snapshots restore before-migration -n shop
        decube volumes snapshots restore before-migration -n shop --to data-copy
    """
    from decube.cli.orchestrator.operations import volume_snapshots as snapshots

    found = cluster.run(lambda session: snapshots.require_ready(session, name))
    claim = to or found.claim
    if to or not cluster.run(lambda session: snapshots.has_claim(session, found)):
        cluster.run(lambda session: snapshots.restore_as_claim(session, found, claim))
    else:
        confirm(f"restart the pods of {claim} on its files of {found.taken_at}", yes=yes)
        replaced = cluster.run(lambda session: snapshots.restore_in_place(session, found))
        report(f"undo it with `decube volumes undelete {replaced} --replace`")
    _print_result(claim, f"has the files of {name}", {"claim": claim, "snapshot": name}, output)


@app.command
def remove(
    name: Snapshot, /, *, yes: Yes = False, cluster: Cluster = Cluster(), output: Output = "table"
) -> None:
    """Delete a snapshot for good. Volumes that were made from it stay.

    For example:

        decube volumes snapshots remove before-migration -n shop
    """
    from decube.cli.orchestrator.operations import volume_snapshots as snapshots

    cluster.run(lambda session: snapshots.read_snapshot(session, name))
    confirm(f"delete the snapshot {name}", yes=yes)
    cluster.run(lambda session: snapshots.delete(session, name))
    _print_result(name, "is deleted", {"name": name}, output)


def clone(
    claim: Claim,
    new_claim: Annotated[str, Parameter(help="The name of the new claim.")],
    /,
    *,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Create a claim with the present files of another, at once.

    The clone is on the same node, and takes space only for what changes later.

    For example:

        decube volumes clone data data-test -n shop
    """
    from decube.cli.orchestrator.operations import volume_snapshots as snapshots

    cluster.run(lambda session: snapshots.clone(session, claim, new_claim))
    _print_result(
        new_claim, f"is a clone of {claim}", {"claim": new_claim, "source": claim}, output
    )


def _print_result(name: str, text: str, fields: dict[str, object], output: Output) -> None:
    if output in ("json", "yaml"):
        print_object(fields, output)
    else:
        print_line(name if output == "name" else f"{name} {text}")
