"""`decube pods` with a running server: effects, output and exit codes."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING
lazy from collections.abc import Iterator

import pytest
import yaml
from tests.support.store.backends import remote
from tests.support.users import as_owner, logged_in, turn_on_access_control
from tests.support.waiting import wait_until
lazy from tests.support.cli import Cli

from decube.kit.errors import Denied
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from tests.support.node import NodeProcess


def test_create_update_get_and_delete_a_pod(cli: Cli) -> None:
    created = cli("pods", "create", "web", "--label", "app=nginx", "--status", "pending")
    assert (created.returncode, created.stdout) == (0, "pod/web created\n")
    updated = cli("pods", "update", "web", "--status", "running", "-L", "tier=front", "-L", "app-")
    assert updated.stdout == "pod/web updated\n"
    pod = json.loads(cli("pods", "get", "web", "-o", "json").stdout)
    assert (pod["status"], pod["labels"]) == ("running", {"tier": "front"})
    assert cli("pods", "delete", "web").stdout == "pod/web deleted\n"
    assert cli("pods", "get", "web").returncode == 3


def test_a_list_is_a_table_or_only_names(cli: Cli) -> None:
    for name, app in (("list-a", "x"), ("list-b", "y")):
        cli("pods", "create", name, "-n", "lists", "--label", f"app={app}")
    table = cli("pods", "list", "-n", "lists").stdout.splitlines()
    assert table[0].split()[:3] == ["NAMESPACE", "NAME", "STATUS"]
    assert [line.split()[:2] for line in table[1:]] == [["lists", "list-a"], ["lists", "list-b"]]
    assert cli("pods", "list", "-n", "lists", "-l", "app=y", "-o", "name").stdout == "pod/list-b\n"
    listed = json.loads(cli("pods", "list", "-A", "--limit", "1", "-o", "json").stdout)
    assert listed["count"] == len(listed["pods"]) == 1
    listed = yaml.safe_load(cli("pods", "list", "-n", "nowhere", "-o", "yaml").stdout)
    assert listed == {"pods": [], "count": 0, "unreadable": 0}


UNREADABLE = re.compile(
    r"decube: \d+ (?:pod|lease)s? could not be read and (?:is|are) not listed\n"
    r"  the server's log has the cause; `decube (kv get.*) KEY` shows the data and "
    r"`decube (kv del.*) KEY` deletes it, where KEY is (.*?)(?: or \d+ more)?\n"
)


@pytest.mark.parametrize("noun", ["pod", "lease"])
def test_a_list_reports_an_unreadable_row(cli: Cli, running: NodeProcess, noun: str) -> None:
    with without_access_control(running):
        put_unreadable(running, f"/decube/{noun}s/default/garbled".encode())
    for output in ("table", "name", "json", "yaml"):
        done = cli(f"{noun}s", "list", "-o", output)
        assert done.returncode == 0
        assert done.stderr == (
            f"decube: 1 {noun} could not be read and is not listed\n"
            "  the server's log has the cause; `decube kv get -o json KEY` shows the data and "
            f"`decube kv del KEY` deletes it, where KEY is /decube/{noun}s/default/garbled\n"
        )
    assert yaml.safe_load(done.stdout)["unreadable"] == 1
    assert cli(f"{noun}s", "delete", "garbled").returncode == 0
    assert "could not be read" not in cli(f"{noun}s", "list").stderr


@pytest.mark.parametrize("noun", ["pod", "lease"])
def test_the_suggested_commands_show_and_delete_all_unreadable_rows(
    cli: Cli, running: NodeProcess, noun: str
) -> None:
    keys = [
        b"default/UPPER",
        b"default/a b",
        b"default/it's",
        b"default/a/b",
        b"default//",
        b"default/\xff",
        b"default/back\\slash",
        b"default/\xe2\x80\xa8",
        b"default/lives\0not",
    ]
    if noun == "pod":  # all leases are in one namespace
        keys += [b"", b"no-name", b"no-name/", b"Odd/x", b"\xff/x"]
    cli("pods", "create", "lives")
    listing = (f"{noun}s", "list", *(["-A"] if noun == "pod" else []))
    owner, left = as_owner(running, reason="a login cannot delete keys below /decube/"), len(keys)
    with without_access_control(running):
        put_unreadable(running, *(f"/decube/{noun}s/".encode() + key for key in keys))
        while "could not be read" in (warning := cli(*listing).stderr):
            found = UNREADABLE.fullmatch(warning)
            assert found is not None, warning
            for key in shlex.split(found[3]):
                shown = owner(*found[1].split(), key.removesuffix(","))
                assert "garbage" in shown.stdout, (key, shown.stderr)
                done = owner(*found[2].split(), key.removesuffix(","))
                assert done.stdout == "1\n", (key, done.stderr)
                left -= 1
    assert left == 0
    assert cli("pods", "get", "lives").returncode == 0


def test_a_list_names_the_first_unreadable_rows(cli: Cli, running: NodeProcess) -> None:
    names = (b"A", b"B\xff", b"C", b"D", b"E")
    with without_access_control(running):
        put_unreadable(running, *(b"/decube/pods/many/" + name for name in names))
    warning = cli("pods", "list", "-n", "many").stderr
    assert warning.startswith("decube: 5 pods could not be read and are not listed\n")
    assert warning.endswith(
        "; `decube kv get --escaped -o json KEY` shows the data and `decube kv del --escaped KEY` "
        "deletes it, where KEY is "
        "/decube/pods/many/A, '/decube/pods/many/B\\xff', /decube/pods/many/C or 2 more\n"
    )


def put_unreadable(node: NodeProcess, *keys: bytes) -> None:
    """Write unreadable rows. A shell could not pass all of these keys."""

    async def is_written() -> bool:
        with suppress(Denied):
            async with remote(node.etcd_address) as store:
                await store.txn(Txn(success=tuple(Put(key, b"garbage") for key in keys)))
                return True
        return False

    wait_until(lambda: asyncio.run(is_written()), "the etcd port accepts the rows")


@contextmanager
def without_access_control(node: NodeProcess) -> Iterator[None]:
    """Open the keys below `/decube/`, which otherwise need an administrator's certificate."""
    logged_in(node, "cluster-admin").succeed("access", "off", "--yes")
    yield
    turn_on_access_control(node)


def test_pods_are_created_from_a_file_or_standard_input(cli: Cli) -> None:
    text = "name: in-a\nlabels: {x: y}\n---\n{name: in-b, namespace: other}\n"
    created = cli("pods", "create", "-f", "-", typed=text)
    assert created.stdout == "pod/in-a created\npod/in-b created\n", created.stderr
    assert cli("pods", "get", "in-b", "-n", "other", "-o", "name").stdout == "pod/in-b\n"


def test_listed_pods_can_be_created_again(cli: Cli) -> None:
    for name in ("copy-a", "copy-b"):
        cli("pods", "create", name, "-n", "from", "--label", f"of={name}", "--status", "running")
    listed = cli("pods", "list", "-n", "from", "-o", "yaml").stdout
    for verb in ("apply", "create"):
        rejected = cli("pods", verb, "-n", "to", "-f", "-", typed=listed)
        assert rejected.returncode == 2
        assert 'namespace "from" in the file does not match --namespace "to"' in rejected.stderr
    assert cli("pods", "list", "-n", "to", "-o", "name").stdout == ""
    moved = listed.replace("namespace: from", "namespace: to")
    copied = cli("pods", "create", "-f", "-", typed=moved)
    assert copied.stdout == "pod/copy-a created\npod/copy-b created\n", copied.stderr
    pod = json.loads(cli("pods", "get", "copy-b", "-n", "to", "-o", "json").stdout)
    assert (pod["labels"], pod["status"]) == ({"of": "copy-b"}, "running")


def test_a_rejected_pod_of_a_file_is_named(cli: Cli) -> None:
    done = cli("pods", "create", "-f", "-", typed="[{name: good}, {name: bad, labels: {v: 1}}]")
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr.startswith("decube: standard input, pod 2 (bad): labels.v is a number")
    done = cli("pods", "create", "-f", "-", typed="name: a\n  b: c\n")
    assert "standard input is neither YAML nor JSON: mapping values" in done.stderr
    assert "(line 2, column 4)" in done.stderr


@pytest.mark.parametrize(
    ("bad", "message"),
    [
        ("{name: Bad_Name}", "name 'Bad_Name' is not a DNS-1123"),
        ("{name: [x]}", "name is a list"),
        ("{name: bad, label: {}}", 'unknown field "label"'),
        ("{name: bad, labels: [x]}", "labels: write KEY: VALUE"),
        ("{name: bad, labels: {a: 2026-01-31}}", "labels.a is a date, not a string"),
        ("{name: bad, node_name: A B}", "node_name 'A B' is not"),
        ("{labels: {}}", "name is empty"),
    ],
)
def test_a_file_with_one_invalid_pod_creates_nothing(cli: Cli, bad: str, message: str) -> None:
    typed = f"name: before-bad\n---\n{bad}\n"
    done = cli("pods", "create", "-f", "-", "--label", "x=y", typed=typed)
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr.startswith("decube: standard input, pod 2")
    assert message in done.stderr
    assert cli("pods", "get", "before-bad").returncode == 3


def test_existing_pods_of_a_file_are_reported_and_the_others_created(cli: Cli) -> None:
    cli("pods", "create", "some-a", "-n", "some")
    typed = "[{name: some-a}, {name: some-b}, {name: some-c}]"
    done = cli("pods", "create", "-n", "some", "-f", "-", typed=typed)
    assert (done.returncode, done.stdout) == (4, "pod/some-b created\npod/some-c created\n")
    assert done.stderr.startswith("decube: standard input, pod 1 (some-a): ")
    assert "exists" in done.stderr


def test_printed_names_are_accepted_as_arguments(cli: Cli) -> None:
    cli("pods", "create", "piped", "-n", "names")
    (name,) = cli("pods", "list", "-n", "names", "-o", "name").stdout.split()
    assert cli("pods", "update", name, "-n", "names", "--status", "x").returncode == 0
    assert cli("pods", "get", name, "-n", "names", "-o", "name").stdout == f"{name}\n"
    assert cli("pods", "delete", name, "-n", "names").stdout == f"{name} deleted\n"


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (["pods", "get", "absent"], 3, "not found"),
        (["pods", "get", "a/b"], 2, "write NAME or pod/NAME"),
        (["pods", "list", "more"], 2, 'unexpected argument "more"'),
        (["pods", "list", "--timeout", "0s"], 2, "more than 0"),
        (["pods", "delete", "absent"], 3, "no such pod in namespace default: absent"),
        (["pods", "update", "absent", "--status", "x"], 3, "not found"),
        (["pods", "update", "absent"], 2, "nothing to change"),
        (["pods", "create", "Bad_Name"], 2, "DNS-1123"),
        (["pods", "create"], 2, "either a name or --file"),
        (["pods", "create", "a", "--label", "x"], 2, "neither KEY=VALUE nor KEY-"),
        (["pods", "create", "-f", "/absent.yaml"], 2, "cannot read /absent.yaml"),
        (["pods", "list", "-l", "a in b"], 2, "selector"),
        (["pods", "get"], 2, "NAME is required"),
        (["pods", "fetch"], 2, 'unknown command "fetch"'),
        (["pods", "list", "-o", "xml"], 2, "Choose from"),
        (["pods", "list", "--timeout", "5"], 2, "lacks a unit: write 5s"),
        (["pods", "list", "--address", "nonsense://x"], 2, "is not an address"),
        (["pods", "list", "--address", "http://127.0.0.1:1"], 7, "connection refused"),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, list) else None,
)
def test_failures_print_a_message_and_set_the_exit_code(
    cli: Cli, arguments: list[str], code: int, message: str
) -> None:
    done = cli(*arguments)
    assert done.returncode == code, done.stderr
    assert done.stdout == ""
    assert done.stderr.startswith("decube: ")
    assert message in done.stderr
    assert "Traceback" not in done.stderr


def test_an_existing_pod_is_not_created_again(cli: Cli) -> None:
    cli("pods", "create", "twice")
    again = cli("pods", "create", "twice")
    assert again.returncode == 4
    assert "exists" in again.stderr


def test_an_update_of_an_old_version_is_rejected(cli: Cli) -> None:
    cli("pods", "create", "versioned")
    pod = json.loads(cli("pods", "get", "versioned", "-o", "json").stdout)
    version = pod["resource_version"]
    first = cli("pods", "update", "versioned", "--status", "a", "--resource-version", version)
    assert first.returncode == 0
    second = cli("pods", "update", "versioned", "--status", "b", "--resource-version", version)
    assert second.returncode == 5
    assert "read it again" in second.stderr


def test_delete_can_ignore_an_absent_pod(cli: Cli) -> None:
    assert cli("pods", "delete", "absent", "--ignore-not-found").returncode == 0


def test_an_address_of_another_api_is_reported(cli: Cli, running: NodeProcess) -> None:
    for other, message in (
        (running.etcd_address, "the server responded with the health of another API\n"),
        (running.grpc_address, "the server responded with something that is not HTTP\n"),
    ):
        done = cli("status", "--address", other)
        assert (done.returncode, done.stdout) == (7, "")
        assert done.stderr.startswith(f"decube: {message}  is this the REST address")


def test_status_prints_the_facts_of_the_server(cli: Cli) -> None:
    status = json.loads(cli("status", "-o", "json").stdout)
    assert status["node_id"] == "node-1"
    assert status["health"]["status"] == "healthy"
    assert cli("status").stdout.splitlines()[0].split() == ["FIELD", "VALUE"]


def test_status_explains_the_role_none(cli: Cli) -> None:
    """The table had only `role none`, as if the server did nothing."""
    assert " none (neither a primary nor a standby)\n" in cli("status").stdout
    assert json.loads(cli("status", "-o", "json").stdout)["role"] == "none"


def test_apply_creates_and_updates_pods_and_keeps_equal_ones(cli: Cli) -> None:
    file = "{name: applied-a, labels: {app: x}}\n---\n{name: applied-b, status: new}\n"
    first = cli("pods", "apply", "-f", "-", typed=file)
    assert first.stdout == "pod/applied-a created\npod/applied-b created\n", first.stderr
    cli("pods", "update", "applied-a", "--label", "by=other")
    second = cli("pods", "apply", "-f", "-", typed=file.replace("new", "old"))
    assert second.stdout == "pod/applied-a unchanged\npod/applied-b configured\n", second.stderr
    listed = json.loads(cli("pods", "get", "applied-a", "-o", "json").stdout)
    assert listed["labels"] == {"app": "x", "by": "other"}
    removed = cli(
        "pods", "apply", "-f", "-", "-o", "json", typed="{name: applied-a, labels: {by: }}"
    )
    (applied,) = json.loads(removed.stdout)["applied"]
    assert (applied["result"], applied["pod"]["labels"]) == ("configured", {"app": "x"})


def test_apply_does_not_overwrite_a_newer_version(cli: Cli) -> None:
    cli("pods", "create", "contested")
    listed = cli("pods", "get", "contested", "-o", "yaml").stdout
    cli("pods", "update", "contested", "--status", "newer")
    changed = listed.replace("status: ''", "status: mine") + "---\nname: uncontested\n"
    done = cli("pods", "apply", "-f", "-", typed=changed)
    assert (done.returncode, done.stdout) == (5, "pod/uncontested created\n"), done.stderr
    assert "standard input, pod 1 (contested): " in done.stderr
    assert json.loads(cli("pods", "get", "contested", "-o", "json").stdout)["status"] == "newer"


def test_pods_are_deleted_by_label(cli: Cli) -> None:
    for name, namespace, app in (("a", "one", "x"), ("b", "two", "x"), ("c", "one", "y")):
        cli("pods", "create", name, "-n", namespace, "--label", f"old={app}")
    rejected = cli("pods", "delete", "-l", "old=x", "-A", typed="y\n")
    assert rejected.returncode == 2
    assert "--yes is required to delete 2 pods in all namespaces (one/a, two/b)" in rejected.stderr
    done = cli("pods", "delete", "-l", "old=x", "-A", "--yes")
    assert done.stdout == "pod/a deleted\npod/b deleted\n2 pods deleted\n", done.stderr
    assert cli("pods", "list", "-A", "-l", "old", "-o", "name").stdout == "pod/c\n"
    again = cli("pods", "delete", "-l", "old=x", "-A", "--yes")
    assert (again.returncode, again.stdout) == (0, "0 pods deleted\n")


def test_text_is_printed_in_every_locale(cli: Cli) -> None:
    """An ASCII locale ended in a traceback, and escapes must stay valid JSON."""
    cli("pods", "create", "accent", "--status", "pr\u00eat \U0001f600")
    ascii_cli = cli.in_own_process().with_variables(PYTHONIOENCODING="ascii", LC_ALL="C")
    for form in ("table", "json", "yaml"):
        done = ascii_cli("pods", "get", "accent", "-o", form)
        assert done.returncode == 0, done.stderr
        if form != "table":
            load = json.loads if form == "json" else yaml.safe_load
            assert load(done.stdout)["status"] == "pr\u00eat \U0001f600"


def test_several_created_pods_are_several_yaml_documents(cli: Cli) -> None:
    """They were one document, in which a reader finds only the last pod."""
    done = cli("pods", "create", "-f", "-", "-o", "yaml", typed="[{name: doc-1}, {name: doc-2}]")
    assert [pod["name"] for pod in yaml.safe_load_all(done.stdout)] == ["doc-1", "doc-2"]
