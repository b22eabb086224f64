"""`decube leases run` runs a command only while it holds the lease."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import signal
from contextlib import suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING

import httpx2
import pytest
from tests.support.cli import Cli
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.users import as_owner, logged_in, with_token
from tests.support.waiting import WAIT_S_MAX
from tools.signals import restore_signals

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

# Prints a line when it runs, for the test, and then waits for a signal.
WAIT_FOR_SIGNAL = "echo $DECUBE_LEASE_ID $DECUBE_FENCING_TOKEN $$; sleep 100 & wait"


def first_line(stream: IO[str] | None) -> list[str]:
    """Return the words of the next line. The test's time limit bounds the wait."""
    assert stream is not None
    return stream.readline().split()


def is_free(cli: Cli, name: str) -> bool:
    listed = cli("leases", "list", "--name", name, "-o", "json")
    return json.loads(listed.stdout)["count"] == 0


def is_running(pid: str) -> bool:
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


def run(name: str, script: str, *options: str) -> list[str]:
    return ["leases", "run", "--name", name, *options, "--", "sh", "-c", script]


def test_the_lease_is_released_when_the_command_ends(cli: Cli) -> None:
    script = "echo $DECUBE_LEASE_ID $DECUBE_FENCING_TOKEN; exit 7"
    done = cli(*run("plain", script, "--holder", "me"))
    lease, token = done.stdout.split()
    assert (done.returncode, done.stderr) == (7, "")
    assert lease.startswith("lease-")
    assert is_free(cli, "plain")
    later = cli(*run("plain", script)).stdout.split()
    assert int(later[1]) > int(token)


def test_arguments_after_the_dashes_belong_to_the_command(cli: Cli) -> None:
    typed = ("leases", "run", "--name", "dashes", "--", "printf", "%s.", "--help", "--ttl", "--")
    done = cli(*typed)
    assert (done.returncode, done.stdout) == (0, "--help.--ttl.--."), done.stderr


def test_the_lease_is_renewed_while_the_command_runs(cli: Cli, tmp_path: Path) -> None:
    finish = tmp_path / "finish"
    script = f"echo up; while [ ! -e {finish} ]; do sleep 0.1; done"
    with cli.start(*run("renewed", script, "--ttl", "15s")) as held:
        assert first_line(held.stdout) == ["up"]
        # Another client waits for the lease for longer than the TTL.
        rejected = cli(*run("renewed", "true", "--wait-timeout", "16s"))
        assert rejected.returncode == 4
        assert "waiting" in rejected.stderr
        finish.touch()
        assert held.wait(timeout=WAIT_S_MAX) == 0


def test_a_waiting_client_gets_the_lease_when_the_holder_ends(cli: Cli) -> None:
    with cli.start(*run("queue", WAIT_FOR_SIGNAL)) as first:
        first_line(first.stdout)
        with cli.start(*run("queue", "echo mine")) as second:
            assert second.stderr is not None
            assert "waiting" in second.stderr.readline()
            first.send_signal(signal.SIGTERM)
            assert first_line(second.stdout) == ["mine"]
            assert second.wait(timeout=WAIT_S_MAX) == 0
        assert first.wait(timeout=WAIT_S_MAX) == 128 + signal.SIGTERM


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
def test_the_command_handles_signals_and_sets_the_exit_code(cli: Cli, number: int) -> None:
    script = f"trap 'exit 9' {number}; {WAIT_FOR_SIGNAL}"
    with cli.start(*run("signals", script)) as held:
        first_line(held.stdout)
        held.send_signal(number)
        assert held.wait(timeout=WAIT_S_MAX) == 9
    assert is_free(cli, "signals")


def test_the_command_is_stopped_when_its_lease_is_deleted(cli: Cli) -> None:
    # The command survives SIGTERM, and has a child in the background.
    script = (
        f"trap 'echo SIGTERM' TERM; (trap '' TERM; exec sleep 100) & {WAIT_FOR_SIGNAL}; wait; wait"
    )
    with cli.start(*run("deleted", script, "--ttl", "15s")) as held:
        lease, _, pid = first_line(held.stdout)
        cli("leases", "delete", lease)
        out, errors = held.communicate(timeout=WAIT_S_MAX)
    assert (held.returncode, out) == (124, "SIGTERM\n")
    assert errors == "decube: lost the lease deleted: it has ended; stopping sh\n"
    assert not is_running(pid)


def test_the_command_is_stopped_when_its_lease_loses_the_name(node: NodeProcess) -> None:
    node.ensure_started()
    cli = as_owner(node, reason="with access control, no command can take the name from a lease")
    with cli.start(*run("reused", WAIT_FOR_SIGNAL, "--ttl", "15s")) as held:
        first_line(held.stdout)
        cli.succeed("kv", "del", "/decube/lease-names/reused")
        assert cli("leases", "run", "--name", "reused", "--no-wait", "--", "true").returncode == 0
        _, errors = held.communicate(timeout=WAIT_S_MAX)
    assert held.returncode == 124
    assert errors == "decube: lost the lease reused: its name was taken from it; stopping sh\n"


async def test_without_renewals_the_command_is_stopped_before_the_lease_ends(
    running: NodeProcess,
) -> None:
    logged_in(running, "edit", user="cut")
    token = logged_in(running, "cluster-admin").succeed("access", "tokens", "create", "cut").strip()
    script = with_token(running, token)
    # Created before the lease, because this takes time on a busy machine.
    client = httpx2.AsyncClient(
        base_url=f"http://{running.rest_address}", headers={"authorization": f"Bearer {token}"}
    )
    async with TcpProxy(running.rest_address) as proxy, client:
        process = await asyncio.create_subprocess_exec(
            Cli.program(),
            *run("cut", f"trap 'echo SIGTERM' TERM; {WAIT_FOR_SIGNAL}; wait", "--ttl", "24s"),
            env={**os.environ, **script.environment, "DECUBE_ADDRESS": f"http://{proxy.address}"},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        assert process.stdout is not None
        try:
            lease = (await process.stdout.readline()).split()[0].decode()
            assert (await client.get(f"/api/v1/leases/{lease}")).status_code == 200
            proxy.hold()
            assert await process.stdout.readline() == b"SIGTERM\n"
            assert (await client.get(f"/api/v1/leases/{lease}")).status_code == 200
        finally:
            _, errors = await process.communicate()
    assert process.returncode == 124
    assert b"it could not be renewed in time: http://" in errors


@pytest.mark.requires("Linux")
def test_the_command_ends_when_decube_is_killed(cli: Cli) -> None:
    with cli.start(*run("killed", f"trap '' TERM; {WAIT_FOR_SIGNAL}")) as held:
        _, _, pid = first_line(held.stdout)
        held.kill()
        held.wait()
        while is_running(pid):
            os.sched_yield()


@pytest.mark.filterwarnings("ignore:.*use of forkpty")  # The child only calls exec.
def test_the_command_has_the_terminal_and_receives_ctrl_c(cli: Cli) -> None:
    script = "trap 'echo stopped; exit 5' INT; read word; echo got $word; read word"
    pid, terminal = pty.fork()
    if pid == 0:
        restore_signals()
        os.environ.update(cli.environment)
        program = str(Cli.program())
        os.execv(program, [program, *run("terminal", script)])  # noqa: S606 - as a shell does
    os.write(terminal, b"hello\n")
    seen = b""
    while b"got hello" not in seen:
        seen += os.read(terminal, 1000)
    os.write(terminal, b"\x03")
    while b"stopped" not in seen:
        seen += os.read(terminal, 1000)
    _, status = os.waitpid(pid, 0)
    os.close(terminal)
    assert os.waitstatus_to_exitcode(status) == 5
    assert is_free(cli, "terminal")
