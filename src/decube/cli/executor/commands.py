"""`decube executor`: runs jobs on this machine for a server."""

import dataclasses
from pathlib import Path
from typing import Annotated, Any, Literal

from cyclopts import App, Parameter

from decube.cli.arguments import parse_key_value_pairs
from decube.cli.executor.start import build_executor_options, run_executor_until_signal
from decube.cli.options import Address, CaFingerprint, Credentials, Output, Timeout
from decube.cli.parsing.child_process import Service
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.output import print_line, print_object

app = App(name="executor", help="Run jobs on this machine for a server.", version_flags=[])
app.command("decube.cli.executor.listing:list_executors", name="list")
app.command("decube.cli.executor.listing:remove_executors", name="remove")
app.command("decube.cli.executor.labels:app", name="labels")


@Parameter(name="*")
@dataclasses.dataclass(frozen=True, kw_only=True)
class ServerFlags(Credentials):
    """The flags for the executor's server and credentials."""

    server: Annotated[Address, Parameter(name=["--server", "--address"])] = ""
    ca_fingerprint: CaFingerprint = ""
    token: Annotated[str, Parameter(help="The token itself.", group="Connection"), ALLOW_EMPTY] = ""
    timeout: Annotated[Timeout | None, Parameter(group="Connection")] = None


@Parameter(name="*", group="Kubernetes")
@dataclasses.dataclass(frozen=True, kw_only=True)
class KubernetesFlags:
    """The flags that select the cluster for `--runtime kubernetes`."""

    kubeconfig: Annotated[
        str, Parameter(help="The file with credentials; by default that of kubectl, or the pod's.")
    ] = ""
    context: Annotated[str, Parameter(help="A context of that file."), ALLOW_EMPTY] = ""
    namespace: Annotated[str, Parameter(help="The namespace of the jobs."), ALLOW_EMPTY] = ""
    service_account: Annotated[
        str, Parameter(help="The service account of the jobs."), ALLOW_EMPTY
    ] = ""
    annotation: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="KEY=VALUE for the jobs' pods; can be repeated."),
    ] = ()


Name = Annotated[
    str, Parameter(help="The executor's name; by default that of this machine."), ALLOW_EMPTY
]
DataDir = Annotated[
    Path | None,
    Parameter(
        help="The directory of its jobs; by default /var/lib/decube-executor/NAME for root, else "
        "~/.local/state/decube-executor/NAME."
    ),
]
ConfigFile = Annotated[
    Path | None,
    Parameter(help="Octavius' executor_config.json; by default the one in this directory."),
]
Socket = Annotated[
    Path | None,
    Parameter(help="The socket of containerd; by default the one that `decube agent` would use."),
    ALLOW_EMPTY,
]
Isolation = Annotated[
    Literal["job", "namespace", "none"] | None,
    Parameter(
        help="job (the default) keeps secrets from all other jobs; with namespace, global jobs "
        "share /tmp and a home; with none, jobs read each other's secrets, and it serves at most "
        "one team."
    ),
]
Network = Annotated[
    Literal["pod", "host"],
    Parameter(help="Containers have their own network, or that of this machine."),
]
RegistriesFile = Annotated[
    Path | None,
    Parameter(help="Mirrors, credentials and CAs; by default /etc/decube/registries.yaml."),
    ALLOW_EMPTY,
]


@app.command(name="start")
def start_executor(
    *,
    name: Name = "",
    label: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="KEY=VALUE that jobs can require; can be repeated."),
    ] = (),
    capacity: Annotated[
        int | None, Parameter(help="The number of jobs that run at once; by default 10.")
    ] = None,
    runtime: Annotated[
        Literal["process", "container", "kubernetes", "simulated"] | None,
        Parameter(
            help="process (the default) starts commands; container starts images with containerd; "
            "kubernetes starts them on a cluster; simulated starts nothing, for load tests."
        ),
    ] = None,
    containerd: Socket = None,
    registries: RegistriesFile = None,
    network: Network = "pod",
    count: Annotated[
        int | None, Parameter(help="The number of simulated executors in this process.")
    ] = None,
    user: Annotated[
        str, Parameter(help="The user of the jobs. Root must give one."), ALLOW_EMPTY
    ] = "",
    isolation: Isolation = None,
    data_dir: DataDir = None,
    grace: Annotated[
        Timeout | None,
        Parameter(help="The time for running jobs to finish after SIGTERM; by default 1m."),
    ] = None,
    config: ConfigFile = None,
    cluster: KubernetesFlags = KubernetesFlags(),
    connection: ServerFlags = ServerFlags(),
) -> Service:
    """Run jobs until SIGTERM or Ctrl-C.

    The executor connects to the server; the server never connects to it. On the
    server's machine, its owner needs no token. The first signal lets running jobs
    finish, the second one stops them. If its server fails, it continues with another
    one of --server, or one that it has learned from them, and keeps its jobs.

    For example:

        decube executor start
        decube executor start --server HOST:8080 --token TOKEN --label zone=a
        decube executor start --server A:8080,B:8080,C:8080 --cacert ca.pem
        decube executor start --user nobody --capacity 4
        decube executor start --runtime container
    """
    flags: dict[str, Any] = {
        "name": name,
        "labels": parse_key_value_pairs("label", label),
        "capacity": capacity,
        "runtime": runtime,
        "containerd": containerd,
        "registries": registries,
        "network": network,
        "count": count,
        "user": user,
        "isolation": isolation,
        "data_dir": data_dir,
        "grace_s": None if grace is None else grace.seconds,
        "config": config,
        **_cluster_options(cluster),
        **_server_options(connection),
    }
    return Service(run_executor_until_signal, flags)


@app.command
def register(
    *,
    name: Name = "",
    config: ConfigFile = None,
    connection: ServerFlags = ServerFlags(),
    output: Output = "table",
) -> None:
    """Check that the server accepts this executor, without running jobs.

    `decube executor start` registers by itself.

    For example:

        decube executor register --server HOST:8080 --token TOKEN
    """
    from decube.jobs.executor.main import check_access

    options = build_executor_options(
        {"name": name, "config": config, **_server_options(connection)}
    )
    check_access(options)
    if output in ("json", "yaml"):
        print_object({"name": options.name, "server": options.server}, output)
    else:
        print_line(f"executor/{options.name} registered")


def _server_options(connection: ServerFlags) -> dict[str, Any]:
    return {
        "server": connection.server,
        "cacert": connection.cacert,
        "ca_fingerprint": connection.ca_fingerprint,
        "cert": connection.cert,
        "key_file": connection.key_file,
        "token": connection.token,
        "token_file": connection.token_file,
        "timeout_s": None if connection.timeout is None else connection.timeout.seconds,
    }


def _cluster_options(cluster: KubernetesFlags) -> dict[str, Any]:
    return {
        "kubeconfig": cluster.kubeconfig,
        "context": cluster.context,
        "namespace": cluster.namespace,
        "service_account": cluster.service_account,
        "annotations": parse_key_value_pairs("annotation", cluster.annotation),
    }
