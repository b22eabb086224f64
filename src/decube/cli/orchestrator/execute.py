"""`decube exec`: runs a command in a container."""

import os
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.orchestrator.pod_selection import (
    ContainerName,
    PodReference,
    require_running,
    select_container,
    select_pods,
)
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.errors import report
from decube.cli.terminal.interactive import raw_terminal, read_input_chunks, watch_terminal_size
from decube.cli.terminal.output import write_bytes
from decube.kit.errors import Invalid

app = App(name="exec", version_flags=[])
Command = Annotated[str, Parameter(help="The command and its arguments, after --."), ALLOW_EMPTY]


@app.default
def execute(
    pod: PodReference,
    /,
    *command: Command,
    container: ContainerName = "",
    stdin: Annotated[
        bool, Parameter(name=["--stdin", "-i"], negative=(), help="Pass on standard input.")
    ] = False,
    tty: Annotated[
        bool, Parameter(name=["--tty", "-t"], negative=(), help="With -i, use a terminal.")
    ] = False,
    cluster: Cluster = Cluster(),
) -> int:
    """Run a command in a pod's container, and exit with its exit code.

    For example:

        decube exec web-1 -- cat /etc/hosts
        decube exec -it deploy/web -- sh
        decube exec -i db-0 -c postgres -- psql < schema.sql
    """
    if not command:
        raise Invalid("the command is missing", hint=f"`decube exec -it {pod} -- sh` opens a shell")
    has_tty = tty and stdin and os.isatty(0)
    if tty and not has_tty:
        report("warning: -t has no effect: it needs -i, and a terminal as standard input")

    async def work(session: Session) -> int:
        selected = (await select_pods(session, pod)).pods[0]
        name = select_container(selected, container)
        # An init container runs while its pod is still pending.
        if name in (regular["name"] for regular in selected["spec"]["containers"]):
            require_running(selected)
        target = (selected["metadata"]["name"], name)
        return await execute_in_terminal(session, target, command, stdin=stdin, tty=has_tty)

    return cluster.run(work)


async def execute_in_terminal(
    session: Session, target: tuple[str, str], command: Sequence[str], *, stdin: bool, tty: bool
) -> int:
    """Run a command in a pod's container with this process's streams, and return its exit code."""
    from decube.client.kubernetes.pod_streams import CommandStreams, execute_command

    pod, container = target
    streams = CommandStreams(
        stdout=write_bytes,
        stderr=_write_error_bytes,
        stdin=read_input_chunks() if stdin else None,
        terminal_sizes=watch_terminal_size() if tty else None,
    )
    key = (session.namespace, pod)
    with raw_terminal() if tty else nullcontext():
        return await execute_command(session.api, key, container, command, streams)


def _write_error_bytes(content: bytes) -> None:
    sys.stderr.buffer.write(content)
    sys.stderr.buffer.flush()
