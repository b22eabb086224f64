"""Three secured servers: logins, kubeconfigs, executors, logs and snapshots when one fails."""

from __future__ import annotations

import json
import os
import shlex
import signal
import socket
import subprocess
import tempfile
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.access.secured import secure, succeed
from tests.support.cli import Cli, InnerCli
from tests.support.replication.three_machines import ClusteredServer, three_machines
from tests.support.tools import require
from tests.support.users import as_owner, logged_in
from tests.support.waiting import pause, wait_until

from decube.client.kubernetes.kubeconfig import read_client_certificate
from decube.client.rest import RestClient
from decube.client.servers import read_connection_details
from decube.client.tls import ClientTls
from decube.kit.http.connections import BlockingConnection
from decube.peer_files.protocol import PATH

if TYPE_CHECKING:
    from collections.abc import Iterator

CONFIG_MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}}"
JOB = """
name: wait
command: [sh, -c, 'echo begun; until [ -e "$file" ]; do sleep 0.2; done; echo ended']
env_vars: {args: [{name: file, required: true}]}
"""
SORT_JOB = """
name: sort
command: [sh, -c, 'sort "$text" > "$DECUBE_RESULTS/sorted"']
env_vars: {args: [{name: text, type: file}]}
results: [sorted]
"""
EXECUTOR_MACHINE = Cli(reason="an executor has its own token")


class Cluster(NamedTuple):
    servers: tuple[ClusteredServer, ...]

    def log_in(self, user: str) -> Cli:
        """Return the commands of a new user with the role `edit`, who prefers the first server."""
        return logged_in(self.servers[0], "edit", user=user)


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("failover")
    with three_machines(directory, prepare=secure) as servers:
        succeed(logged_in(servers[0], "admin"), "jobs", "create", "-f", "-", typed=JOB)
        yield Cluster(servers)


@pytest.fixture
def cluster(running: Cluster) -> Cluster:
    """Return the cluster, with all servers running and known to each other."""
    for server in running.servers:
        server.ensure_started()
    wait_until(lambda: set(map(count_listed_servers, running.servers)) == {3}, "all are listed")
    return running


def count_listed_servers(server: ClusteredServer) -> int:
    client = RestClient(f"unix:{server.data}/rest.sock", 30)
    return len(read_connection_details(client)["servers"])


def ask_for_files(server: ClusteredServer, identity: str, **body: str) -> int:
    """Return the status for a request with a certificate of the server's data directory."""
    files = server.data / "kubernetes"
    cert, key = (files / f"{identity}.{end}" if identity else None for end in ("crt", "key"))
    context = ClientTls(cacert=files / "ca.crt", cert=cert, key_file=key).context()
    port = server.ports["kubernetes"]
    with closing(BlockingConnection("127.0.0.1", port, timeout_s=30, tls=context)) as connection:
        return connection.request("POST", PATH, json.dumps(body).encode()).status


@contextmanager
def executor(cluster: Cluster, name: str) -> Iterator[list[str]]:
    """Yield the arguments of an executor that is given only the first server."""
    first = cluster.servers[0]
    printed = logged_in(first, "cluster-admin").succeed(
        "access", "tokens", "create", "--executor", name
    )
    arguments = shlex.split(printed)[1:]
    arguments[arguments.index("--server") + 1] = first.rest_address
    with world_readable_directory() as directory:
        user = ["--user", "nobody"] if os.geteuid() == 0 else []
        yield [*arguments, *user, "--data-dir", str(directory / "data")]


@contextmanager
def world_readable_directory() -> Iterator[Path]:
    # The supervisor of a killed executor may still be cleaning up in it.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        Path(name).chmod(0o755)
        yield Path(name)


@contextmanager
def kubeconfig_of(cli: Cli) -> Iterator[Path]:
    """Yield a user's kubeconfig, and stop the relay that kubectl has started for it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{Cli.program().parent}:{os.environ['PATH']}")
        file = Path(succeed(cli, "kubeconfig", "-o", "name").strip())
    variable = json.loads(file.read_text())["users"][1]["user"]["exec"]["env"][0]["value"]
    try:
        yield file
    finally:
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if variable.encode() in (process / "environ").read_bytes():
                    os.kill(int(process.name), signal.SIGKILL)


def kubectl(file: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [require("kubectl"), "--kubeconfig", file, "--cache-dir", file.with_name("cache")]
    return subprocess.run(
        [*command, *arguments], capture_output=True, text=True, check=False, timeout=60
    )


def start_run(cli: Cli, signal_file: Path) -> str:
    """Start a run that ends when a file exists, and wait for its first output."""
    run = (
        succeed(cli, "jobs", "run", "wait", f"file={signal_file}", "-o", "name")
        .strip()
        .rpartition("/")[2]
    )
    wait_until(lambda: "begun" in cli("jobs", "logs", run).stdout, "the job runs")
    return run


def finish_run(cli: Cli, run: str, signal_file: Path) -> None:
    """Let a run end, and check that it was never interrupted."""
    signal_file.touch()

    def status() -> dict[str, Any]:
        return dict(json.loads(cli("jobs", "status", run, "-o", "json").stdout or "{}"))

    wait_until(lambda: status().get("finished_at"), "the run has ended")
    assert (status()["state"], status()["attempt"]) == ("SUCCEEDED", 1)
    wait_until(lambda: cli("jobs", "logs", run).stdout == "begun\nended\n", "the log is complete")


def test_only_servers_read_files_and_only_logs_and_snapshots(cluster: Cluster) -> None:
    first, listing = cluster.servers[0], {"type": "ListFolders", "prefix": "snapshots"}
    files = first.data / "kubernetes"
    certificate, private_key = read_client_certificate(files / "kubeconfig")
    (files / "user.crt").write_bytes(certificate)
    (files / "user.key").write_bytes(private_key)
    statuses = [ask_for_files(first, identity, **listing) for identity in ("server", "user", "")]
    assert statuses == [200, 403, 403]
    for key in ("local-token", "snapshots/../local-token"):
        assert ask_for_files(first, "server", type="Find", key=key) == 400


def test_every_server_has_all_snapshots(cluster: Cluster, tmp_path: Path) -> None:
    roles = ("edit", "edit", "cluster-admin")
    first, second, third = map(logged_in, cluster.servers, roles, strict=True)
    created = succeed(first, "snapshots", "create", "on-first", "-o", "name").strip()
    assert "on-first" in succeed(second, "snapshots", "list")
    succeed(second, "snapshots", "verify", "on-first")
    succeed(third, "snapshots", "download", "on-first", str(tmp_path / "copy.tar"))
    admin = logged_in(cluster.servers[1], "admin")
    succeed(admin, "snapshots", "delete", "on-first", "--yes")
    assert not list((cluster.servers[0].data / "snapshots").iterdir())
    for snapshot in (created, "on-first"):
        for command in (("get", snapshot), ("delete", snapshot, "--yes")):
            assert "a server that is down may have it" in admin("snapshots", *command).stderr
    assert "lost with its machine" in logged_in(cluster.servers[1], "view").succeed("status")
    owner = as_owner(cluster.servers[1], reason="no login applies to etcd and its manager")
    succeed(owner, "kv", "put", "greeting", "hello")
    succeed(owner, "cluster", "status")


def test_files_of_runs_pass_between_servers(cluster: Cluster, tmp_path: Path) -> None:
    """The upload is on the second server, the executor on the first, the download on the third."""
    second, third = logged_in(cluster.servers[1], "edit"), logged_in(cluster.servers[2], "view")
    succeed(logged_in(cluster.servers[1], "admin"), "jobs", "create", "-f", "-", typed=SORT_JOB)
    (tmp_path / "text").write_text("b\na\n")
    with executor(cluster, "sorter") as arguments, EXECUTOR_MACHINE.start(*arguments):
        upload = ("--upload", f"text={tmp_path}/text", "--wait", "-o", "name")
        run = succeed(second, "jobs", "run", "sort", *upload).strip()
    assert succeed(third, "jobs", "download", run, "sorted", "--to", "-") == "a\nb\n"


def test_clients_continue_when_their_server_loses_power(cluster: Cluster) -> None:
    first, second, _ = cluster.servers
    ada = cluster.log_in("ada")
    with executor(cluster, "one") as arguments, kubeconfig_of(ada) as kubeconfig:
        data = Path(arguments[-1])
        with EXECUTOR_MACHINE.start(*arguments):
            earlier = start_run(ada, data.with_name("earlier"))
            finish_run(logged_in(second, "view"), earlier, data.with_name("earlier"))
            run = start_run(ada, data.with_name("done"))
            assert kubectl(kubeconfig, "get", "--raw", "/version").returncode == 0
            first.cut_power()
            wait_until(
                lambda: ada("apply", "-f", "-", typed=CONFIG_MAP % "a").returncode == 0, "a write"
            )
        # The executor was killed, and its only configured server is still dead.
        with EXECUTOR_MACHINE.start(*arguments):
            finish_run(ada, run, data.with_name("done"))
        assert kubectl(kubeconfig, "get", "configmap", "a").returncode == 0
        succeed(ada, "get", "configmap", "a", "--kubeconfig", str(kubeconfig))
        lost = ada("jobs", "logs", earlier).stderr
        assert f"is on server {first.own}, which does not respond" in lost
        assert "jobs.log_location" in lost


@contextmanager
def dropping_packets(*ports: int) -> Iterator[None]:
    """Let ports ignore new connections, as a dead machine does: their queues are full."""
    with ExitStack() as stack:
        for address in (("127.0.0.1", port) for port in ports):
            stack.enter_context(socket.create_server(address, backlog=0))
            stack.enter_context(socket.create_connection(address))
        yield


def log_in_before_growth(cluster: Cluster, user: str) -> Cli:
    """Return a user whose login and `$KUBECONFIG` are from when there was only the first server."""
    first = cluster.servers[0]
    cli = logged_in(first, "edit", user=user)
    only_server = f"127.0.0.1:{first.ports['kubernetes']}"
    kubeconfig = cli.succeed("kubeconfig", "--server", only_server, "-o", "name").strip()
    file = Path(cli.environment["XDG_CONFIG_HOME"]) / "decube/logins.json"
    stored = json.loads(file.read_text())
    stored["servers"][stored["current"]] = [stored["current"]]
    file.write_text(json.dumps(stored))
    return cli.with_variables(KUBECONFIG=kubeconfig)


def test_a_login_outlives_the_server_that_it_names(cluster: Cluster) -> None:
    """With `DECUBE_ADDRESS` and in `doctor` it learned no servers, and `$KUBECONFIG` had one."""
    first, second, _ = cluster.servers
    named = f"https://{first.rest_address}"
    eve, dan, absent = (log_in_before_growth(cluster, user) for user in ("eve", "dan", "absent"))
    addressed = eve.with_variables(DECUBE_ADDRESS=named, KUBECONFIG="")
    addressed.succeed("whoami")
    dan("doctor", "cluster/server")
    first.cut_power()
    wait_until(
        lambda: addressed("apply", "-f", "-", typed=CONFIG_MAP % "c").returncode == 0, "a write"
    )
    assert f"{named} does not respond" in addressed.in_own_process()("jobs", "list").stderr
    with addressed.start("get", "configmap", "c", "--watch", "-o", "name") as watch:
        assert watch.stdout is not None
        assert watch.stdout.readline() == "configmap/c\n"
    assert not dan("get", "configmap", "c").stderr
    assert "ok       cluster/workloads" in dan.succeed("doctor", "cluster/workloads")
    # These ask about one server, so another one must not answer in its place.
    for command in (("health", "--address", named), ("status",), ("replication", "status")):
        assert f"cannot reach {named}:" in addressed(*command).stderr

    # Nothing has told this login of the other servers. One address is enough, without a token.
    assert "decube login --address URL" in absent("whoami").stderr
    absent.succeed("login", "--address", f"https://{second.rest_address}")
    absent.succeed("get", "configmap", "c")

    with dropping_packets(first.ports["rest"], first.ports["kubernetes"]):
        addressed.succeed("get", "configmap", "c")
        with kubeconfig_of(eve) as kubeconfig:
            assert kubectl(kubeconfig, "get", "configmap", "c").returncode == 0


@pytest.mark.slow
def test_clients_leave_a_server_that_hangs(cluster: Cluster) -> None:
    first = cluster.servers[0]
    data = {"DECUBE_NODE_DATA_DIR": str(first.data), "XDG_CONFIG_HOME": f"{first.directory}/home"}
    owner = InnerCli(data | {"KUBECONFIG": ""}, reason="the owner's kubeconfig must fail over too")
    bob = cluster.log_in("bob")
    with (
        executor(cluster, "two") as arguments,
        kubeconfig_of(owner) as kubeconfig,
        EXECUTOR_MACHINE.start(*arguments),
    ):
        done = Path(arguments[-1]).with_name("done")
        run = start_run(bob, done)
        assert kubectl(kubeconfig, "get", "namespaces").returncode == 0
        pause(first.pid)
        try:
            succeed(bob, "apply", "-f", "-", typed=CONFIG_MAP % "b")
            assert kubectl(kubeconfig, "get", "configmap", "b").returncode == 0
            succeed(bob, "get", "configmap", "b", "--kubeconfig", str(kubeconfig))
            # This waits in vain, for longer than the executor's lease.
            assert kubectl(
                kubeconfig, "wait", "--for=delete", "configmap/b", "--timeout=35s"
            ).returncode
            finish_run(bob, run, done)
        finally:
            os.kill(first.pid, signal.SIGCONT)
