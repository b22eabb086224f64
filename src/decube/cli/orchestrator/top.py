"""`decube top`: the state of a server, and the resource usage of nodes and pods."""

from collections.abc import Iterable, Mapping
from typing import Annotated, Any, Final, Literal, NamedTuple
from urllib.parse import urlencode

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import (
    AllNamespaces,
    Cluster,
    Selector,
    Session,
    Targets,
    parse_one_target,
)
from decube.cli.options import Output, Server
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import print_table
from decube.kit.errors import NotFound, Unimplemented

app = App(name="top", version_flags=[])
SortBy = Literal["name", "cpu", "memory"]
Sorting = Annotated[SortBy, Parameter(help="The order; the highest usage is first.")]
Metrics = Mapping[str, Any]
_USAGE_PATH: Final = "/decube/v1/monitoring/usage"
_MILLI: Final = 10**6
_MEBIBYTE: Final = 1024**2 * 10**9


@app.default
def top(*, server: Server = Server(), output: Output = "table") -> None:
    """Show the live state of a server: its store, nodes, pods, runs and problems.

    On a terminal, it stays until Ctrl-C. Elsewhere it prints the state once.

    For example:

        decube top
        decube top -o json
        decube top nodes
        decube top pods -A
        decube top history deploy/web
    """
    from decube.cli.orchestrator.dashboard import read_overview, watch_overview

    if output == "table":
        watch_overview(server)
    elif output == "name":
        print_line(read_overview(server)["state"]["node"]["node_id"])
    else:
        print_object(read_overview(server), output)


@app.command(name="nodes")
def nodes(
    *,
    selector: Selector = "",
    sort_by: Sorting = "name",
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Show the CPU and memory usage of nodes, also relative to what is allocatable.

    For example:

        decube top nodes
        decube top nodes --sort-by cpu
    """

    async def work(session: Session) -> None:
        if not (usages := await _read_usages(session, "nodes", "", selector, sort_by, output)):
            return
        (kind,) = (await session.kinds()).named("nodes")
        objects, _ = await session.api.list(kind.resource, {}, "")
        sizes = {obj["metadata"]["name"]: obj["status"].get("allocatable", {}) for obj in objects}
        rows = [node_row(usage, sizes.get(usage.name, {})) for usage in usages]
        print_table(("NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"), rows)

    cluster.run(work)


@app.command(name="pods")
def pods(
    *,
    all_namespaces: AllNamespaces = False,
    selector: Selector = "",
    sort_by: Sorting = "name",
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Show the CPU and memory usage of pods.

    For example:

        decube top pods -A
        decube top pods --sort-by memory
    """

    async def work(session: Session) -> None:
        namespace = "" if all_namespaces else session.namespace
        if usages := await _read_usages(session, "pods", namespace, selector, sort_by, output):
            header = ("NAMESPACE",) * all_namespaces + ("NAME", "CPU(cores)", "MEMORY(bytes)")
            print_table(
                header, [(row.namespace,) * all_namespaces + pod_row(row) for row in usages]
            )

    cluster.run(work)


@app.command(name="history")
def history(
    *resources: Targets,
    last: Annotated[str, Parameter(help="How far back, from 1m to 8d.")] = "24h",
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Show the CPU, memory and disk usage of a node or workload over time.

    The bars of a row start at zero, and end at its highest value. A space
    is a time without samples. The web page has graphs of the same data.

    For example:

        decube top history deploy/web
        decube top history node/worker-1 --last 7d
        decube top history cronjob/report -o json
    """
    from decube.cli.orchestrator.monitoring.usage_history import HEADER, history_rows

    async def work(session: Session) -> None:
        kind, name = parse_one_target(await session.kinds(), resources)
        path = kind.resource.path(session.namespace_of(kind), name)
        try:
            found = await session.api.call(
                "GET", f"{_USAGE_PATH}{path}?{urlencode({'range': last})}"
            )
        except NotFound as error:
            if "resource" in error.details:
                raise
            hint = "upgrade it to a current DeCube"
            raise Unimplemented("this server keeps no history of usage", hint=hint) from error
        if output in ("json", "yaml"):
            print_object(found, output)
        elif output == "name":
            print_line(found["subject"].lower())
        elif rows := history_rows(found["series"]):
            report(found["note"] or f"{found['subject']} in the last {last}")
            print_table(HEADER, rows)
        else:
            report(found["note"] or f"{found['subject']} has no samples in the last {last}")

    cluster.run(work)


class Usage(NamedTuple):
    """The usage of a node or pod, in nanocores and billionths of a byte."""

    namespace: str
    name: str
    cpu: int
    memory: int


async def _read_usages(  # noqa: PLR0917 - the options of both commands
    session: Session, plural: str, namespace: str, selector: str, sort_by: SortBy, output: Output
) -> list[Usage]:
    """List metrics for a table. For other output formats, print them and return nothing."""
    try:
        (kind,) = (await session.kinds()).named(f"{plural}.metrics.k8s.io")
    except NotFound as error:
        raise Unimplemented(
            "the nodes of this cluster do not report resource metrics",
            hint="`decube describe node NAME` shows what its pods reserve",
        ) from error
    query = {"labelSelector": selector} if selector else {}
    metrics, _ = await session.api.list(kind.resource, query, namespace)
    items = sort_metrics(metrics, sort_by)
    usages = [*map(usage_from_metrics, items)]
    if output in ("json", "yaml"):
        print_list(plural, items, output)
        return []
    if output == "name":
        for usage in usages:
            print_line(f"{plural.removesuffix('s')}/{usage.name}")
        return []
    if not usages:
        report(f"no {plural} report metrics yet")
    return usages


def usage_from_metrics(metrics: Metrics) -> Usage:
    """Return the usage in a NodeMetrics, or the sum over the containers of a PodMetrics."""
    measured = [metrics] if "usage" in metrics else metrics["containers"]
    cpu, memory = (
        sum(_parse_nano_quantity(part["usage"][name]) for part in measured)
        for name in ("cpu", "memory")
    )
    metadata = metrics["metadata"]
    return Usage(metadata.get("namespace", ""), metadata["name"], cpu, memory)


def sort_metrics(all_metrics: Iterable[Metrics], sort_by: SortBy) -> list[Metrics]:
    """Sort metrics by name, or by descending usage."""

    def sort_key(metrics: Metrics) -> tuple[int, Usage]:
        usage = usage_from_metrics(metrics)
        return 0 if sort_by == "name" else -getattr(usage, sort_by), usage

    return sorted(all_metrics, key=sort_key)


def pod_row(usage: Usage) -> tuple[str, ...]:
    """Return the cells of a pod after its namespace."""
    return usage.name, _format_millicores(usage), _format_mebibytes(usage)


def node_row(usage: Usage, allocatable: Mapping[str, str]) -> tuple[str, ...]:
    """Return the cells of a node, with percentages of its allocatable resources."""
    cpu, memory = (_parse_nano_quantity(allocatable.get(name, "0")) for name in ("cpu", "memory"))
    shares = _format_percent(usage.cpu, cpu), _format_percent(usage.memory, memory)
    return usage.name, _format_millicores(usage), shares[0], _format_mebibytes(usage), shares[1]


def _parse_nano_quantity(quantity: str) -> int:
    from decube.kube.quantities import parse_quantity

    return parse_quantity(quantity).nano


def _format_millicores(usage: Usage) -> str:
    return f"{-(-usage.cpu // _MILLI)}m"  # rounded up, like kubectl does


def _format_mebibytes(usage: Usage) -> str:
    return f"{usage.memory // _MEBIBYTE}Mi"


def _format_percent(used: int, total: int) -> str:
    return f"{100 * used // total}%" if total else "<unknown>"
