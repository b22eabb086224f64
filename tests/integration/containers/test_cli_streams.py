"""`decube logs`, `exec` and `port-forward` with real containers."""

from __future__ import annotations

import asyncio
import fcntl
import json
import os
import pty
import re
import signal
import socket
import struct
import subprocess
import termios
from contextlib import ExitStack, aclosing, closing, contextmanager, suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import COMMAND_SECONDS_MAX, Cli, InnerCli
from tests.support.effort import tries
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.kubernetes.pod_streams import CommandStreams, execute_command, read_log
from decube.kube.kinds import PODS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

RUNTIMES = ("containerd", pytest.param("simulated", marks=pytest.mark.slow))
SERVERS = "echo one; echo two; echo hello > /tmp/file; httpd -p 80 -h /tmp; exec nc -ll -p 7 -e cat"
WEB = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  selector: {{matchExpressions: [{{key: app, operator: In, values: [web]}}]}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: main
          image: {IMAGE}
          command: [sh, -c, "{SERVERS}"]
          ports: [{{name: http, containerPort: 80}}]
        - {{name: side, image: "{IMAGE}", command: [sh, -c, "echo side; exec sleep 9999"]}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec:
  selector: {{app: web}}
  ports: [{{name: page, port: 8000, targetPort: http}}, {{name: echo, port: 7}}]
"""


@pytest.fixture(scope="module")
def cluster(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with containerd.network.entered(), Cluster(tmp_path_factory.mktemp("cluster")) as running:
        running.ensure_started()
        agent = Agent(running, containerd, "one", "127.0.0.1")
        running.agents.append(agent)
        agent.start()
        yield running
        agent.stop()
        containerd.remove_pods()


@pytest.fixture(scope="module")
def cli(cluster: Cluster) -> InnerCli:
    return logged_in(cluster, "edit", "default")


@pytest.fixture(scope="module")
def web(cluster: Cluster, cli: InnerCli) -> str:
    """Return the name of the pod of the Deployment and Service `web`."""
    assert cli("apply", "-f", "-", typed=WEB).returncode == 0
    assert cli("rollout", "status", "deploy/web").returncode == 0
    (name,) = (name for name in cluster.objects.list(PODS) if name.startswith("web-"))
    listens = ("exec", name, "--", "sh", "-c", "netstat -ltn | grep -q ':7 '")
    wait_until(lambda: cli(*listens).returncode == 0, "the servers listen")
    return name


def test_logs_are_selected_as_in_kubectl(cli: InnerCli, web: str) -> None:
    done = cli("logs", "deploy/web")
    assert done.stdout == "one\ntwo\n"
    assert "-c selects side" in done.stderr
    assert cli("logs", web, "--tail", "1", "--since", "1h").stdout == "two\n"
    assert cli("logs", web, "--since-time", "2999-01-01T00:00:00Z").stdout == ""
    assert re.fullmatch(r"20\S+Z side\n", cli("logs", "svc/web", "-c=side", "--timestamps").stdout)
    assert cli("logs", "-l", "app=web", "--all-containers", "--prefix").stdout.splitlines() == [
        f"[pod/{web}/main] one",
        f"[pod/{web}/main] two",
        f"[pod/{web}/side] side",
    ]


@pytest.mark.parametrize(
    ("command", "code", "message"),
    [
        ("logs web", 3, "deploy/web would name a Deployment"),
        ("logs deploy/web -c db", 2, "its containers are: main, side"),
        ("logs deploy/web -c main -p", 3, "previous terminated container"),
        ("logs ns/default", 2, "namespace/default does not select pods"),
        ("logs -l app=none", 0, "there are no pods with app=none"),
        ("exec deploy/web", 2, "the command is missing"),
        ("exec deploy/web -- /absent", 1, "/absent"),
        ("port-forward svc/web 81", 2, "its TCP ports are: 8000 (page), 7 (echo)"),
        ("port-forward deploy/web 1:70000", 2, "is not PORT, LOCAL:PORT or :PORT"),
    ],
)
@pytest.mark.usefixtures("web")
def test_mistakes_are_explained(cli: InnerCli, command: str, code: int, message: str) -> None:
    done = cli(*command.split())
    assert (done.returncode, done.stdout) == (code, ""), done.stderr
    assert message in done.stderr


def test_a_silent_log_opens_before_its_first_line(cluster: Cluster, web: str) -> None:
    """Clients limit the wait for the status of a stream."""

    async def open_log() -> bytes:
        query = {"container": "side", "follow": "true", "tailLines": "0"}
        with closing(KubernetesClient(load_client_config(cluster.kubeconfig))) as api:
            async with aclosing(read_log(api, ("default", web), query)) as chunks:
                return await anext(chunks)

    assert asyncio.run(open_log()) == b""


def test_a_log_is_followed_until_its_container_ends(cluster: Cluster, cli: InnerCli) -> None:
    script = "echo first; mkfifo /tmp/pipe; cat /tmp/pipe"
    cluster.run_pod("once", "sh", "-c", script, restartPolicy="Never")
    cluster.wait_for_ready_pods("once")
    with cli.start("logs", "-f", "once") as logs:
        assert logs.stdout is not None
        assert logs.stdout.readline() == "first\n"
        cli(
            "exec", "once", "--", "sh", "-c", "until [ -p /tmp/pipe ]; do :; done; id -u >/tmp/pipe"
        )
        assert logs.communicate(timeout=COMMAND_SECONDS_MAX) == ("0\n", "")
        assert logs.returncode == 0
    cluster.wait_for_phase("once", "Succeeded")
    assert "its phase is Succeeded" in cli("exec", "once", "--", "true").stderr


def test_a_command_has_its_own_output_and_exit_code(cli: InnerCli, web: str) -> None:
    """The agent dropped empty arguments, also those of kubectl."""
    script = 'echo "$@"; echo bad >&2; exit 7'
    done = cli("exec", web, "-c", "side", "--", "sh", "-c", script, "sh", "--help", "", "ü &")
    assert (done.returncode, done.stdout, done.stderr) == (7, "--help  ü &\n", "bad\n")


def test_input_reaches_a_command_with_its_end(cli: InnerCli, web: str, tmp_path: Path) -> None:
    content = os.urandom(8 << 20)
    (tmp_path / "input").write_bytes(content)
    with (tmp_path / "input").open("rb") as file:
        done = subprocess.run(
            [Cli.program(), "exec", "-i", web, "--", "cat"],
            stdin=file,
            env={**os.environ, **cli.environment},
            capture_output=True,
            timeout=COMMAND_SECONDS_MAX,
            check=False,
        )
    assert done.returncode == 0, done.stderr
    assert done.stdout == content


@pytest.mark.effort
def test_a_command_may_end_before_its_input(cluster: Cluster, web: str) -> None:
    """Unread input made the sockets reset, which sometimes discarded the exit code."""

    async def endless_input() -> AsyncIterator[bytes]:
        while True:
            yield b"y\n" * 32_768
            await asyncio.sleep(0)

    async def run_commands() -> None:
        api = KubernetesClient(load_client_config(cluster.kubeconfig))
        # containerd reports no exit while it is blocked on a full input pipe, so `cat` empties it.
        drain = "exec 3<&0; cat <&3 >/dev/null 2>&1 &"
        command = ["sh", "-c", f"{drain} head -c 300000 /dev/zero; exit 3"]
        with closing(api):
            for _ in range(tries(quick=1, slow=30)):
                output = bytearray()
                streams = CommandStreams(stdout=output.extend, stderr=print, stdin=endless_input())
                code = await execute_command(api, ("default", web), "side", command, streams)
                assert (code, len(output)) == (3, 300_000)

    asyncio.run(run_commands())


def test_a_terminal_is_raw_follows_the_window_and_is_reset(cli: InnerCli, web: str) -> None:
    ours, theirs = pty.openpty()
    before = termios.tcgetattr(theirs)

    def resize(lines: int, columns: int) -> None:
        fcntl.ioctl(ours, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))

    def read_until(text: bytes) -> None:
        shown = bytearray()

        def is_shown() -> bool:
            with suppress(BlockingIOError):
                shown.extend(os.read(ours, 4096))
            assert process.poll() is None
            return text in shown

        try:
            wait_until(is_shown, f"the terminal shows {text!r}")
        except AssertionError as error:
            error.add_note(f"it ends with {shown[-500:]!r}")
            raise

    os.set_blocking(ours, False)
    resize(30, 100)
    script = "trap 'exit 3' INT; while :; do stty size; sleep 0.1; done"
    with subprocess.Popen(
        [Cli.program(), "exec", "-it", web, "--", "sh", "-c", script],
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        env={**os.environ, **cli.environment},
    ) as process:
        try:
            read_until(b"30 100")
            resize(40, 120)
            process.send_signal(signal.SIGWINCH)
            read_until(b"40 120")
            os.write(ours, b"\x03")
            assert process.wait(COMMAND_SECONDS_MAX) == 3
            assert termios.tcgetattr(theirs) == before
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


@contextmanager
def connect(address: str) -> Iterator[socket.socket]:
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), COMMAND_SECONDS_MAX) as connection:
        yield connection


def test_ports_of_a_service_carry_many_connections_at_once(cli: InnerCli, web: str) -> None:
    with cli.start("port-forward", "svc/web", ":page", ":7", "-o", "json") as forward:
        assert forward.stdout is not None
        shown = json.loads(forward.stdout.readline())
        assert shown["pod"] == web
        addresses = {port["port"]: port["address"] for port in reversed(shown["ports"])}
        with ExitStack() as stack:
            connections = []
            for number in range(40):
                connections.append(stack.enter_context(connect(addresses[7])))
                connections[-1].sendall(bytes([number]))
                assert connections[-1].recv(1) == bytes([number])
            with connect(addresses[80]) as page, page.makefile("rb") as response:
                page.sendall(b"GET /file HTTP/1.0\r\n\r\n")
                assert response.read().endswith(b"\r\n\r\nhello\n")
            for number, connection in enumerate(connections):
                connection.sendall(bytes([100 + number]))
            assert [connection.recv(1)[0] for connection in connections] == [*range(100, 140)]
        taken = cli("port-forward", web, f"{addresses[7].rpartition(':')[2]}:7")
        assert (taken.returncode, "address already in use" in taken.stderr) == (2, True)


def test_forwarding_outlives_failed_connections_but_not_the_pod(
    cluster: Cluster, cli: InnerCli
) -> None:
    cluster.run_pod("endless", "nc", "-ll", "-p", "19", "-e", "yes")
    cluster.wait_for_ready_pods("endless")
    with cli.start("port-forward", "endless", ":19", ":81", "--bind", "127.0.0.1") as forward:
        assert forward.stdout is not None
        assert forward.stderr is not None
        endless, closed = (forward.stdout.readline().split()[2] for _ in range(2))
        with connect(closed) as connection:
            assert connection.recv(1) == b""
        assert "a connection to port 81 failed" in forward.stderr.readline()
        for _ in range(3):  # each leaves unread data behind
            with connect(endless) as connection:
                assert connection.recv(2, socket.MSG_WAITALL) == b"y\n"
        cluster.delete_pods("endless")
        assert forward.wait(COMMAND_SECONDS_MAX) == 7
        assert "the connection to pod endless is lost" in forward.stderr.read()


def test_pods_containers_and_ports_are_completed(cli: InnerCli, web: str) -> None:
    def complete(*words: str) -> list[str]:
        return cli("__complete", "words", *words).stdout.split()

    assert complete("logs", "-f", "we") == [web]
    assert complete("exec", "-it", "dep") == complete("exec", "deployment/") == ["deployment/web"]
    assert complete("logs", "deploy/web", "-c", "") == ["main", "side"]
    assert complete("port-forward", "svc/web", "") == ["8000", "7"]


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_log_is_followed_across_a_restart(cluster: Cluster, cli: InnerCli, end: str) -> None:
    """`decube logs -f` ended with the server."""
    script = "echo first; until [ -e /tmp/end ]; do sleep 0.1; done; echo last"
    cluster.run_pod(end, "sh", "-c", script, restartPolicy="Never")
    cluster.wait_for_ready_pods(end)
    with cli.start("logs", "-f", end) as logs:
        assert logs.stdout.readline() == "first\n"
        getattr(cluster, end)()
        cluster.ensure_started()
        touch = ("exec", end, "--", "sh", "-c", "touch /tmp/end")
        wait_until(lambda: cli(*touch).returncode == 0, "the agent has connected again")
        assert (logs.communicate(timeout=COMMAND_SECONDS_MAX)[0], logs.returncode) == ("last\n", 0)


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["server", "agent"])
def test_a_command_that_breaks_off_fails(
    cluster: Cluster, cli: InnerCli, web: str, lost: str
) -> None:
    """Over SPDY, `kubectl exec` exited with 0."""
    wait_until(lambda: cli("exec", web, "--", "true").returncode == 0, "the agent is connected")
    command = ("exec", web, "--", "sh", "-c", "echo started; exec sleep 60")
    spdy = cluster.client_environment() | {"KUBECTL_REMOTE_COMMAND_WEBSOCKETS": "false"}
    with (
        subprocess.Popen(
            [require("kubectl"), *command], env=spdy, stdout=subprocess.PIPE, text=True
        ) as kubectl,
        cli.start(*command) as own,
    ):
        assert kubectl.stdout is not None
        assert kubectl.stdout.readline() == own.stdout.readline() == "started\n"
        if lost == "server":
            cluster.kill()
            cluster.ensure_started()
        else:
            cluster.agents[0].stop()
            cluster.agents[0].start()
        assert "may still run" in own.communicate(timeout=COMMAND_SECONDS_MAX)[1]
        assert (kubectl.wait(COMMAND_SECONDS_MAX), own.returncode) == (1, 7)
