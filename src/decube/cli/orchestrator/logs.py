"""`decube logs`: prints or follows the logs of containers."""

import math
import sys
from contextlib import aclosing
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import Cluster, Selector, Session
from decube.cli.options import Output
from decube.cli.orchestrator.monitoring import deleted_logs
from decube.cli.orchestrator.pod_selection import (
    ContainerName,
    PodReference,
    list_pods,
    select_container,
    select_pods,
)
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.errors import report, report_error
from decube.cli.terminal.log_printer import LogPrinter
from decube.kit.durations import parse_duration
from decube.kit.errors import DecubeError, Invalid, NotFound
from decube.kit.tasks import run_all

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Pod

app = App(name="logs", version_flags=[])
_SELECTOR_TAIL_LINES: Final = 10
_LINE_BYTES_MAX: Final = 1 << 20


@Parameter(name="*", negative=())
@dataclass(frozen=True, kw_only=True)
class LogOptions:
    """Which part of each log is printed, and how."""

    follow: Annotated[
        bool, Parameter(name=["--follow", "-f"], help="Print new lines until the container ends.")
    ] = False
    previous: Annotated[
        bool, Parameter(name=["--previous", "-p"], help="The log before the last restart.")
    ] = False
    deleted: Annotated[
        bool, Parameter(help="The last lines of a pod that was deleted within the last day.")
    ] = False
    tail: Annotated[
        int | None,
        Parameter(help="Only this number of last lines; -1 is all. With --selector, 10."),
    ] = None
    since: Annotated[
        str, Parameter(help="Only newer lines than this, like 90s or 2h."), ALLOW_EMPTY
    ] = ""
    since_time: Annotated[
        str, Parameter(help="Only lines after a time, like 2026-01-31T12:00:00Z."), ALLOW_EMPTY
    ] = ""
    timestamps: Annotated[bool, Parameter(help="Start each line with its time.")] = False
    prefix: Annotated[bool, Parameter(help="Start each line with its pod and container.")] = False
    all_containers: Annotated[bool, Parameter(help="All containers of each pod.")] = False
    all_pods: Annotated[bool, Parameter(help="All pods of TYPE/NAME, with --prefix.")] = False
    max_log_requests: Annotated[int, Parameter(help="The most logs to follow at once.")] = 50

    def query(self, *, has_selector: bool) -> dict[str, str]:
        """Return the options as `PodLogOptions`. Raises `Invalid`."""
        if self.deleted and self.follow:
            raise Invalid("a deleted pod has no new lines: omit --follow", field="follow")
        flags = {"follow": self.follow, "previous": self.previous, "timestamps": self.timestamps}
        query = {name: "true" for name, is_set in flags.items() if is_set}
        default_tail = _SELECTOR_TAIL_LINES if has_selector else -1
        tail = default_tail if self.tail is None else self.tail
        if tail < -1:
            raise Invalid("--tail must be a number of lines, or -1 for all", field="tail")
        if tail >= 0:
            query["tailLines"] = str(tail)
        if self.since and self.since_time:
            raise Invalid("give either --since or --since-time", field="since")
        if self.since:
            query["sinceSeconds"] = str(_parse_since_seconds(self.since))
        if self.since_time:
            query["sinceTime"] = _parse_since_time(self.since_time)
        return query


class _Log(NamedTuple):
    pod: str
    container: str
    is_database: bool


@app.default
def logs(
    pod: PodReference = "",
    /,
    *,
    selector: Selector = "",
    container: ContainerName = "",
    options: LogOptions = LogOptions(),
    cluster: Cluster = Cluster(),
    output: Annotated[Output, Parameter(help="The format of the list of --deleted.")] = "table",
) -> int:
    """Print the output of a pod's container, like `kubectl logs`.

    For the output of a job's run, use `decube jobs logs`.

    With --deleted it prints the last lines of the latest deleted pod that
    failed. Without a name, it lists the deleted pods of the namespace.

    For example:

        decube logs web-1
        decube logs deploy/web -f --tail 20
        decube logs web-1 -c sidecar --previous
        decube logs -l app=web --all-containers --prefix --since 10m
        decube logs deploy/web --deleted
        decube logs --deleted
    """
    is_list = options.deleted and not pod and not selector
    if output != "table" and not is_list:
        raise Invalid("--output is only for the list of `decube logs --deleted`", field="output")
    if bool(pod) == bool(selector) and not is_list:
        raise Invalid("give either a pod, TYPE/NAME like deploy/web, or --selector")
    if container and options.all_containers:
        raise Invalid("give either --container or --all-containers", field="container")
    query = options.query(has_selector=bool(selector))

    async def work(session: Session) -> int:
        if is_list:
            deleted = await deleted_logs.find_deleted_pods(session, "", "")
            deleted_logs.print_deleted_pods(deleted, output)
            return 0
        pods, deleted = await _find_live_or_deleted_pods(session, pod, selector, options)
        if deleted:
            has_prefix = options.prefix or options.all_pods
            choice = deleted_logs.DeletedLogOptions(
                query, container, options.all_containers, has_prefix
            )
            await deleted_logs.print_deleted_logs(session, deleted, choice)
            return 0
        found = [
            _Log(selected["metadata"]["name"], name, _is_database(selected))
            for selected in pods
            for name in _container_names(selected, container, is_all=options.all_containers)
        ]
        return await _print_logs(session, found, query, options)

    return cluster.run(work)


async def _find_live_or_deleted_pods(
    session: Session, reference: str, selector: str, options: LogOptions
) -> tuple[list[Pod], list[Object]]:
    """Return live pods, or deleted ones: on request, or if only a failed pod's last log is left."""
    if options.deleted:
        if not (deleted := await deleted_logs.find_deleted_pods(session, reference, selector)):
            raise NotFound(
                f"no log of a deleted pod is kept for {reference or selector}",
                hint=f"`decube logs --deleted -n {session.namespace}` lists those of the last day",
            )
        return [], deleted if options.all_pods else deleted_logs.latest_of_each_workload(deleted)
    try:
        pods = await _find_pods(session, reference, selector, all_pods=options.all_pods)
    except NotFound:
        # Who follows a log waits for a live pod.
        if options.follow or not (
            failed := await deleted_logs.find_failed_pods(session, reference)
        ):
            raise
        return [], failed[:1]
    if len(pods) == 1 and pods[0].get("status", {}).get("phase") == "Failed":
        metadata = pods[0]["metadata"]  # A node removes the logs of a pod that it evicts.
        failed = await deleted_logs.find_failed_pods(session, metadata["name"])
        if own := [pod for pod in failed if pod["uid"] == metadata["uid"]]:
            return [], own[:1]
    is_workload = bool(selector) or "/" in reference
    if is_workload and (
        failed := await deleted_logs.find_failed_pods(session, reference, selector)
    ):
        report(f"{deleted_logs.describe_deleted_pod(failed[0])}; --deleted shows its last lines")
    return pods, []


async def _find_pods(
    session: Session, reference: str, selector: str, *, all_pods: bool
) -> list[Pod]:
    if selector:
        if not (pods := await list_pods(session, selector)):
            report(f"there are no pods with {selector} in the namespace {session.namespace}")
        return pods
    pods = (await select_pods(session, reference)).pods
    if all_pods or len(pods) == 1:
        return pods
    name = pods[0]["metadata"]["name"]
    report(f"using pod {name}; --all-pods shows all {len(pods)} pods of {reference}")
    return pods[:1]


def _is_database(pod: Pod) -> bool:
    from decube.kube.databases.instances import is_instance

    return is_instance(pod)


def _container_names(pod: Pod, requested: str, *, is_all: bool) -> list[str]:
    from decube.kube.pods import all_containers

    if is_all:
        return [container["name"] for container in all_containers(pod["spec"])]
    return [select_container(pod, requested)]


async def _print_logs(
    session: Session, found: list[_Log], query: dict[str, str], options: LogOptions
) -> int:
    """Print logs one after another, or follow all at once. One that fails stops no other."""
    from decube.client.kubernetes.pod_streams import follow_log, read_log
    from decube.client.kubernetes.reconnection import Reconnector

    if options.follow and len(found) > options.max_log_requests:
        raise Invalid(
            f"cannot follow {len(found)} logs: the limit is {options.max_log_requests}",
            hint="select fewer pods, or raise --max-log-requests",
        )
    printer, codes = LogPrinter(sys.stdout), []
    has_prefix = options.prefix or options.all_pods

    async def print_log(log: _Log) -> None:
        request = session.api, (session.namespace, log.pod), {**query, "container": log.container}
        if options.follow:
            chunks = follow_log(*request, Reconnector(session.api, report))
        else:
            chunks = read_log(*request)
        if log.is_database:
            chunks = _as_text_of_postgres(_whole_lines(chunks, b""))
        if has_prefix or len(found) > 1:
            prefix = f"[pod/{log.pod}/{log.container}] " if has_prefix else ""
            chunks = _whole_lines(chunks, prefix.encode())
        try:
            async with aclosing(chunks):
                async for chunk in chunks:
                    printer.write(chunk)
        except DecubeError as error:
            hint = f"`decube describe pod {log.pod} -n {session.namespace}` shows its state"
            error.details = {"hint": hint, **error.details}
            codes.append(report_error(error))

    try:
        if options.follow:
            await run_all(*map(print_log, found))
        else:
            for log in found:
                await print_log(log)
    finally:
        printer.end()
    return codes[0] if codes else 0


async def _as_text_of_postgres(chunks: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    from decube.kube.databases.log_lines import readable_line

    async with aclosing(chunks):
        async for lines in chunks:
            yield b"".join(readable_line(line) + b"\n" for line in lines.split(b"\n")[:-1])


async def _whole_lines(chunks: AsyncGenerator[bytes], prefix: bytes) -> AsyncGenerator[bytes]:
    """Yield only complete lines, so that those of several logs do not mix."""
    partial_line = b""
    async with aclosing(chunks):
        async for chunk in chunks:
            *lines, partial_line = (partial_line + chunk).split(b"\n")
            if len(partial_line) > _LINE_BYTES_MAX:
                lines, partial_line = [*lines, partial_line], b""
            yield b"".join(prefix + line + b"\n" for line in lines)
    if partial_line:
        yield prefix + partial_line + b"\n"


def _parse_since_seconds(text: str) -> int:
    try:
        seconds = parse_duration(text).seconds
    except ValueError as error:
        raise Invalid(f"--since: {error}", field="since") from error
    if seconds <= 0:
        raise Invalid("--since must be more than 0", field="since")
    return math.ceil(seconds)


def _parse_since_time(text: str) -> str:
    """Return a time in RFC 3339. One without a zone is local."""
    try:
        return datetime.fromisoformat(text).astimezone().isoformat()
    except (ValueError, OverflowError) as error:
        raise Invalid(
            f'--since-time "{text}" is not a time like 2026-01-31T12:00:00Z', field="since_time"
        ) from error
