"""`decube pods watch`: prints changes as they happen, also across restarts of the server.

After a broken stream, the watch continues from the last resource version. If the server does not
have that history, or the stream ended before it had a version, the watch lists all pods again. It
then prints only the differences from the pods that it printed before, deletions included. Only an
error that no retry can remove ends a watch that has begun.
"""

import shutil
import sys
import threading
from collections.abc import Iterator
from typing import Annotated, Final, Literal

from cyclopts import Parameter

from decube.cli.options import Output, Server
from decube.cli.pods.options import PodSelection
from decube.cli.pods.output import Pod, pod_table_cells
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import as_json, as_yaml, print_line
from decube.cli.terminal.table import truncate
from decube.client.rest import RestClient
from decube.client.routes import PODS
from decube.kit.errors import (
    Closed,
    Compacted,
    DecubeError,
    Exhausted,
    Internal,
    Invalid,
    NotLeader,
    Unavailable,
)

_IDLE_TIMEOUT_S: Final = 90.0
"""An idle server sends a bookmark every 30 s. After a longer silence the connection is dead."""
_RETRYABLE: Final = (Unavailable, NotLeader, Exhausted, Closed, Internal)
"""The errors of a server that is starting, stopping or overloaded."""
Change = tuple[Literal["ADDED", "MODIFIED", "DELETED"], Pod]
_WIDTHS: Final = {
    "EVENT": 8,
    "NAMESPACE": 12,
    "NAME": 20,
    "STATUS": 9,
    "NODE": 9,
    "VERSION": 7,
    "LABELS": 0,
}
"""Without the namespace, a line of 80 columns has room for some labels."""
_LABELS_WIDTH_MIN: Final = 4


def watch(
    *,
    selection: PodSelection = PodSelection(),
    only_changes: Annotated[
        bool, Parameter(negative=(), help="Do not print the pods that exist at the start.")
    ] = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Print the pods, then every change as it happens, until Ctrl-C.

    For example:

        decube pods watch
        decube pods watch -A -l app=nginx -o json
    """
    watcher = PodWatcher(server.client(), selection.query())
    table = ChangeTable(all_namespaces=selection.all_namespaces)
    if output == "table":
        table.print_header()
    for change in watcher.changes(only_changes=only_changes):
        if output == "table":
            table.print_change(*change)
        else:
            _print_change(change, output)


class PodWatcher:
    """Watches pods across reconnects, and relists when the resource version is gone."""

    def __init__(self, client: RestClient, query: dict[str, str]) -> None:
        self._client = client
        self._query = query
        self._version = ""  # continue from here; empty: list all pods
        self._printed: dict[tuple[str, str], Pod] = {}
        self._started = False

    def changes(self, *, only_changes: bool) -> Iterator[Change]:
        """Yield changes forever. Only the first connection fails on a retryable error."""
        from decube.kit.backoff import Backoff, BackoffPolicy

        # A short limit: a user is waiting for the server to return.
        backoff = Backoff(BackoffPolicy(max_s=2.0))
        while True:
            try:
                for change in self._stream_watch_events():
                    backoff.reset()
                    if self._started or not only_changes:
                        yield change
                report("the server ended the watch; continuing it")
            except DecubeError as error:
                if _is_resource_version_unavailable(error):
                    text = "the server does not have the history since the last change"
                    report(f"{text}; comparing with the present pods")
                    self._version = ""
                elif not self._started or not isinstance(error, _RETRYABLE):
                    raise
                elif not backoff.failures:
                    report(f"{error.message}; trying again")
            threading.Event().wait(backoff.next_delay_s())

    def _stream_watch_events(self) -> Iterator[Change]:
        query = {**self._query, "watch": "true"}
        if self._version:
            query["resource_version"] = self._version
        listed: set[tuple[str, str]] | None = None if self._version else set()
        with self._client.stream(PODS, query, idle_timeout_s=_IDLE_TIMEOUT_S) as lines:
            for line in lines:
                if line["type"] == "BOOKMARK":
                    if listed is not None:
                        yield from self._events_for_deleted_pods(listed)
                        listed = None
                    self._started = True
                    self._version = line["resource_version"]
                    continue
                pod = line["pod"]
                if listed is None:
                    self._version = line["resource_version"]
                    yield self._remember_printed_pod(line["type"], pod)
                else:
                    listed.add(_pod_key(pod))
                    yield from self._events_for_relisted_pod(pod)

    def _remember_printed_pod(
        self, kind: Literal["ADDED", "MODIFIED", "DELETED"], pod: Pod
    ) -> Change:
        if kind == "DELETED":
            self._printed.pop(_pod_key(pod), None)
        else:
            self._printed[_pod_key(pod)] = pod
        return kind, pod

    def _events_for_relisted_pod(self, pod: Pod) -> Iterator[Change]:
        """Yield the events between a relisted pod and its last printed version."""
        previous = self._printed.get(_pod_key(pod))
        if previous is None:
            yield self._remember_printed_pod("ADDED", pod)
        elif previous["uid"] != pod["uid"]:
            yield self._remember_printed_pod("DELETED", previous)
            yield self._remember_printed_pod("ADDED", pod)
        elif previous["resource_version"] != pod["resource_version"]:
            yield self._remember_printed_pod("MODIFIED", pod)

    def _events_for_deleted_pods(self, present: set[tuple[str, str]]) -> Iterator[Change]:
        for key in [key for key in self._printed if key not in present]:
            yield self._remember_printed_pod("DELETED", self._printed[key])


def _is_resource_version_unavailable(error: DecubeError) -> bool:
    """Return whether a version is too old, or too new for a server with restored data."""
    is_ahead = isinstance(error, Invalid) and error.details.get("field") == "resource_version"
    return is_ahead or isinstance(error, Compacted)


def _pod_key(pod: Pod) -> tuple[str, str]:
    return pod["namespace"], pod["name"]


def _print_change(change: Change, output: str) -> None:
    kind, pod = change
    if output == "json":
        print_line(as_json({"type": kind, "pod": pod}))
    elif output == "yaml":
        print_line("---\n" + as_yaml({"type": kind, "pod": pod}).rstrip("\n"))
    else:
        print_line(f"pod/{pod['name']}")


class ChangeTable:
    """The table of watch events. Its widths are fixed, and only the labels are truncated."""

    def __init__(self, *, all_namespaces: bool) -> None:
        self._columns = [
            name for name in _WIDTHS if name != "LABELS" and (all_namespaces or name != "NAMESPACE")
        ]
        self._width = shutil.get_terminal_size().columns if sys.stdout.isatty() else None

    def print_header(self) -> None:
        """Print the table's header."""
        self._print_row({column: column for column in _WIDTHS})

    def print_change(self, kind: str, pod: Pod) -> None:
        """Print one watch event as a row."""
        self._print_row({"EVENT": kind, **pod_table_cells(pod)})

    def _print_row(self, cells: dict[str, str]) -> None:
        line = "".join(cells[column].ljust(_WIDTHS[column]) + "  " for column in self._columns)
        labels = cells["LABELS"]
        if self._width is not None:
            room = self._width - len(line)
            labels = truncate(labels, room) if room >= _LABELS_WIDTH_MIN else ""
        print_line((line + labels).rstrip())
