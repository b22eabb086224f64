"""`decube migrate kubernetes`: prints the plan, asks, and copies."""

import re
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Literal

from cyclopts import Parameter

from decube.cli.migrate.clusters import (
    INCOMPLETE,
    Namespaces,
    Source,
    WholeCluster,
    parse_namespaces,
)
from decube.cli.options import OUTPUT
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import INTERRUPTED, report
from decube.cli.terminal.output import print_object
from decube.cli.terminal.progress import ProgressCallback, progress_bar
from decube.kit.errors import DecubeError, Invalid

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.object_transfer.copies import Options

_CONTINUE = "the same command continues"


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Choices:
    """What is copied, and how."""

    namespace: Namespaces = ()
    storage_class: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="OLD=NEW: give claims another class. Can be repeated."),
    ] = ()
    hold: Annotated[
        bool, Parameter(help="Start no workload; --no-hold starts those without volumes at once.")
    ] = True
    overwrite: Annotated[
        bool, Parameter(negative=(), help="Replace objects that the target has in another form.")
    ] = False

    def to_options(self) -> Options:
        """Return the options of the plan. Raises `Invalid`."""
        from decube.object_transfer.copies import Options

        classes = {}
        for pair in self.storage_class:
            if not (match := re.fullmatch(r"([-a-z0-9.]*)=([-a-z0-9.]+)", pair)):
                raise Invalid(f'--storage-class "{pair}" is not OLD=NEW', field="storage-class")
            classes[match[1]] = match[2]
        return Options(parse_namespaces(self.namespace), classes, self.hold, self.overwrite)


def kubernetes(
    *,
    source: Source,
    choices: Choices = Choices(),
    dry_run: Annotated[bool, Parameter(negative=(), help="Only print the plan.")] = False,
    yes: Yes = False,
    cluster: WholeCluster = WholeCluster(),
    output: Annotated[Literal["table", "json"], OUTPUT] = "table",
) -> int:
    """Copy the workloads of a running Kubernetes cluster, such as k3s, to DeCube.

    The source is only read. A plan comes first: what is copied, what DeCube
    replaces, what will not work, and which volumes must move. Workloads, Jobs and
    CronJobs wait for `decube migrate start`, so that nothing runs twice.

    It can be interrupted and repeated, deletes nothing, and keeps your changes in
    the target. The exit code is 1 if something cannot be read or copied. See
    `decube manual from-kubernetes`.

    For example:

        decube migrate kubernetes --from k3s.yaml --dry-run
        decube migrate kubernetes --from k3s.yaml
        decube migrate kubernetes --from k3s.yaml -n shop --storage-class nfs=local
        decube migrate kubernetes --from config --from-context old --yes -o json
    """
    import asyncio

    from decube.cli.migrate.plan_output import PlanView
    from decube.client.kubernetes.client import KubernetesClient
    from decube.object_transfer.plan import SAME_CLUSTER, SAME_CLUSTER_HINT
    from decube.object_transfer.reading import read_inventory
    from decube.object_transfer.target import plan_migration
    from decube.object_transfer.writer import Outcome, Writer

    options = choices.to_options()
    configs = source.client_config(), cluster.client_config()
    from_url, to_url = (config.destination.address for config in configs)
    if from_url == to_url:
        raise Invalid(SAME_CLUSTER, hint=SAME_CLUSTER_HINT)
    old, new = (
        KubernetesClient(config, timeout_s=cluster.timeout.seconds, repeats_writes=False)
        for config in configs
    )
    with asyncio.Runner() as runner, closing(old), closing(new):
        with _step("read the source", f"check {source.file} with kubectl"):
            inventory = runner.run(read_inventory(old, options.namespaces))
        with _step("examine the target", "nothing was changed"):
            runner.run(new.select_ready_server())
            plan, target = runner.run(plan_migration(new, inventory, options))
        view = PlanView(plan, source, cluster, from_url, to_url)
        if output == "table":
            view.print_plan()
        outcome = Outcome()
        if plan.writes and not dry_run:
            confirm(f"write {len(plan.writes)} objects to {to_url}", yes=yes)
            writer = Writer(new, target, overwrite=options.overwrite)
            try:
                with _step("copy", _CONTINUE) as on_progress:
                    outcome = runner.run(writer.run(plan, on_progress))
            except KeyboardInterrupt:
                report("interrupted", _CONTINUE)
                return INTERRUPTED
    if output == "json":
        print_object(view.as_object(None if dry_run else outcome), output)
    else:
        view.print_outcome(None if dry_run else outcome)
    return 0 if plan.is_complete and not outcome.failed else INCOMPLETE


@contextmanager
def _step(action: str, hint: str) -> Iterator[ProgressCallback]:
    """Show progress, and say in an error which cluster it is about."""
    try:
        with progress_bar(action.capitalize(), in_bytes=False) as on_progress:
            yield on_progress
    except DecubeError as error:
        error.message = f"cannot {action}: {error.message}"
        error.details = {"hint": hint, **error.details}
        raise
