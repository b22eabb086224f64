"""`decube scale`: sets the replica count through the `scale` subresource."""

from collections.abc import Sequence
from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import Cluster, Session, Targets, parse_named_targets
from decube.cli.options import Output
from decube.cli.terminal.confirmation import Yes, confirm, is_interactive
from decube.cli.terminal.errors import report_error
from decube.cli.terminal.output import print_line, print_list
from decube.kit.errors import DecubeError, Invalid

app = App(name="scale", version_flags=[])


@app.default
def scale(
    *resources: Targets,
    replicas: Annotated[int, Parameter(help="The number of pods.")],
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> int:
    """Change the number of pods of deployments, replica sets or stateful sets.

    On a terminal, it asks first if a stateful set would delete bound claims.

    For example:

        decube scale deploy/web --replicas 5
        decube -n team scale statefulset db cache --replicas 0
    """
    if replicas < 0:
        raise Invalid("--replicas must not be negative", field="replicas")
    if is_interactive() and not yes:
        _confirm_lost_claims(cluster, resources, replicas)

    async def work(session: Session) -> int:
        codes, scaled = [], []
        for kind, names in parse_named_targets(await session.kinds(), resources):
            if "scale" not in kind.subresources:
                raise Invalid(
                    f"{kind.plural} cannot be scaled",
                    hint="deployments, replicasets and statefulsets can",
                )
            for name in names:
                patch = {"spec": {"replicas": replicas}}
                try:
                    result = await session.api.patch(
                        kind.resource, session.namespace_of(kind), name, patch, "scale"
                    )
                except DecubeError as error:
                    codes.append(report_error(error))
                    continue
                scaled.append(result)
                if output in ("table", "name"):
                    print_line(kind.reference(name) + " scaled" * (output == "table"))
        if output in ("json", "yaml"):
            print_list("scaled", scaled, output)
        return codes[0] if codes else 0

    return cluster.run(work)


def _confirm_lost_claims(cluster: Cluster, resources: Sequence[str], replicas: int) -> None:
    if claims := cluster.run(lambda session: _show_lost_claims(session, resources, replicas)):
        confirm(f"delete {claims}", yes=False)


async def _show_lost_claims(session: Session, resources: Sequence[str], replicas: int) -> str:
    """Show the claims that `whenScaled: Delete` removes, and return their count, or ""."""
    from decube.cli.orchestrator.operations import claim_deletions
    from decube.kube.deleted_volumes.types import DeletionTarget

    targets = [
        DeletionTarget(kind.plural, name, kind.group, session.namespace, replicas)
        for kind, names in parse_named_targets(await session.kinds(), resources)
        if kind.plural == "statefulsets"
        for name in names
    ]
    claims = await claim_deletions.read_affected_claims(session, targets) if targets else []
    return claim_deletions.show_affected_claims(claims) if claims else ""
