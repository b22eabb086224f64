"""`decube plan`: shows what changes would do to a cluster."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

from cyclopts import App, Parameter

from decube.cli.kubernetes.manifests import Definitions, Recursive
from decube.cli.kubernetes.options import Cluster, Session, parse_named_targets
from decube.cli.options import OUTPUT
from decube.cli.plans.files import PlanFiles, read_files
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ResourceMapper
    from decube.plans.types import Change, Entry, Report

app = App(name="plan", version_flags=[])
EXIT_CODES: Final = {"no-change": 0, "safe": 40, "harm": 41, "unknown": 42}
_Format = Literal["table", "wide", "markdown", "json", "yaml"]
_MEMORY_BYTES_MIN: Final = 1024**2


@Parameter(name="*", negative=())
@dataclass(frozen=True, kw_only=True)
class Operations:
    """The changes that are not in files."""

    scale: Annotated[
        tuple[str, ...], Parameter(help="TYPE/NAME=REPLICAS, like deploy/web=5. Can be repeated.")
    ] = ()
    delete: Annotated[tuple[str, ...], Parameter(help="TYPE/NAME to delete. Can be repeated.")] = ()
    drain: Annotated[tuple[str, ...], Parameter(help="A node to drain. Can be repeated.")] = ()
    lose: Annotated[
        tuple[str, ...], Parameter(help="A node that fails and stays away. Can be repeated.")
    ] = ()
    add_machines: Annotated[int, Parameter(help="The number of new nodes.")] = 0
    like: Annotated[
        str, Parameter(help="The node that new ones resemble; by default the largest.")
    ] = ""
    cpu: Annotated[str, Parameter(help="The CPUs of each new node, like 8.")] = ""
    memory: Annotated[str, Parameter(help="The memory of each new node, like 32Gi.")] = ""

    def validate(self) -> None:
        """Raise `Invalid` for options that are wrong in any cluster."""
        from decube.plans.types import MACHINES_ADDED_MAX

        if not 0 <= self.add_machines <= MACHINES_ADDED_MAX:
            message = f"--add-machines must be from 1 to {MACHINES_ADDED_MAX}"
            raise Invalid(message, field="add-machines")
        if (self.like or self.cpu or self.memory) and not self.add_machines:
            raise Invalid("--like, --cpu and --memory need --add-machines", field="add-machines")
        if self.cpu and _millis_of(self.cpu) <= 0:
            raise Invalid(f'--cpu "{self.cpu}" is not a number of CPUs, like 8', field="cpu")
        # A number without a unit is bytes, and nobody means a machine with 32 of them.
        if self.memory and _millis_of(self.memory) < 1000 * _MEMORY_BYTES_MIN:
            message = f'--memory "{self.memory}" is not the memory of a machine, like 32Gi'
            raise Invalid(message, field="memory")
        for argument in self.scale:
            _parse_scale(argument)

    def new_machines(self) -> list[Change]:
        """Return the addition of machines, if there is one."""
        from decube.plans.types import AddMachines

        like = _node_name(self.like)
        added = AddMachines(count=self.add_machines, like=like, cpu=self.cpu, memory=self.memory)
        return [added] if self.add_machines else []

    def other_changes(self, session: Session, kinds: ResourceMapper) -> list[Change]:
        """Return the other changes in their order. Raises `DecubeError`."""
        from decube.cli.plans.changes import deletion_of
        from decube.plans.types import Drain, LoseMachine, Scale

        changes: list[Change] = []
        for target, replicas in map(_parse_scale, self.scale):
            for kind, (name,) in parse_named_targets(kinds, [target]):
                if "scale" not in kind.subresources:
                    hint = "deployments, replicasets and statefulsets can"
                    raise Invalid(f"{kind.plural} cannot be scaled", hint=hint)
                scope = {"group": kind.group, "namespace": session.namespace_of(kind)}
                changes.append(Scale(resource=kind.plural, name=name, replicas=replicas, **scope))
        for target in self.delete:
            for kind, (name,) in parse_named_targets(kinds, [target]):
                changes.append(deletion_of(kind, session.namespace_of(kind), name))
        changes += [Drain(node=_node_name(node)) for node in self.drain]
        return changes + [LoseMachine(node=_node_name(node)) for node in self.lose]


@Parameter(name="*", negative=())
@dataclass(frozen=True, kw_only=True)
class ComposeOptions:
    """The options of `decube deploy` that a plan has too."""

    domain: Annotated[tuple[str, ...], Parameter(help="For a Compose file, as in `deploy`.")] = ()
    environment: Annotated[str, Parameter(help="For a Compose file, as in `deploy`.")] = ""

    async def changes(
        self, session: Session, files: tuple[Path, ...], namespace: str
    ) -> list[Change]:
        """Return what a deployment of the files, if any, would change. Raises `DecubeError`."""
        if not files:
            if self.domain or self.environment:
                raise Invalid("--domain and --environment need a Compose file", field="file")
            return []
        from decube.cli.applications.deploy_options import DeployOptions
        from decube.cli.applications.previews import changes_of_files

        options = DeployOptions(file=files, domain=self.domain, environment=self.environment)
        return await changes_of_files(session, options, namespace)


@app.default
def plan(
    *,
    file: PlanFiles = (),
    recursive: Recursive = False,
    force_conflicts: Annotated[
        bool, Parameter(negative=(), help="Change fields that another program manages.")
    ] = False,
    helm_release: Annotated[
        str, Parameter(help="Plan the files as this release; an installed one is recognized.")
    ] = "",
    compose: ComposeOptions = ComposeOptions(),
    operations: Operations = Operations(),
    survive: Annotated[
        int, Parameter(help="1 also tries the loss of each machine in turn, after the changes.")
    ] = 0,
    webhooks: Annotated[
        bool, Parameter(negative=(), help="Call admission webhooks, as dry runs.")
    ] = False,
    fail_on_warnings: Annotated[
        bool, Parameter(negative=(), help="Exit with 42 instead of 40 if there is a warning.")
    ] = False,
    cluster: Cluster = Cluster(),
    output: Annotated[_Format, OUTPUT] = "table",
) -> int:
    """Show what changes would do to the cluster, without making them.

    The real admission, controllers and scheduler run on a copy of the cluster.
    New machines come first, then files, scaling, deletions, drains and losses.
    With --kubeconfig, any Kubernetes cluster works: it is only read. Exits with
    0 if nothing changes, with 40 for a safe change, with 41 for harm, and with
    42 if a part was not examined. See `decube manual plans`.

    For example:

        decube plan -f shop/
        helm template shop ./chart -n shop | decube plan -f - -n shop
        decube plan --drain worker-1 --add-machines 1
        decube plan --scale deploy/web=20 --delete pvc/data -n shop
        decube plan --survive 1 --kubeconfig ~/.kube/config
        decube plan -f compose.yaml --domain shop.example.com -o markdown
    """
    import msgspec

    from decube.cli.plans.changes import with_jobs
    from decube.cli.plans.planner import make_plan
    from decube.plans.api import PlanBody

    _require_changes(operations, survive, has_files=bool(file))
    definitions, compose_files = read_files(file, recursive=recursive)
    if helm_release and not definitions.objects:
        raise Invalid("--helm-release needs the output of `helm template` as --file", field="file")

    async def work(session: Session) -> Report:
        kinds = await session.kinds()
        changes = operations.new_machines()
        applies, assumptions = await _changes_of_manifests(
            session, cluster, definitions, helm_release, force=force_conflicts
        )
        changes += applies
        changes += await compose.changes(session, compose_files, cluster.namespace)
        changes += operations.other_changes(session, kinds)
        body = PlanBody(changes=changes, survive=survive, calls_webhooks=webhooks)
        made = await make_plan(session, body)
        return msgspec.structs.replace(made, unknowns=[*made.unknowns, *assumptions])

    report = with_jobs(cluster.run(work), definitions)
    _print_report(report, output)
    return _exit_code_of(report, fail_on_warnings=fail_on_warnings)


def _require_changes(operations: Operations, survive: int, *, has_files: bool) -> None:
    if survive not in (0, 1):
        hint = "name several machines with --lose"
        raise Invalid("--survive can only be 1", field="survive", hint=hint)
    operations.validate()
    if not has_files and not survive and operations == Operations():
        hint = "give --file, --scale, --delete, --drain, --lose, --add-machines or --survive 1"
        raise Invalid("there is nothing to plan", hint=hint)


def _print_report(report: Report, output: _Format) -> None:
    import msgspec

    from decube.cli.plans.output import markdown_lines, terminal_lines

    if output in ("json", "yaml"):
        print_object(msgspec.to_builtins(report), output)
    elif output == "markdown":
        print_line("\n".join(markdown_lines(report)))
    else:
        print_line("\n".join(terminal_lines(report, is_wide=output == "wide")))


def _exit_code_of(report: Report, *, fail_on_warnings: bool) -> int:
    has_warning = any(entry.severity == "warning" for entry in report.entries)
    is_failed = fail_on_warnings and has_warning and report.verdict == "safe"
    return EXIT_CODES["unknown" if is_failed else report.verdict]


async def _changes_of_manifests(
    session: Session, cluster: Cluster, definitions: Definitions, release_name: str, *, force: bool
) -> tuple[list[Change], list[Entry]]:
    """Return the changes of `decube apply` or of `helm upgrade`, and what is assumed of them."""
    from decube.cli.plans import helm
    from decube.cli.plans.changes import applies_of

    release = helm.Release(session.namespace, release_name) if release_name else None
    if release is None and definitions.is_from_helm:
        release = await helm.find_release(session, definitions.objects)
    if release is None:
        return await applies_of(session, cluster, definitions, force=force), []
    return await helm.upgrade_of(session, release, definitions.objects, force=force)


def _parse_scale(argument: str) -> tuple[str, int]:
    target, _, replicas = argument.rpartition("=")
    if "/" not in target or not (replicas.isascii() and replicas.isdigit() and len(replicas) < 10):  # noqa: PLR2004 - int32
        raise Invalid(f'"{argument}" is not TYPE/NAME=REPLICAS, like deploy/web=5', field="scale")
    return target, int(replicas)


def _millis_of(quantity: str) -> int:
    """Return the thousandths of a quantity, or 0 if the text is none."""
    from decube.kube.quantities import parse_quantity

    try:
        return parse_quantity(quantity).milli_value
    except ValueError:
        return 0


def _node_name(argument: str) -> str:
    return argument.removeprefix("node/").removeprefix("nodes/")
