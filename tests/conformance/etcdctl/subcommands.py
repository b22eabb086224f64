"""How DeCube handles each subcommand of etcdctl 3.7.1, with commands that show it: `etcdctl.md`.

`python -m tests.conformance.etcdctl.subcommands` writes the page. A test runs the commands on both
servers and compares the results with the page, and its subcommands with etcdctl's own list.
"""

from __future__ import annotations

import enum
import itertools
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from tests.conformance.etcdctl.typist import Lasting

if TYPE_CHECKING:
    from tests.conformance.etcdctl.typist import Command

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/etcdctl.md"


class Verdict(enum.StrEnum):
    """How DeCube's response compares with a real etcd's."""

    SAME = "as with etcd"
    WORKS = "works"
    REJECTED = "`Unimplemented`"
    CLIENT = "asks no server"


class Subcommand(NamedTuple):
    """A subcommand; the last of the commands uses it."""

    typed: list[Command]
    verdict: Verdict
    remark: str = ""


SAME, WORKS, REJECTED, CLIENT = Verdict
_ONE_MEMBER = "the store has one member"

SUBCOMMANDS: dict[str, Subcommand] = {
    "put": Subcommand([["put", "key", "value"], ["put", "key", "again", "--prev-kv"]], SAME),
    "get": Subcommand(
        [["get", "key", "-w", "json"], ["get", "key", "--prefix", "--stream"]],
        SAME,
        "also with `--stream`",
    ),
    "del": Subcommand([["put", "gone", "1"], ["del", "gone", "--prev-kv"]], SAME),
    "txn": Subcommand(
        [(["txn"], 'version("new") = "0"\n\nput new 1\nget key\n\nget new\n\n')], SAME
    ),
    "watch": Subcommand([Lasting(["watch", "key", "--rev", "1"], "again\n")], SAME),
    "compaction": Subcommand([["compaction", "3", "--physical"]], SAME),
    "lease grant": Subcommand([["lease", "grant", "600"]], SAME),
    "lease timetolive": Subcommand([["lease", "timetolive", "$LEASE", "--keys"]], SAME),
    "lease list": Subcommand([["lease", "list"]], SAME),
    "lease keep-alive": Subcommand(
        [Lasting(["lease", "keep-alive", "$LEASE"], "keepalived")], SAME
    ),
    "lease revoke": Subcommand([["lease", "revoke", "$LEASE"]], SAME),
    "alarm list": Subcommand([["alarm", "list"]], SAME),
    "alarm disarm": Subcommand([["alarm", "disarm"]], SAME),
    "defrag": Subcommand([["defrag"]], SAME, "there is nothing to do"),
    "endpoint health": Subcommand([["endpoint", "health"]], SAME),
    "endpoint hashkv": Subcommand(
        [["endpoint", "hashkv"]], SAME, "equal histories have equal hashes"
    ),
    "endpoint status": Subcommand(
        [["endpoint", "status", "-w", "table"]], WORKS, "sizes and Raft's numbers differ"
    ),
    "member list": Subcommand(
        [["member", "list", "-w", "table"]], WORKS, "one member with its advertised URLs"
    ),
    "member add": Subcommand(
        [["member", "add", "other", "--learner", "--peer-urls=http://127.0.0.1:1"]],
        WORKS,
        "only learners, which never start; use [standbys](../operate/replication.md)",
    ),
    "member promote": Subcommand([["member", "promote", "1"]], SAME, _ONE_MEMBER),
    "member remove": Subcommand([["member", "remove", "1"]], SAME, _ONE_MEMBER),
    "member update": Subcommand(
        [["member", "update", "1", "--peer-urls=http://127.0.0.1:2"]], SAME, _ONE_MEMBER
    ),
    "move-leader": Subcommand([["move-leader", "1"]], SAME, _ONE_MEMBER),
    "snapshot save": Subcommand(
        [["snapshot", "save", "snapshot"]],
        WORKS,
        "[starts a real etcd](../operate/snapshots.md#move-a-store-to-etcd)",
    ),
    **{
        f"downgrade {name}": Subcommand(
            [["downgrade", name, *arguments]], SAME, "only announced: there is no file to prepare"
        )
        for name, arguments in {"validate": ["3.6.0"], "enable": ["3.6.0"], "cancel": []}.items()
    },
    "elect": Subcommand(
        [Lasting(["elect", "election", "proposal"], "proposal\n")], SAME, "uses leases and keys"
    ),
    "lock": Subcommand([["lock", "mutex", "echo", "held"]], SAME, "uses leases and keys"),
    "role add": Subcommand([["role", "add", "reader"]], SAME),
    "role grant-permission": Subcommand(
        [["role", "grant-permission", "reader", "read", "key", "kez"]], SAME
    ),
    "role get": Subcommand([["role", "get", "reader"]], SAME),
    "role list": Subcommand([["role", "list"]], SAME),
    "user add": Subcommand(
        [["user", "add", "cert", "--no-password"], ["user", "add", "alice:secret"]], SAME
    ),
    "user grant-role": Subcommand([["user", "grant-role", "alice", "reader"]], SAME),
    "user get": Subcommand([["user", "get", "alice", "--detail"]], SAME),
    "user list": Subcommand([["user", "list"]], SAME),
    "user passwd": Subcommand(
        [(["user", "passwd", "alice", "--interactive=false"], "changed\n")], SAME
    ),
    "auth enable": Subcommand([["user", "add", "root:secret"], ["auth", "enable"]], SAME),
    "auth status": Subcommand(
        [
            ["get", "key"],
            ["get", "key", "--user=alice:secret"],
            ["get", "key", "--user=alice:changed"],
            ["put", "key", "denied", "--user=alice:changed"],
            ["auth", "status", "--user=root:secret"],
        ],
        SAME,
    ),
    "auth disable": Subcommand([["auth", "disable", "--user=root:secret"]], SAME),
    "role revoke-permission": Subcommand(
        [["role", "revoke-permission", "reader", "key", "kez"]], SAME
    ),
    "user revoke-role": Subcommand([["user", "revoke-role", "alice", "reader"]], SAME),
    "role delete": Subcommand([["role", "delete", "reader"]], SAME),
    "user delete": Subcommand([["user", "delete", "alice"]], SAME),
    "make-mirror": Subcommand(
        [
            ["put", "from/key", "1"],
            Lasting(
                ["make-mirror", "--prefix=from/", "--dest-prefix=to/", "$ENDPOINT"],
                "to/key",
                ["get", "to/", "--prefix"],
            ),
        ],
        SAME,
    ),
    "completion": Subcommand([["completion", "bash"]], CLIENT),
    "help": Subcommand([["help"]], CLIENT),
    "options": Subcommand([["options"]], CLIENT),
    "version": Subcommand([["version"]], CLIENT),
    # These take a minute or write 10,000 keys, so they run in `make test-slow`.
    "check perf": Subcommand([["check", "perf", "--load=s"]], WORKS),
    "check datascale": Subcommand([["check", "datascale", "--load=s"]], WORKS),
}

LONG = ("check perf", "check datascale")

_HEAD = """# etcdctl

<!-- Written by `python -m tests.conformance.etcdctl.subcommands`, tested; do not edit. -->

DeCube's support for each subcommand of etcdctl 3.7.1:

- **as with etcd**: the same output and exit code, except for ids, terms and times
- **works**: the same effect; the output contains DeCube's own values
- **`Unimplemented`**: fails with this error and changes nothing
- **asks no server**: etcdctl does it alone

[Differences from etcd](etcd-differences.md) has the details.

| `etcdctl ...` | result | |
|---|---|---|
"""


def page() -> str:
    """Return the page, with one row for consecutive subcommands that share result and remark."""
    rows = (
        f"| {', '.join(f'`{name}`' for name in names)} | {verdict} | {remark} |\n"
        for (verdict, remark), names in itertools.groupby(
            SUBCOMMANDS, key=lambda name: SUBCOMMANDS[name][1:]
        )
    )
    return _HEAD + "".join(row.replace("|  |", "| |") for row in rows)


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
