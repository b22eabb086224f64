"""The dashboard of `decube top`: a server's state, like the first view of its web page."""

import sys
import threading
from collections import Counter, deque
from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.cli.options import Server
from decube.cli.terminal.output import format_size, print_line
from decube.cli.terminal.table import escape_controls
from decube.client.kubernetes.tables import read_mounted_table
from decube.client.local_token import as_owner
from decube.client.rest import RestClient
from decube.client.routes import PROBLEMS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Unavailable
from decube.model.problems import ProblemList
from decube.model.runs import FAILED_RUN_STATES

if TYPE_CHECKING:
    from rich.console import RenderableType

_IDLE_TIMEOUT_S: Final = 30.0
_REFRESH_S: Final = 2.0
_SHOWN_MAX: Final = 10
_SAMPLES_MAX: Final = 60
_PODS_MAX: Final = 500
_PROBLEMS_MAX: Final = 1000
_BARS: Final = " ▁▂▃▄▅▆▇█"
_STYLES: Final = {"  error": "red", "  warning": "yellow"}
_RECENT: Final = timedelta(days=1)


def read_overview(server: Server) -> dict[str, Any]:
    """Return the state of a server, and the objects that this user may see."""
    client = as_owner(server.client())
    with client.stream("/api/v1/live", {}, idle_timeout_s=_IDLE_TIMEOUT_S) as lines:
        state = next(line["state"] for line in lines if line["type"] == "STATE")
    return {"state": state, **_read_objects(client)}


def watch_overview(server: Server) -> None:
    """Draw the state until Ctrl-C, or once if standard output is not a terminal."""
    if not sys.stdout.isatty():
        for line in _format_overview_lines(read_overview(server)):
            print_line(line)
        return
    from rich.live import Live

    client = as_owner(server.client())
    overview: dict[str, Any] = _read_objects(client)
    threading.Thread(target=_refresh_objects, args=(client, overview), daemon=True).start()
    writes: deque[float] = deque(maxlen=_SAMPLES_MAX)
    previous: int | None = None
    with (
        client.stream("/api/v1/live", {}, idle_timeout_s=_IDLE_TIMEOUT_S) as lines,
        Live(screen=True, auto_refresh=False) as screen,
    ):
        for line in lines:
            if line["type"] != "STATE":
                continue
            state = line["state"]
            commands = state["store"].get("commands", 0)
            writes.append(0 if previous is None else max(0, commands - previous))
            previous = commands
            screen.update(_render_overview({"state": state, **overview}, writes), refresh=True)
    raise Unavailable("the server ended the stream of its state", hint="run `decube top` again")


def _refresh_objects(client: RestClient, overview: dict[str, Any]) -> None:
    pause = threading.Event()
    while not pause.wait(_REFRESH_S):
        with suppress(DecubeError):
            overview.update(_read_objects(client))


def _read_objects(client: RestClient) -> dict[str, Any]:
    """Return problems and objects, as far as the server has them and this user may see them."""
    overview: dict[str, Any] = {}
    try:
        overview["attention"] = client.call("GET", PROBLEMS)
    except DecubeError as error:
        overview["attention"] = {"unknown": error.message}
    with suppress(DecubeError):
        overview["clusters"] = client.call("GET", "/api/v1/clusters")["clusters"]
    with suppress(DecubeError):
        overview["standbys"] = client.call("GET", "/api/v1/replication")["peers"]
    with suppress(DecubeError):
        pods = _read_table(client, "pods")
        overview["pods"] = {"count": len(pods), "unhealthy": _unhealthy_pods(client, pods)}
    with suppress(DecubeError):
        nodes = _read_table(client, "nodes")
        not_ready = [node for node in nodes if not node["Status"].startswith("Ready")]
        overview["nodes"] = {"count": len(nodes), "not_ready": not_ready}
    if "pods" not in overview:
        # A server without the Kubernetes API, whose pods have any status.
        with suppress(DecubeError):
            query = {"namespace": "*", "limit": str(_PODS_MAX)}
            listed = client.call("GET", "/api/v1/pods", query=query)["pods"]
            overview["states"] = Counter(pod["status"] or "no status" for pod in listed)
    with suppress(DecubeError):
        runs = client.call("GET", "/api/v1/runs")["runs"]
        overview["runs"] = {
            "running": sum(run["state"] == "RUNNING" for run in runs),
            "failed": [
                run for run in runs if run["state"] in FAILED_RUN_STATES and _is_recent(run)
            ],
        }
    return overview


def _is_recent(run: dict[str, Any]) -> bool:
    ended = datetime.fromisoformat(run["finished_at"] or run["created_at"])
    return SystemClock().now() - ended < _RECENT


def _read_table(client: RestClient, resource: str) -> list[dict[str, str]]:
    """Return the rows of a server-side `Table`, keyed by column name."""
    table = read_mounted_table(client, f"/api/v1/{resource}", {})
    return [
        {
            "Namespace": row.item["metadata"].get("namespace", ""),
            **dict(zip(table.columns, row.cells, strict=True)),
        }
        for row in table.rows
    ]


def _unhealthy_pods(client: RestClient, pods: list[dict[str, str]]) -> list[dict[str, str]]:
    """Return the rows of the pods with a problem. If the server cannot tell, the columns do."""
    query = {"resource": "pods", "limit": str(_PROBLEMS_MAX)}
    with suppress(DecubeError):
        listed = msgspec.convert(client.call("GET", PROBLEMS, query=query), ProblemList)
        if not listed.hidden_sources and all(problem.kind == "Pod" for problem in listed.problems):
            keys = {(problem.namespace, problem.name) for problem in listed.problems}
            return [pod for pod in pods if (pod["Namespace"], pod["Name"]) in keys]
    unready = (pod for pod in pods if len(set(pod["Ready"].split("/"))) > 1)
    return [pod for pod in unready if pod["Status"] not in ("Completed", "Terminating")]


def _format_overview_lines(overview: dict[str, Any]) -> list[str]:
    """Return the overview as lines of text."""
    state = overview["state"]
    node, store = state["node"], state["store"]
    problem = state["problem"] or state["alarm"]
    lines = [f"{node['node_id']}: {f'unhealthy: {problem}' if problem else 'healthy'}"]
    if node["leader_addr"] and not node["is_leader"]:
        lines.append(f"leader: {node['leader_addr']}")
    if store:
        size = format_size(store["db_size_bytes"])
        lines.append(f"store: {store['keys']} keys, {size}, revision {store['revision']}")
    lines += map(_format_standby, overview.get("standbys", ()))
    lines += map(_format_cluster, overview.get("clusters", ()))
    if nodes := overview.get("nodes"):
        ready = nodes["count"] - len(nodes["not_ready"])
        lines.append(f"nodes: {ready} of {nodes['count']} ready")
    if pods := overview.get("pods"):
        lines.append(f"pods: {pods['count']}, {len(pods['unhealthy'])} unhealthy")
    if states := overview.get("states"):
        listed = ", ".join(f"{count} {state}" for state, count in states.most_common(_SHOWN_MAX))
        lines.append(f"pods: {listed}")
    if runs := overview.get("runs"):
        lines.append(f"runs: {runs['running']} running, {len(runs['failed'])} failed")
    lines += _format_problems(overview["attention"])
    # Other users chose the states of pods and the messages of problems.
    return [*map(escape_controls, lines)]


def _format_problems(attention: dict[str, Any]) -> list[str]:
    if "unknown" in attention:
        return [f"problems: unknown: {attention['unknown']}"]
    listed = msgspec.convert(attention, ProblemList)
    total, hidden = listed.errors + listed.warnings, ", ".join(listed.hidden_sources)
    lines = [f"problems: {total or 'none'}" + (hidden and f" (you may not see those of {hidden})")]
    lines += [
        f"  {problem.severity}: {problem.subject}: {problem.message}"
        for problem in listed.problems[:_SHOWN_MAX]
    ]
    if total > _SHOWN_MAX:
        lines.append(f"  and {total - _SHOWN_MAX} more")
    return lines


def _format_standby(peer: dict[str, Any]) -> str:
    lag = f"{peer['lag_seconds']:.1f} s late" if peer["connected"] else "not connected"
    return f"standby {peer['node_id'] or peer['address']}: {lag}"


def _format_cluster(cluster: dict[str, Any]) -> str:
    status = cluster["status"]
    if status is None:
        return f"etcd cluster {cluster['manager']}: {cluster['problem']}"
    names = ", ".join(member["name"] for member in status["machines"])
    state = f"healthy, leader {status['leader']}" if status["healthy"] else status["reason"]
    return f"etcd cluster {names}: {state}"


def _render_overview(overview: dict[str, Any], writes: deque[float]) -> RenderableType:
    """Return the overview with colours and the writes of the last minute."""
    from rich.console import Group
    from rich.text import Text

    head, *lines = _format_overview_lines(overview)
    top = max(1.0, *writes)
    bars = "".join(_BARS[round(count / top * (len(_BARS) - 1))] for count in writes)
    return Group(
        Text(head, style="bold green" if head.endswith(": healthy") else "bold red"),
        Text(f"writes: {bars} {writes[-1]:.0f}/s"),
        *(Text(line, style=_STYLES.get(line.partition(":")[0], "")) for line in lines),
        Text("\nCtrl-C ends. `decube top nodes` and `decube top pods` show resource usage."),
    )
