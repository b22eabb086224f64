"""Keys, values and paths can be any bytes. Other arguments must be UTF-8."""

from __future__ import annotations

import json
import os
import subprocess
from base64 import b64decode
from typing import TYPE_CHECKING

import pytest
from tests.support.users import logged_in
lazy from tests.support.node import NodeProcess

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.cli import Cli

NOT_UTF8 = os.fsdecode(b"bad\xff")


def test_keys_and_values_can_be_any_bytes(cli: Cli) -> None:
    key, value, end = (os.fsdecode(raw) for raw in (b"\xff\xfe", b"v\xfe", b"\xff\xff"))
    assert cli("kv", "put", key, value).stdout == "OK\n"
    for keys in ([key], [key, end], ["--prefix", os.fsdecode(b"\xff")]):
        (kv,) = json.loads(cli("kv", "get", *keys, "-o", "json").stdout)["kvs"]
        assert (b64decode(kv["key_base64"]), b64decode(kv["value_base64"])) == (
            b"\xff\xfe",
            b"v\xfe",
        )
    assert cli("kv", "del", key).stdout == "1\n"
    absent = cli("kv", "get", key)
    assert (absent.returncode, absent.stderr.splitlines()[0]) == (
        3,
        r"decube: there is no key \xff\xfe",
    )


def test_leases_run_passes_any_bytes_to_its_command(cli: Cli) -> None:
    script = 'printf "%s" "$0" | od -An -tx1'
    done = cli("leases", "run", "--name", "bytes", "--", "sh", "-c", script, NOT_UTF8)
    assert (done.returncode, done.stdout.split()) == (0, ["62", "61", "64", "ff"]), done.stderr


def test_paths_can_be_any_bytes(cli: Cli, running: NodeProcess, tmp_path: Path) -> None:
    file = tmp_path / NOT_UTF8
    file.write_text("name: of-bytes\n")
    assert cli("pods", "create", "-f", str(file)).returncode == 0
    snapshot = cli("snapshots", "create", "-o", "name").stdout.strip()
    admin = logged_in(running, "cluster-admin")
    archive = tmp_path / f"archive-{NOT_UTF8}"
    done = subprocess.run(
        [cli.program(), "snapshots", "download", snapshot, archive],
        # Python's default in most locales, but not in the C locale of many containers.
        env={**os.environ, **admin.environment, "PYTHONIOENCODING": "utf-8:strict"},
        capture_output=True,
        check=False,
        timeout=60,
    )
    assert (done.returncode, done.stderr) == (0, b"")
    assert done.stdout == os.fsencode(f"{snapshot} downloaded to {archive}\n")


@pytest.mark.parametrize(
    ("arguments", "argument"),
    [
        (["pods", "get", NOT_UTF8], "NAME"),
        (["pods", "create", NOT_UTF8], "NAME"),
        (["pods", "create", "a", "--label", f"a={NOT_UTF8}"], "--label"),
        (["pods", "delete", "a", NOT_UTF8], "NAMES"),
        (["leases", "create", NOT_UTF8], "HOLDER"),
        (["leases", "run", "--name", NOT_UTF8, "--", "true"], "--name"),
        (["snapshots", "get", NOT_UTF8], "SNAPSHOT"),
        (["snapshots", "create", NOT_UTF8], "NAME"),
        (["snapshots", "create", "-m", f"a={NOT_UTF8}"], "-m"),
        (["kv", "lease", "revoke", NOT_UTF8], "LEASE"),
        (["kv", "get", "a", "--endpoints", NOT_UTF8], "--endpoints"),
        (["status", "--address", NOT_UTF8], "--address"),
    ],
    ids=lambda value: " ".join(value[:2]) if isinstance(value, list) else None,
)
def test_other_arguments_that_are_not_utf8_are_rejected_by_name(
    cli: Cli, arguments: list[str], argument: str
) -> None:
    done = cli(*arguments)
    assert (done.returncode, done.stdout) == (2, ""), done.stderr
    assert "is not UTF-8" in done.stderr
    assert f" {argument}" in done.stderr
    assert "('" not in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ("jobs", "create", "-f", "-"),
        ("jobs", "secrets", "set", "job", "KEY"),
        ("kv", "put", "key"),
        ("cluster", "run", "-c", "-"),
    ],
)
def test_a_closed_standard_input_is_an_error(cli: Cli, arguments: tuple[str, ...]) -> None:
    """Commands printed a traceback when cron or `<&-` had closed their standard input."""
    done = subprocess.run(
        ["sh", "-c", 'exec "$0" "$@" <&-', cli.program(), *arguments],
        env={**os.environ, **cli.environment},
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert (done.returncode, done.stderr) == (
        2,
        "decube: standard input is closed: give a file or a pipe\n",
    )


@pytest.mark.parametrize("value", ["server", "client"])
def test_a_flag_with_a_value_says_what_to_type(cli: Cli, value: str) -> None:
    """`--dry-run=server`, as for kubectl, gave "unable to convert into bool"."""
    done = cli("apply", f"--dry-run={value}", "-f", "shop.yaml")
    assert (done.returncode, done.stderr.splitlines()[0]) == (
        2,
        f'decube: --dry-run needs no value: write --dry-run without "={value}"',
    )


@pytest.mark.parametrize("command", [("pods", "delete"), ("delete", "pods")], ids=" ".join)
def test_a_blank_selector_deletes_nothing(cli: Cli, command: tuple[str, str]) -> None:
    done = cli(*command, "-l", " ", "--yes")
    assert (done.returncode, "name at least one" in done.stderr) == (2, True), done.stderr
