"""`decube dev` with simulated nodes: its command, its directories, and its end."""

from __future__ import annotations

import json
import os
import signal
import socket
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli, InnerCli
from tests.support.dev import descendants, is_running
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.waiting import wait_until

from decube.cli.dev.directory import temporary_directory

if TYPE_CHECKING:
    import subprocess

ANY_PORTS = [
    f"--set={key}=127.0.0.1:0"
    for key in (
        "api.rest.address",
        "api.grpc.address",
        "node.listen_address",
        "orchestrator.address",
    )
]
LAUNCHER = Cli(reason="it starts a server")


def read_description(dev: subprocess.Popen[str]) -> dict:
    line = dev.stdout.readline()
    assert line, dev.stderr.read()
    return json.loads(line)


def test_kill_leaves_nothing_running_and_the_next_start_cleans_up(tmp_path: Path) -> None:
    with LAUNCHER.start("dev", "--temporary", "-o", "json", "--", "sleep", "600") as killed:
        cluster = read_description(killed)
        decube = InnerCli(cluster["environment"], reason="`decube dev` has no logins")
        job = tmp_path / "job.json"
        job.write_text('{"name": "stay", "command": ["sleep", "600"], "on_lost": "keep"}')
        assert decube("jobs", "create", "-f", str(job)).returncode == 0
        assert decube("jobs", "run", "stay").returncode == 0
        wait_until(lambda: "RUNNING" in decube("jobs", "runs").stdout, "the job runs")
        parts = descendants(killed.pid)
        killed.kill()
    assert not cluster["address"].endswith(":8080"), "a temporary cluster has free ports"
    assert len(parts) == 6, "server, simulation, executor, supervisor, job and command"
    wait_until(lambda: not any(map(is_running, parts)), "all parts have ended")

    # These variables are for another cluster.
    other = {"DECUBE_TOKEN": "other", "DECUBE_STORE_BACKEND": "etcd", "DECUBE_CONFIG": "/missing"}
    script = (
        'trap "exit 42" TERM; echo "${DECUBE_TOKEN-none} $KUBECONFIG"; while sleep .1; do :; done'
    )
    cli = Cli(other, reason="it starts a server")
    with cli.start("dev", "--temporary", "--", "sh", "-c", script) as dev:
        token, kubeconfig = dev.stdout.readline().split()
        assert token == "none"  # noqa: S105 - its absence
        assert not Path(cluster["directory"]).exists()
        dev.terminate()
        assert dev.wait(60) == 42
    assert not Path(kubeconfig).parents[2].exists()


def test_a_temporary_cluster_leaves_the_files_of_a_running_one() -> None:
    with temporary_directory(lambda _: None) as first, temporary_directory(lambda _: None):
        assert first.exists()


def test_busy_ports_are_replaced_and_a_failed_part_ends_the_cluster(tmp_path: Path) -> None:
    network = LoopbackOnly()
    decube = Cli({"XDG_STATE_HOME": str(tmp_path)}, reason="it starts a server")
    with (
        network.entered(),
        socket.create_server(("127.0.0.1", 8080)),
        decube.start("dev", "--simulated") as dev,
    ):
        network.close()
        banner = "".join(iter(dev.stdout.readline, "Stop: Ctrl-C\n"))
        assert "free ones instead of 8080, which other programs use" in banner
        assert "export DECUBE_ADDRESS=http://127.0.0.1:" in banner
        cli = InnerCli(reason="`decube dev` has no logins")
        assert cli(*banner.partition("Try:")[2].split()[1:]).returncode == 0
        server = json.loads((tmp_path / "decube-dev/server/node.json").read_text())
        os.kill(server["pid"], signal.SIGKILL)
        assert dev.wait(60) == 7
        assert "the server has ended by signal 9" in dev.stderr.read()
    assert not any(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        ("--nodes 0", 2, "--nodes must be from 1 to"),
        ("--real --simulated", 2, "either --real or --simulated"),
        ("--real --nodes 2", 2, "--real has one node"),
        ("--temporary --data-dir x", 2, "either --temporary or --data-dir"),
        ("--simulated --set node.data_dir=x", 2, "sets node.data_dir itself"),
        ("--simulated --set node.idd=x", 2, "did you mean node.id"),
        ("--simulated --data-dir .", 2, "has files that are not from `decube dev`, such as mine"),
        ("--simulated --data-dir mine", 22, "cannot use"),
        ("--temporary -- no-such-command", 127, "there is no such command"),
        ("--temporary -- ./mine", 126, "permission denied"),
        ("--temporary --set api.rest.address=127.0.0.1:BUSY", 21, "the port is taken"),
    ],
)
def test_invalid_options_change_nothing(
    arguments: str, code: int, message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine").touch()
    with socket.create_server(("127.0.0.1", 0)) as busy:
        words = arguments.replace("BUSY", str(busy.getsockname()[1])).split()
        done = Cli({"XDG_STATE_HOME": str(tmp_path)}, reason="it starts a server")("dev", *words)
    assert (done.returncode, message in done.stderr) == (code, True), done.stderr
    assert [entry.name for entry in tmp_path.iterdir()] == ["mine"]


@pytest.mark.slow
def test_kept_data_survives_and_unused_nodes_are_deleted(tmp_path: Path) -> None:
    start = ("dev", "--simulated", "--demo", "--data-dir", str(tmp_path / "kept"), *ANY_PORTS)
    scale = "decube scale deployment/hello --replicas 1"
    first = LAUNCHER(*start, "--nodes", "3", "--", *scale.split())
    assert first.returncode == 0, first.stderr
    second = LAUNCHER(*start, "--", "decube", "get", "nodes,deployments", "-o", "json")
    node, deployment = json.loads(second.stdout)["items"]
    assert (node["metadata"]["name"], deployment["spec"]["replicas"]) == ("simulated-0", 1)


@pytest.mark.slow
def test_several_temporary_clusters_run_at_once() -> None:
    with ExitStack() as running:
        devs = [
            running.enter_context(
                LAUNCHER.start("dev", "--temporary", "-o", "json", "--nodes", count)
            )
            for count in "1234"
        ]
        for count, dev in enumerate(devs, start=1):
            cli = InnerCli(
                read_description(dev)["environment"], reason="`decube dev` has no logins"
            )
            nodes = cli("get", "nodes", "-o", "name")
            assert len(nodes.stdout.split()) == count
        for dev in devs:
            dev.terminate()
            assert dev.wait(60) == 0


@pytest.mark.slow
def test_ctrl_c_reaches_the_command_once_while_the_cluster_runs() -> None:
    program = (
        "import signal, subprocess\n"
        "signal.pthread_sigmask(signal.SIG_BLOCK, [2]); print('waiting', flush=True)\n"
        "signal.sigwait([2]); subprocess.run(['decube', 'get', 'nodes'], check=True)\n"
        "raise SystemExit(10 + len(signal.sigpending()))"
    )
    arguments = ("dev", "--temporary", "--", "python3", "-c", program)
    code, shown = LAUNCHER.on_a_terminal(*arguments, typed="\x03", after="waiting")
    assert (code, "simulated-0" in shown) == (10, True), shown
