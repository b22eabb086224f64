"""Compaction, and the errors and hints of a store that rejects writes."""

from __future__ import annotations

import json
import resource
from typing import TYPE_CHECKING

import pytest
from tests.support.node import NodeProcess
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import wait_until
lazy from tests.support.cli import InnerCli

from decube.store.types import QUOTA_HINT

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.role("cluster-admin")
EXHAUSTED = 9
COMPACTED = 6
UNAVAILABLE = 7


def cli_of(node: NodeProcess) -> InnerCli:
    turn_on_access_control(node)
    return logged_in(node, "cluster-admin")


def test_at_the_quota_the_suggested_steps_allow_writes_again(tmp_path: Path) -> None:
    quota = {"DECUBE_ETCD_QUOTA_BACKEND_BYTES": "60000", "DECUBE_STORE_ENGINE": "memory"}
    with NodeProcess(tmp_path, **quota) as node:
        node.ensure_started()
        cli = cli_of(node)
        assert cli("kv", "alarm", "list").stdout == ""
        written = 0
        while (rejected := cli("kv", "put", f"old{written}", "x" * 8000)).returncode == 0:
            written += 1
            assert written < 10, "the quota was never reached"
        pod = cli("pods", "create", "web", "--annotation", "long=" + "x" * 9000)
        lease = cli("leases", "create", "me", "-m", "long=" + "x" * 9000)
        for done in (rejected, pod, lease):
            assert done.returncode == EXHAUSTED, done.stderr
            assert "space exceeded" in done.stderr
            assert QUOTA_HINT in done.stderr
        (raised,) = json.loads(cli("kv", "alarm", "list", "-o", "json").stdout)["alarms"]
        assert raised["alarm"] == "NOSPACE"
        # The steps of the hint.
        assert cli("kv", "del", "--prefix", "old").stdout == f"{written}\n"
        wait_until(lambda: not cli("kv", "alarm", "list").stdout, "the alarm is disarmed")
        assert cli("pods", "create", "web", "--annotation", "long=" + "x" * 9000).returncode == 0


def test_compact_removes_history_before_a_revision(cli: InnerCli) -> None:
    first, second, third = (
        json.loads(cli("kv", "put", "history", text, "-o", "json").stdout)["revision"]
        for text in ("1", "2", "3")
    )
    assert cli("kv", "compact", str(second)).stdout == f"compacted revision {second}\n"
    assert cli("kv", "get", "history", "--rev", str(first)).returncode == COMPACTED
    assert cli("kv", "get", "history", "--rev", str(second)).stdout == "history\n2\n"
    assert (
        f"no key later at revision {second}"
        in cli("kv", "get", "later", "--rev", str(second)).stderr
    )
    assert cli("kv", "compact", str(first)).returncode == COMPACTED
    rejected = cli("kv", "compact", str(third + 100))
    assert (rejected.returncode, "future revision" in rejected.stderr) == (2, True)
    assert cli("kv", "compact", "-1").returncode == 2
    assert [cli("kv", "compact").returncode for _ in range(2)] == [0, 0]


@pytest.mark.parametrize(
    ("arguments", "message", "hint"),
    [
        (["get", "a", "--rev", "99999999"], "is a future revision", "to use the latest"),
        (["get", "a", "--rev", "1"], "has been compacted", "a later --rev"),
        (["compact", "99999999"], "is a future revision", "to use the latest"),
        (["compact", "0"], "has been compacted", "nothing to do"),
    ],
)
def test_a_revision_outside_the_history_has_a_hint(
    cli: InnerCli, running: NodeProcess, arguments: list[str], message: str, hint: str
) -> None:
    """The commands printed only etcd's `mvcc: ...`."""
    assert cli("kv", "put", "a", "1").returncode == cli("kv", "compact").returncode == 0
    # The login uses the REST port, unless an option selects the etcd port.
    for port in ((), ("--endpoints", running.etcd_address)):
        first_line, _, rest = cli("kv", *arguments, *port).stderr.partition("\n")
        assert first_line.startswith(f"decube: required revision {message}")
        assert hint in rest


def test_a_latched_store_is_reported_without_misleading_hints(node: NodeProcess) -> None:
    node.ensure_started()
    cli = cli_of(node)
    for _ in range(3):
        assert cli("kv", "put", "k", "v" * 100_000).returncode == 0
    # This limit makes the disk fail for the store. The server's own log is shorter.
    resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (200_000, resource.RLIM_INFINITY))
    assert cli("kv", "put", "k", "v" * 100_000).returncode == UNAVAILABLE
    put, pod = cli("kv", "put", "k", "v"), cli("pods", "create", "web")
    for done in (put, pod):
        assert done.returncode == UNAVAILABLE, done.stderr
        assert "log has the cause" in done.stderr
        assert "try again" not in done.stderr
        assert "is this an etcd endpoint?" not in done.stderr
    assert "restart to recover" in pod.stderr
