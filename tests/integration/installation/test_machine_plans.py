"""The commands of machine plans with a real server. The test reports in the machines' place.

No updater runs here, so nothing is upgraded or rebooted: `test_all_machines.py` does that in a lab.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import InnerCli
from tests.support.installation.signing import Signer, write_checksums
from tests.support.installation.small_releases import write_small_release
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Teams
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.installation.layout import Installation, Layout
from decube.installation.release_keys import read_key_options
from decube.installation.server_list import read_server_state
from decube.installation.updater.connection import ClusterConnection
from decube.installation.updater.offer import describe_files
from decube.installation.updater.upgrading import check_trust
from decube.machine_updates import PLAN_PATH
from decube.machine_updates.types import Order, Report, Result

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

NAME = "only"


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    with Orchestrator(tmp_path_factory.mktemp("server"), DECUBE_NODE_ID=NAME) as server:
        server.ensure_started()
        yield Teams(server)


@pytest.fixture
def machine(teams: Teams, tmp_path: Path) -> ClusterConnection:
    """Return the connection of a machine that is only a server."""
    layout = Layout(tmp_path)
    layout.server_data.parent.mkdir(parents=True)
    layout.server_data.symlink_to(teams.server.directory / "data")
    return ClusterConnection(layout, Installation(name=NAME, host="", roles=("server",)))


def run(teams: Teams, *arguments: str) -> Any:  # noqa: ANN401 - decoded JSON
    return json.loads(teams.run(*arguments, "-o", "json"))


def serve(machine: ClusterConnection, *results: Result) -> tuple[list[str], list[bytes]]:
    """Respond to the next orders, and return their steps and the files of the first one."""

    async def next_order() -> Order:
        while True:
            if order := (await machine.exchange(Report())).order:
                return order
            await asyncio.sleep(0.05)

    async def respond() -> tuple[list[str], list[bytes]]:
        steps: list[str] = []
        contents = [
            b"".join([await machine.read_chunk(file, index) for index in range(file.chunks)])
            for file in (await asyncio.wait_for(next_order(), 60)).work.files
        ]
        for result in results:
            order = await asyncio.wait_for(next_order(), 60)
            await machine.exchange(Report(order_id=order.id, result=result, message="the \a cause"))
            steps.append(order.step)
        machine.close()
        return steps, contents

    return asyncio.run(respond())


def test_releases_reach_the_machine_and_a_failure_stops_the_plan(
    teams: Teams, machine: ClusterConnection, tmp_path: Path
) -> None:
    key = run(teams, "upgrade", "--create-key", str(tmp_path / "key"))["secret_file"]
    files = [write_small_release(tmp_path, name, padding=os.urandom(1 << 21)) for name in "ab"]
    cli = teams.cli
    with cli.start("upgrade", *map(str, files), "--all", "--sign-key", key) as command:
        steps, contents = serve(machine, "succeeded", "failed")
        output, _ = command.communicate(timeout=60)
    assert (steps, contents) == (["prepare", "apply"], [file.read_bytes() for file in files])
    assert command.returncode == 7
    assert "only: the \\x07 cause" in output
    problems = teams.server.get_from_rest_port("/api/v1/problems").json()
    assert "machine-plans" in problems["hidden_sources"]

    with cli.start("upgrade", "--all", "--resume") as command:
        assert serve(machine, *["succeeded"] * 3)[0] == ["prepare", "apply", "check"]
        command.communicate(timeout=60)
    assert command.returncode == 0
    assert run(teams, "upgrade", "--all", "--status")["machines"][0]["state"] == "done"


def test_a_restore_does_not_restart_a_plan(teams: Teams, machine: ClusterConnection) -> None:
    with teams.cli.start("nodes", "reboot", "--all", "--yes") as command:
        serve(machine, "succeeded")
        snapshot = run(teams, "snapshots", "create", "during")
        serve(machine, "succeeded", "succeeded")
        command.communicate(timeout=60)
    assert command.returncode == 0
    run(teams, "snapshots", "restore", snapshot["id"], "--yes")
    plan = run(teams, "nodes", "reboot", "--status")
    assert (plan["state"], plan["reason"]) == ("stopped", "a restore has set the store back")
    assert run(teams, "nodes", "reboot", "--cancel")["state"] == "cancelled"


def test_the_rotation_of_etcds_ca_waits_for_a_plan(tmp_path: Path) -> None:
    """Both restart servers, and could have stopped two of three at once."""
    with Orchestrator(tmp_path, DECUBE_STORE_BACKEND="auto", DECUBE_NODE_ID=NAME) as server:
        server.ensure_started()
        own = Teams(server)

        def rotation() -> str:
            keys = run(own, "keyring", "status")["keys"]
            return str(next(key for key in keys if key["name"] == "etcd-ca"))

        with own.cli.start("nodes", "reboot", "--all", "--yes") as command:
            status = partial(own.cli, "nodes", "reboot", "--status")
            wait_until(lambda: "preparing" in status().stdout, "the plan runs", 60)
            run(own, "keyring", "rotate", "etcd-ca", "--no-wait")
            wait_until(lambda: "waits for the reboot" in rotation(), "the rotation waits")
            state = read_server_state(tmp_path / "data")
            assert state is not None
            assert not state.other_peer_secret
            run(own, "nodes", "reboot", "--cancel")
            command.communicate(timeout=60)
        wait_until(lambda: "'done'" in rotation(), "the rotation ends", 60)


def test_machines_report_only_for_themselves_and_users_have_no_access(teams: Teams) -> None:
    member = teams.add("shop")
    token = run(teams, "access", "tokens", "create", "--executor", "worker")["token"]
    executor, request = member._replace(token=token), {"work": {"action": "reboot"}}
    assert executor.send("POST", f"{PLAN_PATH}/machines/worker", {}).is_ok
    for user in (member, executor):
        assert user.send("POST", f"{PLAN_PATH}/machines/{NAME}", {}).is_denied()
        assert user.send("POST", PLAN_PATH, request).is_denied()
        assert user.send("POST", f"{PLAN_PATH}/resume", {"id": "any"}).is_denied()
        assert user.send("PUT", f"{PLAN_PATH}/files/{'0' * 64}/0", {}).is_denied()
        assert user.send("GET", PLAN_PATH).is_denied()
    assert member.send("GET", f"{PLAN_PATH}/files/{'0' * 64}/0").is_denied()


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("nodes reboot", "either the names of machines or --all"),
        ("nodes reboot --all", "--yes is required"),
        ("nodes reboot other --yes", "has no machine other"),
        ("nodes reboot only --resume", "only one of"),
        ("upgrade --status", "need --all"),
        ("upgrade --all --dry-run", "--dry-run needs the file of a release"),
        ("upgrade file --all --force", "do not go with --all"),
        ("upgrade --all --rollback --batch-size 0", "from 1 to"),
    ],
)
def test_wrong_commands_start_nothing(teams: Teams, arguments: str, error: str) -> None:
    done = teams.cli(*arguments.split())
    assert done.returncode == 2
    assert error in done.stderr


def test_keys_and_signatures_are_those_of_minisign(tmp_path: Path) -> None:
    archive, publisher = write_small_release(tmp_path, "a"), Signer(tmp_path)
    write_checksums(archive)
    publisher.sign(tmp_path)
    for sign_key in (None, publisher.secret_file):
        check_trust(*describe_files([archive], sign_key), read_key_options([publisher.key]))

    key = tmp_path / "own"
    InnerCli(reason="it needs no server").succeed("upgrade", "--create-key", str(key))
    (file,) = describe_files([archive], key)
    (tmp_path / "list").write_bytes(file.checksums)
    (tmp_path / "list.minisig").write_bytes(file.signature)
    for options in (("-V", "-p", f"{key}.pub"), ("-S", "-s", key), ("-V", "-p", f"{key}.pub")):
        command = [require("minisign"), *options, "-m", tmp_path / "list"]
        subprocess.run(command, capture_output=True, check=True)
