"""`decube agent`: runs pods on this machine."""

import asyncio
import signal
from ipaddress import ip_address
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import App, Parameter

from decube.cli.agent.start import AgentFlags, LocalServer, reject_dev_node, run_agent_until_signal
from decube.cli.options import Output, Server
from decube.cli.parsing.child_process import Service
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.output import log_to_stderr, print_line, print_object
from decube.cli.terminal.table import print_table
from decube.client.rest import DEFAULT_ADDRESS
from decube.client.tls import ClientTls
from decube.cri.types import REGISTRIES_FILE
from decube.kit.durations import parse_duration
from decube.kit.errors import Invalid
from decube.kit.imports import import_structlog
from decube.kit.net.addresses import read_public_ips

Socket = Annotated[
    Path | None,
    Parameter(
        help="The socket of the container runtime. By default /run/containerd/containerd.sock if "
        "that one runs pods, or else /run/decube-containerd/containerd.sock."
    ),
]
DataDirectory = Annotated[
    Path, Parameter(help="The directory for volumes and what the agent has to keep.")
]
LogDirectory = Annotated[Path, Parameter(help="The directory for the logs of containers.")]
NetworkDirectory = Annotated[
    Path | None,
    Parameter(
        help="The directory of the runtime's network configuration; by default /etc/cni/net.d, "
        "or that of DeCube's own containerd."
    ),
]
KubeletDirectory = Annotated[
    Path, Parameter(help="The directory that CSI drivers know as kubelet's.")
]
StaticDirectory = Annotated[
    Path, Parameter(help="A directory with pods that run here even without the server.")
]
RegistriesFile = Annotated[
    Path, Parameter(help="The file with the mirrors, credentials and CAs of registries.")
]
ImageDirectory = Annotated[
    Path, Parameter(help="A directory with image archives, which are imported and kept.")
]
ApiServer = Annotated[
    str,
    Parameter(help="HOST:PORT of the Kubernetes API that this machine joins."),
    ALLOW_EMPTY,
]
JoinToken = Annotated[str, Parameter(help="What `decube nodes token create` printed."), ALLOW_EMPTY]
NodeAddresses = Annotated[
    str,
    Parameter(
        help="The address at which other nodes reach this machine; or one of each IP family."
    ),
    ALLOW_EMPTY,
]
PublicAddresses = Annotated[
    str,
    Parameter(
        help="The address at which clients reach this machine through NAT; or one of each IP "
        "family."
    ),
    ALLOW_EMPTY,
]
Kubeconfig = Annotated[
    Path | None, Parameter(help="The cluster to join; by default the server on this machine.")
]
Sysctls = Annotated[
    str,
    Parameter(
        env_var="DECUBE_ALLOWED_UNSAFE_SYSCTLS",
        help="More sysctls that pods may set, such as `net.core.somaxconn,kernel.msg*`.",
    ),
    ALLOW_EMPTY,
]
NodeName = Annotated[
    str, Parameter(help="The node's name; by default the last, or the host name."), ALLOW_EMPTY
]
PodMtu = Annotated[
    int,
    Parameter(
        env_var="DECUBE_POD_MTU",
        help="The MTU of pods. 0 is that of the node's interface, less the headers of the tunnel.",
    ),
]
Firewall = Annotated[
    Literal["open", "ignore"],
    Parameter(
        env_var="DECUBE_FIREWALL",
        help="`open` adds rules for pod traffic to ufw, firewalld and iptables; `ignore` leaves "
        "that to you.",
    ),
]
_POD_MTUS = range(576, 65536)
ShutdownGracePeriod = Annotated[
    str,
    Parameter(
        env_var="DECUBE_SHUTDOWN_GRACE_PERIOD",
        help="How long a shutdown of the machine waits for pods to stop; 0 turns that off.",
    ),
]
Cni = Annotated[
    Literal["decube", "external", "external-enforcing"] | None,
    Parameter(
        env_var="DECUBE_CNI",
        help="Who provides the pod network: the agent, a CNI plugin in /etc/cni/net.d, or such a "
        "plugin with something that enforces NetworkPolicies. By default the last choice; at the "
        "first start, a plugin whose file exists, or else `decube`.",
    ),
]
Reserved = Annotated[
    str,
    Parameter(
        env_var="DECUBE_SYSTEM_RESERVED",
        help="What pods leave to the system, such as `cpu=500m,memory=1Gi,pid=1000`. By default "
        "nothing, or a share of the machine if it is also a server.",
    ),
    ALLOW_EMPTY,
]
MaxPods = Annotated[
    int, Parameter(env_var="DECUBE_MAX_PODS", help="The number of pods that this node takes.")
]
_MAX_PODS = range(1, 10_001)
_DATA_DIRECTORY, _LOG_DIRECTORY = Path("/var/lib/decube/agent"), Path("/var/log/pods")
app = App(name="agent", help="Run pods as containers on this machine.", version_flags=[])


@app.default
def agent(
    *,
    server: ApiServer = "",
    token: JoinToken = "",
    name: NodeName = "",
    ip: NodeAddresses = "",
    public_ip: PublicAddresses = "",
    kubeconfig: Kubeconfig = None,
    containerd: Socket = None,
    data_dir: DataDirectory = _DATA_DIRECTORY,
    log_dir: LogDirectory = _LOG_DIRECTORY,
    cni_dir: NetworkDirectory = None,
    kubelet_dir: KubeletDirectory = Path("/var/lib/kubelet"),
    static_pods: StaticDirectory = Path("/etc/decube/static-pods"),
    registries: RegistriesFile = REGISTRIES_FILE,
    images_dir: ImageDirectory = Path("/etc/decube/images"),
    allowed_unsafe_sysctls: Sysctls = "",
    pod_mtu: PodMtu = 0,
    firewall: Firewall = "open",
    cni: Cni = None,
    system_reserved: Reserved = "",
    max_pods: MaxPods = 110,
    shutdown_grace_period: ShutdownGracePeriod = "45s",
    connection: Server = Server(),
) -> Service:
    """Run the pods of this machine until SIGTERM or Ctrl-C. Containers continue.

    For example:

        decube agent
        decube agent --server 10.0.0.1:6443 --token TOKEN
    """
    shutdown_grace_period_s = _parse_shutdown_grace_period_s(shutdown_grace_period)
    _validate_limits(pod_mtu, max_pods)
    options = {
        "addresses": _parse_ip_option(ip),
        "public_addresses": _parse_public_ip_option(public_ip),
        "logs": log_dir,
        "kubelet": kubelet_dir,
        "static_pods": static_pods,
        "registries": registries,
        "images": images_dir,
        "unsafe_sysctls": tuple(allowed_unsafe_sysctls.replace(",", " ").split()),
        "pod_mtu": pod_mtu,
        "opens_firewall": firewall == "open",
        "shutdown_grace_period_s": shutdown_grace_period_s,
        "cni_choice": cni,
        "pods_max": max_pods,
    }
    flags = AgentFlags(
        name=name,
        join=(server, token),
        kubeconfig=kubeconfig,
        data_dir=data_dir,
        containerd=containerd,
        cni_dir=cni_dir,
        system_reserved=system_reserved,
        connection=_to_local_server(connection),
        options=options,
    )
    return Service(run_agent_until_signal, flags)


def _to_local_server(server: Server) -> LocalServer:
    address = None if server.address is DEFAULT_ADDRESS else server.address
    tls = ClientTls(cacert=server.cacert, cert=server.cert, key_file=server.key_file)
    return LocalServer(address, server.timeout.seconds, tls, server.token_file)


def _validate_limits(mtu: int, max_pods: int) -> None:
    if max_pods not in _MAX_PODS:
        raise Invalid(f"--max-pods must be from 1 to {_MAX_PODS[-1]}, not {max_pods}")
    if mtu and mtu not in _POD_MTUS:
        raise Invalid(f"--pod-mtu must be from {_POD_MTUS[0]} to {_POD_MTUS[-1]}, not {mtu}")


def _parse_shutdown_grace_period_s(text: str) -> float:
    try:
        seconds = parse_duration(text).seconds
    except ValueError as error:
        raise Invalid(f"--shutdown-grace-period: {error}") from error
    if seconds < 0:
        raise Invalid("--shutdown-grace-period must not be negative")
    return seconds


def _parse_ip_option(value: str) -> tuple[str, ...]:
    try:
        addresses = [ip_address(part.strip()) for part in value.split(",") if value]
    except ValueError as error:
        raise Invalid(f'--ip is not an IP address: "{value}"', field="ip") from error
    if len({address.version for address in addresses}) < len(addresses):
        raise Invalid(f'--ip has two addresses of one IP family: "{value}"', field="ip")
    return tuple(map(str, addresses))


def _parse_public_ip_option(value: str) -> tuple[str, ...]:
    try:
        return tuple(filter(None, read_public_ips(value).split(",")))
    except ValueError as error:
        raise Invalid(f"--public-ip: {error}", field="public_ip") from error


@app.command
def reset(
    *,
    containerd: Socket = None,
    data_dir: DataDirectory = _DATA_DIRECTORY,
    log_dir: LogDirectory = _LOG_DIRECTORY,
    cni_dir: NetworkDirectory = None,
    yes: Yes = False,
    output: Output = "table",
) -> None:
    """Remove all pods from this machine, their network, and the access to the cluster.

    Stop the agent first. Images and the data of persistent volumes stay.

    For example:

        decube agent reset
    """
    from decube.agent.reset import NodeResetPaths, reset_node
    from decube.cri.containerd_paths import locate_containerd
    from decube.kit.process.directory_lock import lock_directory

    reject_dev_node()
    confirm("remove all pods from this machine, and its access to the cluster", yes=yes)
    runtime = locate_containerd(containerd).with_cni_option(cni_dir)
    paths = NodeResetPaths(runtime.socket, data_dir, log_dir, runtime.cni)
    with lock_directory(data_dir, "an agent"):
        asyncio.run(reset_node(paths))
    if output in ("json", "yaml"):
        print_object({"reset": True}, output)
    else:
        print_line("this machine is not a node any more; `kubectl delete node` removes its Node")


@app.command
def check(
    *,
    containerd: Socket = None,
    data_dir: DataDirectory = _DATA_DIRECTORY,
    firewall: Firewall = "open",
    output: Output = "table",
) -> int:
    """Show what this machine has and lacks to run pods.

    It starts a pod, and sends traffic from a pod to a pod, a Service, DNS and the
    API. On a node it uses the real network, elsewhere a trial network. It needs no
    registry and leaves nothing behind. The exit code is 1 if something is wrong.

    For example:

        decube agent check
    """
    import_structlog()
    from decube.agent.preflight import run_preflight_checks
    from decube.cri.containerd_paths import locate_containerd

    log_to_stderr()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # So trial pods are removed.
    socket = locate_containerd(containerd).socket
    results = asyncio.run(run_preflight_checks(socket, data_dir, opens_firewall=firewall == "open"))
    if output in ("json", "yaml"):
        items = [
            {"name": result.name, "ok": result.is_met, "found": result.finding}
            | ({} if result.is_met else {"remedy": result.remedy})
            for result in results
        ]
        print_object({"requirements": items}, output)
    else:
        rows = [
            (
                result.name,
                "ok" if result.is_met else "wrong",
                result.finding,
                result.remedy * (not result.is_met),
            )
            for result in results
        ]
        print_table(("NEEDED", "STATE", "FOUND", "REMEDY"), rows)
    return int(not all(result.is_met for result in results))


@app.command(name="import")
def import_(
    path: Annotated[Path, Parameter(help="The archive, or the directory with the files.")],
    *,
    name: Annotated[
        str, Parameter(help="The name of an image from a directory, such as localhost/web:1.")
    ] = "",
    containerd: Socket = None,
    output: Output = "table",
) -> None:
    """Add an image to this machine, without a registry.

    The image is in an archive, as `docker save` writes it, or consists of the files in a directory.

    For example:

        decube agent import web.tar
        decube agent import --name localhost/web:1 ./files
    """
    import_structlog()
    from decube.cli.dev.real_node import NODE_SOCKET, is_dev_node_running
    from decube.cri.containerd_paths import locate_containerd
    from decube.cri.image_import import import_archive, import_directory
    from decube.cri.managed_containerd import ManagedContainerd

    if not path.exists():
        raise Invalid(f"there is no file or directory {path}", field="path")
    if path.is_dir() is not bool(name):
        message = (
            "--name is for the files of a directory, which need it; an archive has its own names"
        )
        raise Invalid(message, field="name")

    socket = containerd or (NODE_SOCKET if is_dev_node_running() else locate_containerd().socket)

    async def import_image() -> None:
        await ManagedContainerd(socket).ensure()
        if name:
            await import_directory(socket, path, name)
        else:
            await import_archive(socket, path)

    log_to_stderr()
    asyncio.run(import_image())
    if output in ("json", "yaml"):
        print_object({"imported": name or str(path)}, output)
    elif name:
        print_line(f"{name} can be the image of a container on this machine")
    else:
        print_line(
            f"the images in {path} can be used on this machine, by the names they have there"
        )
