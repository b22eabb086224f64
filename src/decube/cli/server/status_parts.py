"""The state of each part of a server, for `decube status`.

To add a line, write a function and list it in `_PARTS`. It returns None if the part is disabled.
An error makes only its own line "unknown", since a user may lack the permission for one part.
"""

import copy
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime
from threading import Thread
from typing import Any, Final, NamedTuple

from decube.cli.terminal.output import format_size
from decube.client.kubernetes import tables
from decube.client.local_token import as_owner
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, EXECUTORS, PROBLEMS, SNAPSHOTS
from decube.kit.clock import SystemClock
from decube.kit.errors import (
    DecubeError,
    Denied,
    NotFound,
    Unauthenticated,
    Unavailable,
    Unimplemented,
)

NodeInfo = Mapping[str, Any]
"""The response of `GET /node/info`."""
_TIMEOUT_S_MAX: Final = 3.0
"""A store without a quorum responds late, and then the user needs the status most."""
_NAMES_SHOWN_MAX: Final = 3
_SNAPSHOTS_READ_MAX: Final = 20
_BACKUP_SOURCES: Final = ("copies", "backups", "location", "saved-secret")
_AGE_UNITS: Final = (("d", 86400), ("h", 3600), ("m", 60))


class PartState(NamedTuple):
    """The state of a part: a line for people, and fields for scripts."""

    summary: str
    fields: Mapping[str, object]


def _read_store(client: RestClient, node: NodeInfo) -> PartState:
    backend, engine = client.call("GET", ACCESS)["backend"], node.get("engine", "")
    summary = f"{backend}, engine {engine}" if engine else backend
    return PartState(summary, {"backend": backend, "engine": engine})


def _read_etcd_cluster(client: RestClient, node: NodeInfo) -> PartState | None:
    if node.get("engine") or client.call("GET", ACCESS)["backend"] != "cluster":
        return None
    clusters = client.call("GET", "/api/v1/clusters")["clusters"]
    own = next((cluster for cluster in clusters if not cluster["manager"]), None)
    if own is None or own["status"] is None:
        return own and _unknown(own["problem"])
    status = own["status"]
    members = [machine for machine in status["machines"] if machine["member_id"]]
    healthy, size = sum(member["healthy"] for member in members), status["size"]
    summary = f"{healthy} of {size} healthy" + (
        "" if status["healthy"] else f": {status['reason']}"
    )
    return PartState(summary, {"healthy": healthy, "count": size})


def _read_standbys(client: RestClient, node: NodeInfo) -> PartState | None:
    if node.get("role") != "primary":
        return None
    peers = client.call("GET", "/api/v1/replication")["peers"]
    connected = sum(peer["connected"] for peer in peers)
    fields = {"connected": connected, "count": len(peers)}
    return PartState(f"{connected} of {len(peers)} connected", fields)


def _read_primary(client: RestClient, node: NodeInfo) -> PartState | None:
    if node.get("role") != "standby":
        return None
    state = client.call("GET", "/api/v1/replication")
    if not (state["primary"] and state["primary"]["connected"]):
        summary = "not connected: no write succeeds; see `decube replication status`"
        return PartState(summary, {"connected": False})
    return PartState(f"connected, lag {state['lag_seconds']:.1f} s", {"connected": True})


def _read_unreplicated_writes(client: RestClient, node: NodeInfo) -> PartState | None:
    if node.get("role", "none") == "none":
        return None
    files = client.call("GET", "/api/v1/replication")["tails"]
    return PartState(f"saved in {', '.join(files)}", {"files": files}) if files else None


def _read_nodes(client: RestClient, node: NodeInfo) -> PartState | None:
    if "kubernetes" not in node.get("apis", ()):
        return None
    with suppress(Denied, Unauthenticated):
        if (primary := _read_primary(client, node)) and not primary.fields["connected"]:
            return _unknown("the primary is not connected")
    nodes = _read_node_states(client)
    not_ready = [name for name, state in nodes.items() if not state.startswith("Ready")]
    ready = len(nodes) - len(not_ready)
    summary = f"{ready} of {len(nodes)} ready" if nodes else "none"
    degraded: dict[str, list[str]] = {}
    for name, state in nodes.items():
        for condition in state.split(","):
            if condition.endswith("Degraded"):
                degraded.setdefault(condition, []).append(name)
    for problem, names in {"not ready": not_ready, **degraded}.items():
        if names:
            more = ", ..." * (len(names) > _NAMES_SHOWN_MAX)
            summary += f"; {problem}: {', '.join(names[:_NAMES_SHOWN_MAX])}{more}"
    fields = {"ready": ready, "count": len(nodes), "not_ready": not_ready, "degraded": degraded}
    return PartState(summary, fields)


def _read_node_states(client: RestClient) -> dict[str, str]:
    """Return the column `Status` of `decube nodes list` by node."""
    table = tables.read_mounted_table(client, tables.NODES, tables.WHOLE_OBJECTS)
    tables.add_degraded_conditions(table)
    return {str(row.cells[0]): str(row.cells[table.columns.index("Status")]) for row in table.rows}


def _read_executors(client: RestClient, node: NodeInfo) -> PartState | None:
    if "jobs" not in node.get("apis", ()):
        return None
    executors = client.call("GET", EXECUTORS)["executors"]
    running = sum(executor["running"] for executor in executors)
    capacity = sum(executor["capacity"] for executor in executors)
    summary = f"{len(executors)} connected, {running} of {capacity} slots in use"
    fields = {"count": len(executors), "running": running, "capacity": capacity}
    return PartState(summary if executors else "none", fields)


def _read_access_control(client: RestClient, _node: NodeInfo) -> PartState:
    state = client.call("GET", ACCESS)
    is_on, is_guarded = state["is_on"], state.get("is_guarded", False)
    summary = "on" if is_on else "off, guarded mode" if is_guarded else "off"
    return PartState(summary, {"is_on": is_on, "is_guarded": is_guarded})


def _read_tls(_client: RestClient, node: NodeInfo) -> PartState:
    is_on = node.get("address", "").startswith("https://")
    return PartState("on" if is_on else "off", {"is_on": is_on})


def _read_last_snapshot(client: RestClient, _node: NodeInfo) -> PartState:
    newest = client.call("GET", SNAPSHOTS, query={"limit": str(_SNAPSHOTS_READ_MAX)})["snapshots"]
    last = next((snapshot for snapshot in newest if snapshot["status"] == "completed"), None)
    error = newest[0]["error"] if newest and newest[0]["status"] == "failed" else ""
    fields: dict[str, object] = {"id": "", "created_at": "", "later_error": error}
    summary = "none"
    if last is not None:
        fields |= {"id": last["id"], "created_at": last["created_at"]}
        summary = f"{_format_age(last['created_at'])} ago, {format_size(last['size_bytes'])}"
    return PartState(summary + (f"; the last attempt failed: {error}" if error else ""), fields)


def _format_age(timestamp: str) -> str:
    age_s = max(0, int((SystemClock().now() - datetime.fromisoformat(timestamp)).total_seconds()))
    unit, unit_s = next((pair for pair in _AGE_UNITS if age_s >= 2 * pair[1]), ("s", 1))
    return f"{age_s // unit_s}{unit}"


_ReadPart = Callable[[RestClient, NodeInfo], PartState | None]
_PARTS: Final[Mapping[str, _ReadPart]] = {
    "store": _read_store,
    "etcd members": _read_etcd_cluster,
    "standbys": _read_standbys,
    "primary": _read_primary,
    "unreplicated writes": _read_unreplicated_writes,
    "nodes": _read_nodes,
    "executors": _read_executors,
    "access control": _read_access_control,
    "TLS": _read_tls,
    "last snapshot": _read_last_snapshot,
}


def read_parts(client: RestClient, node: NodeInfo) -> dict[str, PartState]:
    """Return the states of the enabled parts by title. They are read at the same time."""
    client.timeout_s = min(client.timeout_s, _TIMEOUT_S_MAX)
    with suppress(DecubeError):
        client = as_owner(client)

    def read(read_part: _ReadPart) -> PartState | None:
        try:
            return read_part(copy.copy(client), node)
        except Unimplemented:
            return None
        except Denied, Unauthenticated:
            return _unknown("you have no permission to see this")
        except DecubeError as error:
            return _unknown(error.message)

    states = _read_in_threads(read)
    return {title: state for title in _PARTS if (state := states[title]) is not None}


def read_etcd_outage(client: RestClient, node: NodeInfo) -> str:
    """Return why an external etcd is unavailable or cannot be checked, or "".

    `/health` does not check it. Only a server with such an etcd has the problem source `store`.
    """
    if node.get("engine"):
        return ""
    try:
        problems = client.call("GET", PROBLEMS, query={"source": "store"})["problems"]
    except Denied, Unauthenticated, Unimplemented, NotFound:
        return ""
    except Unavailable as error:  # A timeout must not pass for health.
        return f"cannot check the store: {error.message}"
    outages = (problem for problem in problems if problem["reason"] == "StoreUnavailable")
    return next((str(problem["message"]) for problem in outages), "")


def read_copy_warnings(client: RestClient, node: NodeInfo) -> list[str]:
    """Return which data lacks a backup, a copy or a saved secret, if this user may know."""
    if "kubernetes" not in node.get("apis", ()):
        return []
    client = copy.copy(client)
    client.timeout_s = min(client.timeout_s, _TIMEOUT_S_MAX)
    with suppress(DecubeError):
        client = as_owner(client)
    return [warning for source in _BACKUP_SOURCES for warning in _read_warnings(client, source)]


def _read_warnings(client: RestClient, source: str) -> list[str]:
    try:
        query = {"source": source, "limit": str(_NAMES_SHOWN_MAX + 1)}
        listed = client.call("GET", PROBLEMS, query=query)
    except DecubeError:  # a failure that other lines show
        return []
    warnings = [_format_warning(found) for found in listed["problems"] if found["kind"] != "Check"]
    if (rest := listed["errors"] + listed["warnings"] - len(listed["problems"])) > 0:
        warnings.append(f"and {rest} more: `decube backups schedule -A` lists them")
    return warnings


def _format_warning(problem: Mapping[str, str]) -> str:
    text = f"{problem['message']}; {problem['next_step']}"
    namespace, name = problem.get("namespace"), problem["name"]
    if not namespace:
        return text
    return f"{namespace}: {text}" if name == namespace else f"{namespace}/{name}: {text}"


def _read_in_threads(read: Callable[[_ReadPart], PartState | None]) -> dict[str, PartState | None]:
    """Read each part in a thread. Importing `concurrent.futures` costs more than all requests."""
    states: dict[str, PartState | None] = {}
    errors: list[Exception] = []

    def run(title: str) -> None:
        try:
            states[title] = read(_PARTS[title])
        except Exception as error:  # noqa: BLE001 - raised in the caller's thread
            errors.append(error)

    threads = [Thread(target=run, args=(title,), name=title) for title in _PARTS]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]
    return states


def _unknown(reason: str) -> PartState:
    return PartState(f"unknown: {reason}", {"error": reason})
