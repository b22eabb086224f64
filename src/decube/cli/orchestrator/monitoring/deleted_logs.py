"""Finds and prints the last log lines of deleted pods, for `decube logs` and `decube why`."""

import sys
from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote, urlencode

from decube.cli.kubernetes.options import Session, parse_one_target
from decube.cli.options import Output
from decube.cli.terminal.errors import report
from decube.cli.terminal.log_printer import LogPrinter
from decube.cli.terminal.output import print_line, print_list
from decube.cli.terminal.table import escape_controls, print_table
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, NotFound, Unimplemented

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.client.kubernetes.resource import Object

_PATH: Final = "/decube/v1/monitoring/deleted-pods"


class DeletedLogOptions(NamedTuple):
    """Which logs of a deleted pod are printed. `query` has `PodLogOptions`."""

    query: Mapping[str, str]
    container: str
    all_containers: bool
    has_prefix: bool


async def find_deleted_pods(session: Session, reference: str, selector: str) -> list[Object]:
    """Return the deleted pods of a name, TYPE/NAME or selector, the latest first."""
    path, query = f"{_PATH}/{quote(session.namespace, safe='')}", {"labelSelector": selector}
    if reference:
        target = reference if "/" in reference else f"pod/{reference}"
        kind, name = parse_one_target(await session.kinds(), [target])
        if kind.name == "Pod":
            path += f"/{quote(name, safe='')}"
        else:
            query["owner"] = f"{kind.name}/{name}"
    try:
        return list((await session.api.call("GET", f"{path}?{urlencode(query)}"))["items"])
    except NotFound as error:
        raise Unimplemented(
            "this server keeps no logs of deleted pods", hint="upgrade it to a current DeCube"
        ) from error


async def find_failed_pods(session: Session, reference: str, selector: str = "") -> list[Object]:
    """Return only those that had failed, and none after an error: the caller can do without."""
    with suppress(DecubeError):
        pods = await find_deleted_pods(session, reference, selector)
        return [pod for pod in pods if pod["failure"]]
    return []


def describe_deleted_pod(pod: Object) -> str:
    """Return a phrase such as `pod web-1 was removed at ... (main exited with 1)`."""
    failure = f" ({pod['failure']})" if pod["failure"] else ""
    return escape_controls(f"pod {pod['name']} was removed at {pod['deleted']}{failure}")


def latest_of_each_workload(pods: list[Object]) -> list[Object]:
    """Return each workload's latest pod that failed, or else its latest one."""
    chosen: dict[str, Object] = {}
    for pod in sorted(pods, key=lambda pod: not pod["failure"]):
        chosen.setdefault(pod["workload"], pod)
    return list(chosen.values())


def print_deleted_pods(pods: list[Object], output: Output) -> None:
    """Print a list of deleted pods."""
    if output in ("json", "yaml"):
        print_list("pods", pods, output)
    elif output == "name":
        for pod in pods:
            print_line(escape_controls(pod["name"]))
    elif pods:
        fields = ("name", "workload", "deleted", "node", "failure")
        rows = [[pod[field] or "-" for field in fields] for pod in pods]
        print_table([field.upper() for field in fields], rows)
    else:
        report("no pod with a log was deleted in this namespace within the last day")


async def print_deleted_logs(
    session: Session, pods: list[Object], options: DeletedLogOptions
) -> None:
    """Print what is kept of pods, the oldest first. Raises `DecubeError`."""
    logs = [(pod, run) for pod in reversed(pods) for run in _select_runs(pod, options)]
    if not logs:
        names = dict.fromkeys(run["name"] for pod in pods for run in pod["containers"])
        raise NotFound("no such log is kept", hint=f"these had output: {', '.join(names)}")
    printer = LogPrinter(sys.stdout)
    try:
        for pod, run in logs:
            name = escape_controls(run["name"])
            report(f"{describe_deleted_pod(pod)}; the last lines of its container {name}:")
            prefix = f"[pod/{pod['name']}/{name}] " if options.has_prefix else ""
            lines = await _read_lines(session, pod, run, options.query)
            printer.write("".join(f"{prefix}{line}\n" for line in lines).encode())
    finally:
        printer.end()


def _select_runs(pod: Object, options: DeletedLogOptions) -> list[Object]:
    """Return each selected container's run that explains the most, or the one before its last."""
    runs = pod["containers"]
    names = [options.container or runs[0]["name"]]
    selected = []
    for name in dict.fromkeys(run["name"] for run in runs) if options.all_containers else names:
        own = [run for run in runs if run["name"] == name]
        if "previous" in options.query:
            own = sorted(own, key=lambda run: run["restart_count"], reverse=True)[1:]
        selected += own[:1]
    return selected


async def _read_lines(
    session: Session, pod: Object, run: Object, options: Mapping[str, str]
) -> list[str]:
    from http import HTTPStatus

    from decube.client.http_client import Request
    from decube.client.kubernetes.errors import error_from_response

    query = {
        "uid": pod["uid"],
        "container": run["name"],
        "restartCount": run["restart_count"],
        "timestamps": "true",
        "tailLines": options.get("tailLines", ""),
    }
    names = "/".join(quote(pod[field], safe="") for field in ("namespace", "name"))
    response = await session.api.send(Request("GET", f"{_PATH}/{names}/log?{urlencode(query)}"))
    if response.status != HTTPStatus.OK:
        raise error_from_response(response.status, response.body)
    since = datetime.fromisoformat(options["sinceTime"]) if "sinceTime" in options else None
    if "sinceSeconds" in options:
        since = SystemClock().now() - timedelta(seconds=min(int(options["sinceSeconds"]), 10**9))
    lines = []
    for line in response.body.decode(errors="replace").split("\n")[:-1]:
        time, _, text = line.partition(" ")
        with suppress(ValueError):  # A line without a valid time is shown.
            if since and datetime.fromisoformat(time) < since:
                continue
        lines.append(line if "timestamps" in options else text)
    return lines
