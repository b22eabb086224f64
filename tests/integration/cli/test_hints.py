"""The hints of errors work: the tests follow them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from tests.support.cli import InnerCli
from tests.support.node import NodeProcess
from tests.support.replication.replicas import lone_standby
from tests.support.users import as_owner, logged_in, turn_on_access_control

from decube.kit.clock import SystemClock

if TYPE_CHECKING:
    import subprocess
    from pathlib import Path

ON_THE_FILES = "`restore --from` works on the files of the server's machine"
NO_PRIMARY = "a standby without a primary cannot create a token"


def hint_of(done: subprocess.CompletedProcess[str]) -> str:
    """Return the second line on stderr."""
    message, hint = done.stderr.splitlines()
    assert message.startswith("decube: ")
    return hint.strip()


def suggested_commands(hint: str) -> list[list[str]]:
    """Return the arguments of the commands in a hint."""
    return [command.split()[1:] for command in re.findall(r"`(decube [^`]+)`", hint)]


def now() -> str:
    return f"{SystemClock().now():%Y-%m-%dT%H:%M:%S.%fZ}"


def test_the_hint_after_a_restore_in_place_does_not_suggest_an_earlier_revision(
    tmp_path: Path,
) -> None:
    """The hint suggested `--to-revision 2`, which drops the acknowledged writes after it."""
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        cli = as_owner(node, reason=ON_THE_FILES)
        cli("kv", "put", "a", "1")
        assert cli("snapshots", "create", "first").returncode == 0
        cli("kv", "put", "b", "2")
        assert cli("snapshots", "restore", "first", "--yes").returncode == 0
        cli("kv", "put", "c", "3")
        moment = now()
        cli("kv", "put", "d", "4")
        node.stop()
        old = tmp_path / "data"
        restore = ("snapshots", "restore", "--log-dir", str(old), "--data-dir", str(tmp_path / "n"))
        done = cli(*restore, "--from", str(old), "--to-time", moment)
        assert done.returncode == 2
        assert "a snapshot was restored in place" in done.stderr
        assert "--to-revision" not in done.stderr
        # The hint says that the old directory has all writes, and that a later snapshot works.
        assert "the old data directory still has all writes" in hint_of(done)
        node.ensure_started()
        assert cli("kv", "get", "--prefix", "", "--keys-only").stdout.split() == ["a", "c", "d"]
        assert cli("snapshots", "create", "second").returncode == 0
        cli("kv", "put", "e", "5")
        moment = now()
        cli("kv", "put", "f", "6")
        node.stop()
        done = cli(*restore, "--from", str(old), "--to-time", moment)
        assert done.returncode == 0, done.stderr


def test_if_the_log_ends_before_the_requested_time_the_hint_restores_all_of_it(
    tmp_path: Path,
) -> None:
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        cli = as_owner(node, reason=ON_THE_FILES)
        assert cli("snapshots", "create").returncode == 0
        cli("kv", "put", "a", "1")
        node.stop()
    old, new = str(tmp_path / "data"), str(tmp_path / "new")
    restore = ("snapshots", "restore", "--from", old, "--log-dir", old, "--data-dir", new)
    done = cli(*restore, "--to-time", f"{SystemClock().now().year + 1}-01-01T00:00:00Z")
    assert done.returncode == 2
    option = re.match(r"(--to-revision) (\d+) restores everything", hint_of(done))
    assert option is not None, done.stderr
    assert cli(*restore, *option.groups()).returncode == 0


def test_a_standby_without_a_primary_suggests_commands_that_work(tmp_path: Path) -> None:
    """The hint suggested the leader, but there was none."""
    with lone_standby(tmp_path) as standby:
        cli = InnerCli({"DECUBE_ADDRESS": f"http://{standby.rest_address}"}, reason=NO_PRIMARY)
        done = cli("pods", "list")
        assert done.returncode == 8, done.stderr
        commands = suggested_commands(hint_of(done))
        assert ["pods", "list", "--consistency", "local"] in commands
        for command in commands:
            assert cli(*command).returncode == 0, command


def test_the_status_of_a_standby_blames_its_missing_primary(tmp_path: Path) -> None:
    """It said that the standby itself did not respond."""
    with lone_standby(
        tmp_path, DECUBE_ORCHESTRATOR_ENABLED="true", DECUBE_ORCHESTRATOR_ADDRESS="127.0.0.1:0"
    ) as standby:
        done = InnerCli({"DECUBE_ADDRESS": f"http://{standby.rest_address}"}, reason=NO_PRIMARY)(
            "status"
        )
    assert re.search("nodes +unknown: the primary is not connected", done.stdout), done.stdout


def test_a_snapshots_name_is_accepted_instead_of_its_id(tmp_path: Path) -> None:
    """`snapshots restore NAME` did not accept the name that the list shows."""
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        turn_on_access_control(node)
        cli = logged_in(node, "cluster-admin")
        for name in ("one", "two", "two"):
            assert cli("snapshots", "create", name).returncode == 0
        for command in (["get"], ["verify"], ["restore", "--yes"]):
            assert cli("snapshots", *command, "one").returncode == 0, command
        assert cli("snapshots", "download", "one", str(tmp_path / "one.tar")).returncode == 0
        ambiguous = cli("snapshots", "delete", "two", "--yes")
        assert (ambiguous.returncode, ambiguous.stdout) == (2, "")
        first, second = re.findall(r"snap-\S+?(?=,|$)", hint_of(ambiguous))
        assert cli("snapshots", "delete", first, "--yes").returncode == 0
        assert cli("snapshots", "delete", "two", "--yes").stdout == f"snapshot/{second} deleted\n"
        absent = cli("snapshots", "get", "two")
        assert absent.returncode == 3
        assert [cli(*command).returncode for command in suggested_commands(hint_of(absent))] == [0]
        directory, cli = str(tmp_path / "data"), InnerCli(reason=ON_THE_FILES)
        for target, typed in (
            ("a", ["--from", f"{directory}/one"]),
            ("b", ["one", "--from", directory]),
        ):
            done = cli("snapshots", "restore", *typed, "--data-dir", str(tmp_path / target))
            assert done.returncode == 0, done.stderr
        done = cli(
            "snapshots", "restore", "--from", f"{directory}/no", "--data-dir", str(tmp_path / "c")
        )
        assert done.returncode in (2, 3)


def test_a_leases_name_is_accepted_instead_of_its_id(tmp_path: Path) -> None:
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        turn_on_access_control(node)
        cli = logged_in(node, "edit")
        cli("leases", "create", "me", "--name", "leader", "--ttl", "1h")
        for command in ("get", "renew", "delete"):
            assert cli("leases", command, "leader").returncode == 0
        assert cli("leases", "get", "leader").returncode == 3
        assert cli("leases", "delete", "leader", "--ignore-not-found").returncode == 0


def test_a_restore_from_a_downloaded_file_says_to_unpack_it(tmp_path: Path) -> None:
    (file := tmp_path / "backup.tar").touch()
    new = str(tmp_path / "new")
    done = InnerCli(reason=ON_THE_FILES)(
        "snapshots", "restore", "--from", str(file), "--data-dir", new
    )
    assert (done.returncode, "tar -C snapshots" in hint_of(done)) == (2, True)
    # `decube install --restore` shows this hint too, and has no such flag.
    assert "`decube snapshots restore --from-etcd`" in hint_of(done)
