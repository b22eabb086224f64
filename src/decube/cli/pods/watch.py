"""`decube pods watch`: prints changes as they happen, also across restarts of the server.

After a broken stream, the watch continues from the last resource version. If the server does not
have that history, or the stream ended before it had a version, the watch lists all pods again. It
then prints only the differences from the pods that it printed before, deletions included. Only an
error that no retry can remove ends a watch that has begun.
"""

import threading
from collections.abc import Iterator
from typing import Annotated, Any, Final, Literal

from cyclopts import Parameter

from decube.cli.failures import report
from decube.cli.options import Node, Output
from decube.cli.output import as_json, as_yaml, print_line
from decube.cli.pods.options import Selection
from decube.cli.pods.output import Pod
from decube.cli.pods.watch_table import ChangeTable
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

_SILENCE_S_MAX: Final = 90.0
"""An idle server sends a bookmark every 30 s. After a longer silence the connection is dead."""

_TEMPORARY: Final = (Unavailable, NotLeader, Exhausted, Closed, Internal)
"""What a server can answer while it starts, stops or is overloaded."""

Change = tuple[Literal["ADDED", "MODIFIED", "DELETED"], Pod]


def watch(
    *,
    selection: Selection = Selection(),
    only_changes: Annotated[
        bool, Parameter(negative=(), help="Do not print the pods that exist at the start.")
    ] = False,
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """Print the pods, then every change as it happens, until Ctrl-C.

    For example:

        decube pods watch
        decube pods watch -A -l app=nginx -o json
    """
    following = Following(node.client(), selection.query())
    table = ChangeTable(all_namespaces=selection.all_namespaces)
    if output == "table":
        table.print_head()
    for change in following.changes(only_changes=only_changes):
        if output == "table":
            table.print_change(*change)
        else:
            _print_change(change, output)


class Following:
    """One watch over any number of streams."""

    def __init__(self, client: RestClient, query: dict[str, str]) -> None:
        self._client = client
        self._query = query
        self._version = ""  # continue from here; empty: list all pods
        self._printed: dict[tuple[str, str], Pod] = {}
        self._started = False

    def changes(self, *, only_changes: bool) -> Iterator[Change]:
        """Yield changes without end. A server that cannot serve them is an error only at first."""
        from decube.kit.backoff import Backoff, BackoffPolicy

        # A short limit: a user is waiting for the server to return.
        backoff = Backoff(BackoffPolicy(max_s=2.0))
        while True:
            try:
                for change in self._one_stream():
                    backoff.reset()
                    if self._started or not only_changes:
                        yield change
                report("the server ended the watch; continuing it")
            except DecubeError as error:
                if _lacks_history(error):
                    text = "the server does not have the history since the last change"
                    report(f"{text}; comparing with the present pods")
                    self._version = ""
                elif not self._started or not isinstance(error, _TEMPORARY):
                    raise
                elif not backoff.failures:
                    report(f"{error.message}; trying again")
            threading.Event().wait(backoff.next_delay_s())

    def _one_stream(self) -> Iterator[Change]:
        query = {**self._query, "watch": "true"}
        if self._version:
            query["resource_version"] = self._version
        listed: set[tuple[str, str]] | None = None if self._version else set()
        with self._client.stream(PODS, query, idle_timeout_s=_SILENCE_S_MAX) as lines:
            for line in lines:
                if line["type"] == "BOOKMARK":
                    if listed is not None:
                        yield from self._vanished(listed)
                        listed = None
                    self._started = True
                    self._version = line["resource_version"]
                    continue
                pod = line["pod"]
                if listed is None:
                    self._version = line["resource_version"]
                    yield self._note(line["type"], pod)
                else:
                    listed.add(_key(pod))
                    yield from self._difference(pod)

    def _note(self, kind: Literal["ADDED", "MODIFIED", "DELETED"], pod: Pod) -> Change:
        if kind == "DELETED":
            self._printed.pop(_key(pod), None)
        else:
            self._printed[_key(pod)] = pod
        return kind, pod

    def _difference(self, pod: Pod) -> Iterator[Change]:
        """Yield a listed pod if it differs from the printed one."""
        known = self._printed.get(_key(pod))
        if known is None:
            yield self._note("ADDED", pod)
        elif known["uid"] != pod["uid"]:
            yield self._note("DELETED", known)
            yield self._note("ADDED", pod)
        elif known["resource_version"] != pod["resource_version"]:
            yield self._note("MODIFIED", pod)

    def _vanished(self, present: set[tuple[str, str]]) -> Iterator[Change]:
        for key in [key for key in self._printed if key not in present]:
            yield self._note("DELETED", self._printed[key])


def _lacks_history(error: DecubeError) -> bool:
    """Return whether a version is too old, or too new for a server with restored data."""
    is_ahead = isinstance(error, Invalid) and error.details.get("field") == "resource_version"
    return is_ahead or isinstance(error, Compacted)


def _key(pod: Pod) -> tuple[str, str]:
    return pod["namespace"], pod["name"]


def _print_change(change: Change, output: str) -> None:
    kind, pod = change
    if output == "json":
        line: dict[str, Any] = {"type": kind, "pod": pod}
        print_line(as_json(line))
    elif output == "yaml":
        print_line("---\n" + as_yaml({"type": kind, "pod": pod}).rstrip("\n"))
    else:
        print_line(f"pod/{pod['name']}")
