"""`decube kv` finds the server's etcd port through its REST address."""

from __future__ import annotations

import json
from select import select
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli, press_ctrl_c
from tests.support.replication.replicas import lone_standby
from tests.support.users import logged_in

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess

pytestmark = pytest.mark.role("view")


def test_put_get_and_delete_a_key(cli: InnerCli) -> None:
    assert cli("kv", "put", "life", "one").stdout == "OK\n"
    assert cli("kv", "put", "life", "--", "-2", "--prev-kv").returncode == 2
    assert cli("kv", "put", "life", "two", "--prev-kv").stdout == "OK\nlife\none\n"
    assert cli("kv", "get", "life").stdout == "life\ntwo\n"
    (kv,) = json.loads(cli("kv", "get", "life", "-o", "json").stdout)["kvs"]
    assert (kv["key"], kv["value"], kv["version"]) == ("life", "two", 2)
    old = cli("kv", "get", "life", "--rev", str(kv["create_revision"]))
    assert old.stdout == "life\none\n"
    assert cli("kv", "del", "life").stdout == "1\n"
    assert cli("kv", "get", "life").returncode == 3
    assert cli("kv", "del", "life").stdout == "0\n"


def test_a_refused_connection_is_reported_without_waiting_for_the_timeout(cli: InnerCli) -> None:
    # A command that used this whole timeout would be killed, and the test would fail.
    done = cli("kv", "get", "a", "--endpoints", "127.0.0.1:1,127.0.0.1:1", "--timeout", "10m")
    assert done.returncode == 7
    assert "connection refused" in done.stderr


def test_an_endpoint_that_refuses_connections_is_skipped(
    cli: InnerCli, running: NodeProcess
) -> None:
    endpoints = f"127.0.0.1:1,{running.etcd_address}"
    assert cli("kv", "put", "passed", "1", "--endpoints", endpoints).returncode == 0
    assert cli("kv", "get", "passed", "--endpoints", endpoints).stdout == "passed\n1\n"


def test_a_standby_without_a_primary_reports_this(tmp_path: Path) -> None:
    with lone_standby(tmp_path) as standby:
        cli = InnerCli(
            {"DECUBE_ADDRESS": f"http://{standby.rest_address}"},
            reason="a standby without a primary cannot create a token",
        )
        for command in (("get", "a"), ("put", "a", "b")):
            done = cli("kv", *command, "--timeout", "10m")
            assert (done.returncode, done.stdout) == (7, "")
            assert done.stderr == (
                f"decube: no primary is reachable from {standby.etcd_address}: "
                "the store has no leader\n  `decube replication status` shows the roles of all "
                "servers; --endpoints or DECUBE_ENDPOINTS selects one\n"
            )
        assert cli("kv", "get", "a", "--consistency", "local").returncode == 3


def test_a_value_comes_from_standard_input(cli: InnerCli) -> None:
    cli("kv", "put", "typed", typed="three\nlines\n")
    assert cli("kv", "get", "typed").stdout == "typed\nthree\nlines\n\n"


def test_ranges_are_read_by_prefix_end_and_limit(cli: InnerCli) -> None:
    for name in ("r/a", "r/b", "r/c"):
        cli("kv", "put", name, "x")
    assert cli("kv", "get", "--prefix", "r/", "--keys-only").stdout == "r/a\nr/b\nr/c\n"
    assert cli("kv", "get", "r/a", "r/c", "-o", "name").stdout == "r/a\nr/b\n"
    assert cli("kv", "get", "--prefix", "r/", "--limit", "2", "-o", "name").stdout == "r/a\nr/b\n"
    assert cli("kv", "get", "--prefix", "r/", "--count-only").stdout == "3\n"
    assert cli("kv", "get", "--prefix", "none/").returncode == 0
    assert cli("kv", "del", "--prefix", "r/").stdout == "3\n"


def test_a_key_is_deleted_with_its_lease(cli: InnerCli) -> None:
    lease = json.loads(cli("kv", "lease", "grant", "10m", "-o", "json").stdout)
    assert lease["ttl_s"] == 600
    cli("kv", "put", "leased", "x", "--lease", lease["lease"])
    lease_state = json.loads(
        cli("kv", "lease", "ttl", lease["lease"], "--keys", "-o", "json").stdout
    )
    assert lease_state["keys"] == ["leased"]
    assert 0 < lease_state["remaining_ttl_s"] <= lease_state["granted_ttl_s"] == 600
    assert lease["lease"] in cli("kv", "lease", "list").stdout
    assert cli("kv", "lease", "keep-alive", lease["lease"], "--once").returncode == 0
    assert cli("kv", "lease", "revoke", lease["lease"]).returncode == 0
    assert cli("kv", "get", "leased").returncode == 3
    assert cli("kv", "lease", "ttl", lease["lease"]).returncode == 3


def test_a_lease_is_kept_alive_across_a_restart(cli: InnerCli, running: NodeProcess) -> None:
    """The command ended with the first renewal that failed, and the lease expired later."""
    granted = json.loads(cli("kv", "lease", "grant", "30", "-o", "json").stdout)
    with cli.start("kv", "lease", "keep-alive", granted["lease"]) as keeping:
        assert keeping.stdout is not None
        assert keeping.stderr is not None
        keeping.stdout.readline()
        running.kill()
        assert keeping.stderr.readline().endswith("trying again\n")
        running.ensure_started()
        assert granted["lease"] in keeping.stdout.readline()


def test_a_watch_prints_changes_until_ctrl_c(cli: InnerCli) -> None:
    put = json.loads(cli("kv", "put", "watched", "1", "-o", "json").stdout)
    with cli.start("kv", "watch", "watched", "--rev", str(put["revision"])) as watch:
        cli("kv", "del", "watched")
        assert watch.stdout is not None
        assert [watch.stdout.readline() for _ in range(5)] == [
            "PUT\n",
            "watched\n",
            "1\n",
            "DELETE\n",
            "watched\n",
        ]
        press_ctrl_c(watch)
        _, errors = watch.communicate(timeout=20)
        assert (watch.returncode, errors) == (130, "")


def test_a_list_of_keys_has_one_line_per_key_for_any_bytes(cli: InnerCli) -> None:
    for key in ("lines/a\nb", "lines/c"):
        cli("kv", "put", key, "x")
    for form in ("--keys-only", "-oname"):
        shown = cli("kv", "get", "--prefix", "lines/", form).stdout
        assert shown.splitlines() == [r"lines/a\nb", "lines/c"]
    listed = json.loads(cli("kv", "get", "--prefix", "lines/", "-o", "json").stdout)
    assert [kv["key"] for kv in listed["kvs"]] == ["lines/a\nb", "lines/c"]


def test_a_watch_that_a_restore_ends_prints_how_to_continue(
    cli: InnerCli, running: NodeProcess
) -> None:
    admin = logged_in(running, "admin")
    cli("kv", "put", "watched-on", "1")
    snapshot = admin("snapshots", "create", "-o", "name").stdout.strip()
    with cli.start("kv", "watch", "watched-on", "-o", "json") as watch:
        assert watch.stdout is not None
        assert watch.stderr is not None
        while not select([watch.stdout], [], [], 0.2)[0]:  # the watch may not be open yet
            assert cli("kv", "put", "watched-on", "2").returncode == 0
        assert admin("snapshots", "restore", snapshot, "--yes").returncode == 0
        _, errors = watch.communicate(timeout=20)
    assert (watch.returncode, "decube kv get -o json" in errors) == (6, True), errors
    found = json.loads(cli("kv", "get", "watched-on", "-o", "json").stdout)
    next_revision = str(found["revision"] + 1)
    with cli.start("kv", "watch", "watched-on", "--rev", next_revision, "-o", "name") as watch:
        cli("kv", "put", "watched-on", "3")
        assert watch.stdout is not None
        assert watch.stdout.readline() == "watched-on\n"


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (["kv", "get", "a", "b", "--prefix"], 2, "only one of END, --prefix and --from-key"),
        (["kv", "get", ""], 2, "the key is empty"),
        (["kv", "put", "a", "x", "--lease", "zz"], 2, "is not a lease"),
        (["kv", "put", "a", "x", "--lease", "7"], 3, "lease 0000000000000007 does not"),
        (["kv", "lease", "ttl", "f" * 17], 2, "is not a lease"),
        (["kv", "lease", "ttl", "--", "-5"], 2, "is not a lease"),
        (["kv", "lease", "grant", "9" * 19], 2, "is too long for a TTL"),
        (["kv", "get", "a", "--rev", "99999999"], 2, "future revision"),
        (["kv", "get", "a", "--rev", "-5"], 2, "for --rev. it must not be negative"),
        (["kv", "get", "a", "--rev", f"{1 << 63}"], 2, "for --rev. it must be at most"),
        (["kv", "get", "a", "--limit", "-1"], 2, "for --limit. it must not be negative"),
        (["kv", "watch", "a", "--rev", "-5"], 2, "for --rev. it must not be negative"),
        (["kv", "get", "a", "--endpoints", "127.0.0.1:1", "--timeout", "300ms"], 7, "127.0.0.1:1"),
        (["kv", "get", "a", "--endpoints", "127.0.0.1:1"], 7, "127.0.0.1:1: connection refused"),
        (["kv", "put", "a", "b", "--endpoints", "127.0.0.1:1"], 7, "connection refused"),
        (["kv", "get", "a", "--address", "127.0.0.1:1"], 7, "--endpoints"),
        (["kv", "lease", "grant", "soon"], 2, "is not a duration"),
        (["kv", "lease", "grant", "-5"], 2, '"-5" is negative'),
        (["kv", "lease", "grant", "--", "-5s"], 2, '"-5s" is negative'),
        (["kv", "lease", "ttl", "43"], 3, "lease 0000000000000043 does not exist"),
        (["kv", "lease", "revoke", "43"], 3, "lease 0000000000000043 does not exist"),
        (
            ["kv", "get", "a", "--endpoints", "127.0.0.1:1", "--timeout", "300ms"],
            7,
            "is this an etcd endpoint?",
        ),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, list) else None,
)
def test_failures_print_a_message_and_set_the_exit_code(
    cli: InnerCli, arguments: list[str], code: int, message: str
) -> None:
    done = cli(*arguments)
    assert done.returncode == code, done.stderr
    assert message in done.stderr
    assert "Traceback" not in done.stderr


def test_the_keys_of_a_lease_cannot_control_the_terminal(cli: InnerCli) -> None:
    lease = json.loads(cli("kv", "lease", "grant", "60", "-o", "json").stdout)["lease"]
    cli("kv", "put", "leased\x1b[2J\n", "1", "--lease", lease)
    assert r"attached keys(leased\x1b[2J\n)" in cli("kv", "lease", "ttl", lease, "--keys").stdout
