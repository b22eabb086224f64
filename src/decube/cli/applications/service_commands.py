"""`decube apps run`, `exec`, `restart` and `scale`: act on the services of an application."""

import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Final, cast

from cyclopts import Parameter

from decube.cli.applications.selection import Selection, select_application
from decube.cli.kubernetes.options import Cluster, Session, WaitingCluster
from decube.cli.kubernetes.references import ObjectRef
from decube.cli.options import Output
from decube.cli.orchestrator.execute import Command, execute_in_terminal
from decube.cli.orchestrator.rollout import wait_for_rollouts
from decube.cli.orchestrator.wait import WaitCondition, wait_for_conditions
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import write_bytes
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Pod

_TIMEOUT_S: Final = 600.0
Service = Annotated[str, Parameter(help="A service of the Compose file.")]


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Input:
    """How a command is connected. As with Compose, both are the default."""

    stdin: Annotated[bool, Parameter(name=["--stdin", "-i"], help="Pass on standard input.")] = True
    tty: Annotated[
        bool,
        Parameter(
            name=["--tty", "-t"],
            negative=["--no-tty", "-T"],
            help="Use a terminal if standard input and output are one.",
        ),
    ] = True

    async def execute(self, session: Session, pod: Object, command: Sequence[str]) -> int:
        """Run a command in a service's container, and return its exit code."""
        has_tty = self.tty and self.stdin and os.isatty(0) and os.isatty(1)
        target = (pod["metadata"]["name"], pod["spec"]["containers"][0]["name"])
        return await execute_in_terminal(session, target, command, stdin=self.stdin, tty=has_tty)


def run(
    service: Service,
    /,
    *command: Command,
    streams: Input = Input(),
    selection: Selection = Selection(),
    cluster: WaitingCluster = WaitingCluster(),
) -> int:
    """Run a command in a new container of a service, and exit with its exit code.

    The container has the service's current image, entrypoint, variables, volumes
    and networks. It gets no requests, and is deleted when this command ends.
    --timeout limits the wait for its start.

    For example:

        decube apps run web -- ./manage.py createsuperuser
        decube apps run db -- psql -h db -U postgres < schema.sql
        decube apps run migrate --name shop
    """

    async def work(session: Session) -> int:
        from functools import partial

        from decube.applications.one_off_runs import OneOffRun, Terminal
        from decube.cli.applications.services import Services

        services = await Services.read(session, selection, cluster.namespace)
        workload, timeout_s = services.workload(service), cluster.timeout_s(_TIMEOUT_S)
        terminal = Terminal(
            execute=partial(streams.execute, services.session),
            write=write_bytes,
            warn=lambda text: report(f"warning: {text}"),
        )
        return await OneOffRun(services.application, workload, command, timeout_s).run(terminal)

    return cluster.run(work)


def execute(
    service: Service,
    /,
    *command: Command,
    streams: Input = Input(),
    selection: Selection = Selection(),
    cluster: Cluster = Cluster(),
) -> int:
    """Run a command in a running container of a service, and exit with its exit code.

    For example:

        decube apps exec web -- sh
        decube apps exec db -- pg_dump -U postgres > shop.sql
    """
    if not command:
        hint = f"`decube apps exec {service} -- sh` opens a shell"
        raise Invalid("the command is missing", hint=hint)

    async def work(session: Session) -> int:
        from decube.cli.applications.services import Services

        services = await Services.read(session, selection, cluster.namespace)
        pod = (await services.running_pods(service))[0]
        return await streams.execute(services.session, cast("Object", pod), command)

    return cluster.run(work)


def restart(
    *names: Annotated[str, Parameter(name="services", help="Only these services.")],
    keep_files: Annotated[
        bool,
        Parameter(
            negative=(),
            help="Stop and start the same containers, one replica at a time, so that they keep "
            "their files outside of volumes. A service with one replica is briefly down.",
        ),
    ] = False,
    selection: Selection = Selection(),
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Replace the containers of services as an update does, and wait until they are ready.

    For example:

        decube apps restart web worker
        decube apps restart --name shop --keep-files
    """
    request: Object = {"services": names} | ({"keep_files": True} if keep_files else {})
    _change("restart", request, selection, cluster, output)


def scale(
    *counts: Annotated[str, Parameter(help="SERVICE=NUMBER.")],
    selection: Selection = Selection(),
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Change the number of containers of services, and wait until they are ready.

    Later deployments keep the number, until the one in the file changes.

    For example:

        decube apps scale web=3 worker=0
    """
    _change("scale", {"replicas": _parse_counts(counts)}, selection, cluster, output)


def _parse_counts(counts: Sequence[str]) -> dict[str, int]:
    if not counts:
        raise Invalid("name a service and a number, like web=3")
    replicas = {}
    for count in counts:
        name, _, number = count.partition("=")
        if not name or not number.isascii() or not number.isdecimal() or len(number) > 4:  # noqa: PLR2004
            raise Invalid(f'"{count}" is not SERVICE=NUMBER with a number up to 9999, like web=3')
        if name in replicas:
            raise Invalid(f"{name} is given twice")
        replicas[name] = int(number)
    return replicas


def _change(
    action: str, request: Object, selection: Selection, cluster: WaitingCluster, output: Output
) -> None:
    """Let the server change workloads, and wait until their pods are ready."""

    async def work(session: Session) -> None:
        from decube.applications.deployments.types import DEPLOYMENTS_PATH

        application = await select_application(session, selection, cluster.namespace)
        path = f"{DEPLOYMENTS_PATH}/{application.namespace}/{application.name}/{action}"
        changed = await session.api.call("POST", path, request)
        session = Session(session.api, application.namespace)
        timeout_s = cluster.timeout_s(_TIMEOUT_S)
        restarted: list[str] = []
        while pods := changed.get("pods"):
            await _wait_for_restarts(session, pods, timeout_s)
            restarted += pods
            changed = await session.api.call("POST", path, request | {"restarted": restarted})
        await wait_for_rollouts(session, changed["workloads"], timeout_s, output)

    cluster.run(work)


async def _wait_for_restarts(session: Session, pods: Sequence[str], timeout_s: float) -> None:
    """Wait until pods are ready with new containers, or have ended."""
    from decube.kube.docker.pods import awaits_restart
    from decube.kube.pods import is_ready, is_terminal

    def has_restarted(obj: Object | None) -> bool:
        pod = cast("Pod | None", obj)
        return pod is None or is_terminal(pod) or (is_ready(pod) and not awaits_restart(pod))

    def describe(obj: Object) -> str:
        if awaits_restart(cast("Pod", obj)):
            return "its node has not restarted it; it may be down, or older than 0.11.0"
        return "it is not ready"

    kind = (await session.kinds()).named("pods")[0]
    refs = (ObjectRef(kind, session.namespace, name) for name in pods)
    waits = [WaitCondition(ref, has_restarted, describe) for ref in refs]
    async for _ in wait_for_conditions(session, waits, "restarted", timeout_s):
        pass
