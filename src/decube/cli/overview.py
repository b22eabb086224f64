"""The state of a server on a terminal, like the first view of its web page."""

import sys
import threading
from collections import Counter, deque
from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.cli.options import Node
from decube.cli.output import print_line
from decube.cli.snapshots.output import size_text
from decube.cli.table import in_one_line
from decube.client.local_token import as_owner
from decube.client.rest import RestClient
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Unavailable

if TYPE_CHECKING:
    from rich.console import RenderableType

_TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io"
_SILENCE_S_MAX: Final = 30.0
_OBJECTS_S: Final = 2.0
_SHOWN_MAX: Final = 10
_SAMPLES_MAX: Final = 60
_PODS_MAX: Final = 500
_BARS: Final = " ▁▂▃▄▅▆▇█"
_FAILED: Final = ("FAILED", "TIMED_OUT", "LOST")
_WELL: Final = ("Running", "Completed", "Succeeded", "Terminating")
_RECENT: Final = timedelta(days=1)


def read_overview(node: Node) -> dict[str, Any]:
    """Return the state of a server and what this user may see of its objects."""
    client = as_owner(node.client())
    with client.stream("/api/v1/live", {}, idle_timeout_s=_SILENCE_S_MAX) as lines:
        state = next(line["state"] for line in lines if line["type"] == "STATE")
    return {"state": state, **_objects(client)}


def follow_overview(node: Node) -> None:
    """Draw the state until Ctrl-C, or once if standard output is not a terminal."""
    if not sys.stdout.isatty():
        for line in _plain(read_overview(node)):
            print_line(line)
        return
    from rich.live import Live

    client = as_owner(node.client())
    found: dict[str, Any] = _objects(client)
    threading.Thread(target=_keep_reading, args=(client, found), daemon=True).start()
    writes: deque[float] = deque(maxlen=_SAMPLES_MAX)
    before: int | None = None
    with (
        client.stream("/api/v1/live", {}, idle_timeout_s=_SILENCE_S_MAX) as lines,
        Live(screen=True, auto_refresh=False) as screen,
    ):
        for line in lines:
            if line["type"] != "STATE":
                continue
            state = line["state"]
            commands = state["store"].get("commands", 0)
            writes.append(0 if before is None else max(0, commands - before))
            before = commands
            screen.update(_drawn({"state": state, **found}, writes), refresh=True)
    raise Unavailable("the server ended the stream of its state", hint="run `decube top` again")


def _keep_reading(client: RestClient, found: dict[str, Any]) -> None:
    pause = threading.Event()
    while not pause.wait(_OBJECTS_S):
        with suppress(DecubeError):
            found.update(_objects(client))


def _objects(client: RestClient) -> dict[str, Any]:
    """Return pods, nodes and runs, as far as the server has them and this user may see them."""
    found: dict[str, Any] = {}
    with suppress(DecubeError):
        found["clusters"] = client.call("GET", "/api/v1/clusters")["clusters"]
    with suppress(DecubeError):
        found["standbys"] = client.call("GET", "/api/v1/replication")["peers"]
    with suppress(DecubeError):
        pods = _table(client, "pods")
        unhealthy = [pod for pod in pods if pod["Status"] not in _WELL or not _is_ready(pod)]
        found["pods"] = {"count": len(pods), "unhealthy": unhealthy}
    with suppress(DecubeError):
        nodes = _table(client, "nodes")
        away = [node for node in nodes if not node["Status"].startswith("Ready")]
        found["nodes"] = {"count": len(nodes), "not_ready": away}
    if "pods" not in found:
        # A server without the Kubernetes API, whose pods have any status.
        with suppress(DecubeError):
            query = {"namespace": "*", "limit": str(_PODS_MAX)}
            listed = client.call("GET", "/api/v1/pods", query=query)["pods"]
            found["states"] = Counter(pod["status"] or "no status" for pod in listed)
    with suppress(DecubeError):
        runs = client.call("GET", "/api/v1/runs")["runs"]
        found["runs"] = {
            "running": sum(run["state"] == "RUNNING" for run in runs),
            "failed": [run for run in runs if run["state"] in _FAILED and _is_recent(run)],
        }
    return found


def _is_recent(run: dict[str, Any]) -> bool:
    ended = datetime.fromisoformat(run["finished_at"] or run["created_at"])
    return SystemClock().now() - ended < _RECENT


def _table(client: RestClient, resource: str) -> list[dict[str, str]]:
    """Return the rows that kubectl shows, by the names of their columns."""
    client.accept = _TABLE
    try:
        table = client.call("GET", f"/kubernetes/api/v1/{resource}")
    finally:
        client.accept = ""
    names = [column["name"] for column in table["columnDefinitions"]]
    return [
        {
            "Namespace": row["object"]["metadata"].get("namespace", ""),
            **dict(zip(names, row["cells"], strict=True)),
        }
        for row in table["rows"]
    ]


def _is_ready(pod: dict[str, str]) -> bool:
    ready, _, wanted = pod["Ready"].partition("/")
    return pod["Status"] != "Running" or ready == wanted


def _plain(found: dict[str, Any]) -> list[str]:
    """Return the overview as lines of text."""
    state = found["state"]
    node, store = state["node"], state["store"]
    problem = state["problem"] or state["alarm"]
    lines = [f"{node['node_id']}: {f'unhealthy: {problem}' if problem else 'healthy'}"]
    if node["leader_addr"] and not node["is_leader"]:
        lines.append(f"leader: {node['leader_addr']}")
    if store:
        size = size_text(store["db_size_bytes"])
        lines.append(f"store: {store['keys']} keys, {size}, revision {store['revision']}")
    lines += [_standby(one) for one in found.get("standbys", ())]
    lines += [line for one in found.get("clusters", ()) for line in _cluster(one)]
    if nodes := found.get("nodes"):
        ready = nodes["count"] - len(nodes["not_ready"])
        lines.append(f"nodes: {ready} of {nodes['count']} ready")
        away = nodes["not_ready"][:_SHOWN_MAX]
        lines += [f"  {node['Name']}: {node['Status']}" for node in away]
    if pods := found.get("pods"):
        lines.append(f"pods: {pods['count']}, {len(pods['unhealthy'])} unhealthy")
        lines += [
            f"  {pod['Namespace']}/{pod['Name']}: {pod['Status']}, {pod['Ready']} ready"
            for pod in pods["unhealthy"][:_SHOWN_MAX]
        ]
    if states := found.get("states"):
        listed = ", ".join(f"{count} {state}" for state, count in states.most_common(_SHOWN_MAX))
        lines.append(f"pods: {listed}")
    if runs := found.get("runs"):
        lines.append(f"runs: {runs['running']} running, {len(runs['failed'])} failed")
        lines += [
            f"  {run['job']} {run['id']}: {_reason_of(run)}" for run in runs["failed"][:_SHOWN_MAX]
        ]
    # Other users chose the states of pods and the reasons of runs.
    return [*map(in_one_line, lines)]


def _standby(peer: dict[str, Any]) -> str:
    late = f"{peer['lag_seconds']:.1f} s late" if peer["connected"] else "not connected"
    return (
        f"{'' if peer['connected'] else '  '}standby {peer['node_id'] or peer['address']}: {late}"
    )


def _cluster(cluster: dict[str, Any]) -> list[str]:
    status = cluster["status"]
    if status is None:
        return [f"  etcd cluster {cluster['manager']}: {cluster['problem']}"]
    names = ", ".join(one["name"] for one in status["machines"])
    silent = [one for one in status["machines"] if not one["healthy"] and one["role"] != "spare"]
    state = f"healthy, leader {status['leader']}" if status["healthy"] else status["reason"]
    head = f"{'' if status['healthy'] else '  '}etcd cluster {names}: {state}"
    return [head, *(f"  {one['name']}: {one['reason']}" for one in silent)]


def _reason_of(run: dict[str, Any]) -> str:
    if run["reason"] or run["exit_code"] is None:
        return str(run["reason"] or run["state"])
    return f"exit code {run['exit_code']}"


def _drawn(found: dict[str, Any], writes: deque[float]) -> "RenderableType":
    """Return the overview with colours and the writes of the last minute."""
    from rich.console import Group
    from rich.text import Text

    head, *lines = _plain(found)
    top = max(1.0, *writes)
    bars = "".join(_BARS[round(count / top * (len(_BARS) - 1))] for count in writes)
    return Group(
        Text(head, style="bold green" if head.endswith(": healthy") else "bold red"),
        Text(f"writes: {bars} {writes[-1]:.0f}/s"),
        *(Text(line, style="red" if line.startswith("  ") else "") for line in lines),
        Text("\nCtrl-C ends. `decube top nodes` and `decube top pods` show what they use."),
    )
