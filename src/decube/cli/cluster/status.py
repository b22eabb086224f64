"""`decube cluster status`, `members` and `history`: the commands that read a cluster's state."""

import sys
import threading
from typing import Annotated, Any, Final

from cyclopts import Parameter

from decube.cli.cluster.client import ManagerClient
from decube.cli.cluster.options import Form, ManagerOptions
from decube.cli.terminal.output import format_size, print_line, print_object
from decube.cli.terminal.table import Columns, print_table

WATCH_S: Final = 2.0
_UNHEALTHY: Final = 7
_CLEAR: Final = "\x1b[H\x1b[2J"
_MACHINES: Final = Columns(
    ("MACHINE", "ROLE", "HEALTHY", "CLIENT URL", "VERSION", "REASON", "DB SIZE", "LAG"),
    required=4,
    free_text="REASON",
)


def status(
    *,
    watch: Annotated[
        bool, Parameter(name=["--watch", "-w"], negative=(), help="Show it again every 2 s.")
    ] = False,
    manager: ManagerOptions = ManagerOptions(),
    output: Form = "table",
) -> int:
    """Show whether the cluster is healthy, and what it waits for. Exit code 0 or 7.

    It works on each machine whose manager runs, also while etcd does not.

    For example:

        decube cluster status
        decube cluster status -c m1.yaml -w
        decube cluster status -o json
    """
    client = manager.connect()
    while True:
        cluster = client.call("GET", "/cluster")
        if watch and output == "table" and sys.stdout.isatty():
            sys.stdout.write(_CLEAR)
        _print_status(cluster, output)
        if not watch:
            return 0 if cluster["healthy"] else _UNHEALTHY
        threading.Event().wait(WATCH_S)


def _print_status(cluster: dict[str, Any], output: Form) -> None:
    if output != "table":
        print_object(cluster, output)
        return
    for name, value in _status_summary_lines(cluster):
        print_line(f"{name:<10} {value}")
    print_line("")
    print_machines(cluster["machines"], cluster_reason=cluster["reason"])


def _status_summary_lines(cluster: dict[str, Any]) -> list[tuple[str, str]]:
    """Return the labeled summary lines: health, leader, blocked changes and backups."""
    count = cluster["tolerates"]
    failures = "no member may fail" if not count else f"{count} more can fail"
    health = f"healthy, {failures}" if cluster["healthy"] else f"unhealthy: {cluster['reason']}"
    lines = [("cluster", health), ("leader", cluster["leader"] or "none")]
    if cluster["waits_for"]:
        lines.append(("waits", cluster["waits_for"]))
    if cluster["paused"]:
        lines.append(("paused", f"{cluster['paused']}; `decube cluster resume` ends it"))
    lines.append(("backup", _describe_last_backup(cluster)))
    return lines


def _describe_last_backup(cluster: dict[str, Any]) -> str:
    """Return when the newest backup was created, and whether backups fail."""
    unknown = "none yet" if cluster["healthy"] else "unknown while the cluster is unhealthy"
    newest: str = cluster["last_backup"] or unknown
    problem = cluster["backup_problem"]
    return f"failing: {problem} (newest: {newest})" if problem else newest


def print_machines(machines: list[dict[str, Any]], cluster_reason: str = "") -> None:
    """Print the table of machines; a reason equal to `cluster_reason` becomes "see above"."""
    rows = [
        (
            machine["name"],
            machine["role"],
            "yes" if machine["healthy"] else "no",
            machine["client_url"],
            machine["version"],
            " ".join([*machine["alarms"], _machine_reason_cell(machine, cluster_reason)]).strip(),
            format_size(machine["db_size_bytes"]) if machine["db_size_bytes"] else "",
            str(machine["lag"]),
        )
        for machine in machines
    ]
    print_table(_MACHINES, rows)


def _machine_reason_cell(machine: dict[str, Any], cluster_reason: str) -> str:
    reason: str = machine["reason"]
    return "see above" if cluster_reason and reason == cluster_reason else reason


def members(*, manager: ManagerOptions = ManagerOptions(), output: Form = "table") -> None:
    """List the members, and the machines that wait.

    For example:

        decube cluster members
        decube cluster members -o json
    """
    machines = manager.connect().call("GET", "/members")
    if output == "table":
        print_machines(machines)
    else:
        print_object(machines, output)


def history(
    *,
    limit: Annotated[int, Parameter(help="The number of events; 0 shows all.")] = 20,
    manager: ManagerOptions = ManagerOptions(),
    output: Form = "table",
) -> None:
    """Show what managers and administrators changed, the newest last.

    For example:

        decube cluster history
        decube cluster history --limit 0 -o json
    """
    events = _fetch_history_events(manager.connect(), limit)
    if output != "table":
        print_object(events, output)
        return
    rows = [
        (event["at"][:19] + "Z", event["machine"], event["action"], event["details"])
        for event in events
    ]
    print_table(Columns(("TIME", "MACHINE", "CHANGE", "REASON"), 3, "REASON"), rows)


def _fetch_history_events(client: ManagerClient, limit: int) -> list[dict[str, Any]]:
    events: list[dict[str, Any]] = client.call("GET", "/history")
    return events[-limit:] if limit > 0 else events
