"""`decube port-forward`: forwards local ports to a pod."""

import asyncio
import errno
import os
import re
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import ObjectOutput
from decube.cli.orchestrator.pod_selection import PodReference, require_running, select_pods
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import as_json, print_line, print_object
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import DecubeError, Invalid, NotFound, Unavailable
from decube.kit.net.addresses import PORT_MAX, Address
from decube.kit.tasks import cancel_and_wait, wait_for_any

if TYPE_CHECKING:
    from decube.client.kubernetes.pod_streams import PortForwarder
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Pod

app = App(name="port-forward", version_flags=[])
_MAPPING: Final = re.compile(r"(?:(?P<local>[0-9]{0,5}):)?(?P<remote>[a-z0-9][a-z0-9-]{0,62})")
_BACKLOG: Final = 1024
_POD_CHECK_INTERVAL_S: Final = 2.0
_Accept = Callable[[asyncio.StreamReader, asyncio.StreamWriter], None]


class PortMapping(NamedTuple):
    """A local port (0: any free one, None: the same number), and a remote port or its name."""

    local: int | None
    remote: int | str


@app.default
def port_forward(
    pod: PodReference,
    /,
    *ports: Annotated[
        str, Parameter(help="PORT, LOCAL:PORT, or :PORT for a free local port. PORT can be a name.")
    ],
    bind: Annotated[
        str, Parameter(help="The local IP address; 0.0.0.0 lets other machines connect.")
    ] = "localhost",
    cluster: Cluster = Cluster(),
    output: ObjectOutput = "table",
) -> None:
    """Forward local ports to a pod, until Ctrl-C.

    With svc/NAME, the ports are those of the Service, and one of its pods gets
    all connections. The exit code is 7 when the pod ends.

    For example:

        decube port-forward web-1 8000:80
        decube port-forward svc/db 5432 9187:metrics
        decube port-forward deploy/web :80
    """
    if not ports:
        raise Invalid("name a port, like 8000:80", hint=":80 uses a free local port")
    mappings = [parse_port_mapping(text) for text in ports]
    if cluster.address in ("0.0.0.0", "::", "localhost"):  # noqa: S104 - kubectl's --address
        raise Invalid(
            "--address selects the server", hint=f"--bind {cluster.address} sets the local address"
        )

    async def work(session: Session) -> None:
        from decube.client.kubernetes.pod_streams import PortForwarder
        from decube.kit.process.open_files import raise_open_file_limit

        raise_open_file_limit()
        obj, (selected, *_) = await select_pods(session, pod)
        require_running(selected)
        resolved = [resolve_ports(mapping, obj, selected) for mapping in mappings]
        name = selected["metadata"]["name"]
        async with (
            PortForwarder.open(session.api, (session.namespace, name)) as forwarder,
            _listen(forwarder, resolved, bind) as listeners,
        ):
            _print_listeners(name, listeners, output)
            await wait_for_any(forwarder.wait_until_closed(), _wait_until_ended(session, selected))
        raise Unavailable(
            f"the connection to pod {name} is lost",
            hint="the pod has ended, or its node or the server has; run the command again",
        )

    cluster.run(work)


def parse_port_mapping(text: str) -> PortMapping:
    """Parse `80`, `8000:80`, `:80` or `8000:http`. Raises `Invalid`."""
    if match := _MAPPING.fullmatch(text):
        local = None if match["local"] is None else int(match["local"] or 0)
        remote = int(match["remote"]) if match["remote"].isdigit() else match["remote"]
        if (local or 0) <= PORT_MAX and (isinstance(remote, str) or 0 < remote <= PORT_MAX):
            return PortMapping(local, remote)
    raise Invalid(
        f'"{text}" is not PORT, LOCAL:PORT or :PORT, with ports from 1 to {PORT_MAX}',
        field="ports",
    )


def resolve_ports(mapping: PortMapping, obj: Object, pod: Pod) -> tuple[int, int]:
    """Return the local port and the pod's port; `obj` can be a Service. Raises `Invalid`."""
    if obj["kind"] == "Service":
        subject = f"service {obj['metadata']['name']}"
        port = _find_port(mapping.remote, obj["spec"].get("ports") or (), "port", subject)
        number, target = port["port"], port.get("targetPort") or port["port"]
    else:
        number = target = mapping.remote
    if isinstance(target, str):
        containers = (*pod["spec"]["containers"], *pod["spec"].get("initContainers", ()))
        declared = [dict(port) for container in containers for port in container.get("ports", ())]
        subject = f"pod {pod['metadata']['name']}"
        target = _find_port(target, declared, "containerPort", subject)["containerPort"]
    same_number = target if isinstance(number, str) else number
    return same_number if mapping.local is None else mapping.local, target


def _find_port(
    number_or_name: int | str, ports: Sequence[Object], field: str, subject: str
) -> Object:
    """Return the TCP port with a name, or a number in `field`. Raises `Invalid`."""
    tcp_ports = [port for port in ports if port.get("protocol", "TCP") == "TCP"]
    for port in tcp_ports:
        if number_or_name in (port[field], port.get("name")):
            return port
    listed = ", ".join(
        f"{port[field]} ({port['name']})" if port.get("name") else str(port[field])
        for port in tcp_ports
    )
    raise Invalid(
        f"{subject} has no TCP port {number_or_name}",
        field="ports",
        hint=f"its TCP ports are: {listed}" if listed else "it declares no TCP ports",
    )


@asynccontextmanager
async def _listen(
    forwarder: PortForwarder, ports: Sequence[tuple[int, int]], host: str
) -> AsyncGenerator[list[tuple[Address, int]]]:
    """Forward the connections of local ports; yield each local address with its remote port."""
    relays: set[asyncio.Task[None]] = set()

    async def relay(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if problem := await forwarder.forward(port, reader, writer):
                report(f"a connection to port {port} failed: {escape_controls(problem)}")
        finally:
            writer.close()

    def accept(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(relay(port, reader, writer), name="port-forward")
        relays.add(task)
        task.add_done_callback(relays.discard)

    try:
        with ExitStack() as servers:
            listeners = []
            for local, remote in ports:
                for server in await _start_servers(partial(accept, remote), host, local):
                    servers.callback(server.close)
                    listeners.append((Address(*server.sockets[0].getsockname()[:2]), remote))
            yield listeners
    finally:
        await cancel_and_wait(*relays)


async def _start_servers(accept: _Accept, host: str, port: int) -> list[asyncio.Server]:
    """Listen on a port; for `localhost` also by IPv6, if that is possible. Raises `Invalid`."""
    start = partial(asyncio.start_server, accept, backlog=_BACKLOG)
    first = "127.0.0.1" if host == "localhost" else host
    try:
        servers = [await start(first, port)]
    except (OSError, UnicodeError) as error:
        code = getattr(error, "errno", None) or 0
        is_port_unavailable = code in (errno.EADDRINUSE, errno.EACCES)
        raise Invalid(
            f"cannot listen on {Address(first, port)}: "
            + (os.strerror(code).lower() if code > 0 else "it is not an address"),
            field="ports",
            hint="write LOCAL:PORT for another local port, or :PORT for a free one"
            if is_port_unavailable
            else "--bind needs an IP address of this machine",
        ) from error
    if host == "localhost":
        with suppress(OSError):
            servers.append(await start("::1", servers[0].sockets[0].getsockname()[1]))
    return [server for server in servers if server.sockets]


def _print_listeners(pod: str, listeners: Sequence[tuple[Address, int]], output: str) -> None:
    """Print the lines that scripts know from kubectl, or one object."""
    if output == "table":
        for address, port in listeners:
            print_line(f"Forwarding from {address} -> {port}")
        return
    ports = [{"address": str(address), "port": port} for address, port in listeners]
    if output == "json":
        print_line(as_json({"pod": pod, "ports": ports}))  # one line, since the output stays open
    else:
        print_object({"pod": pod, "ports": ports}, output)


async def _wait_until_ended(session: Session, pod: Pod) -> None:
    """Wait until a pod has ended or is gone, which runtimes do not tell their clients.

    It polls, because a user who may forward ports does not need the permission to watch pods.
    """
    from decube.kube.kinds import PODS
    from decube.kube.metadata import key_of, uid_of
    from decube.kube.pods import is_terminal

    while True:
        await asyncio.sleep(_POD_CHECK_INTERVAL_S)
        try:
            current = await session.api.get(PODS, *key_of(pod))
        except NotFound:
            return
        except DecubeError:
            continue  # the forwarded connections can still work
        if uid_of(current) != uid_of(pod) or is_terminal(current):
            return
