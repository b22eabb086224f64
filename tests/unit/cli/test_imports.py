"""Commands import only what they need, because imports are most of their time."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from typing import TYPE_CHECKING

from tests.support.parts import PACKAGES_OF_PARTS

from decube.cli.command_list import SUMMARIES

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

PARTS = [
    f"decube.{path.replace('/', '.')}" for paths in PACKAGES_OF_PARTS.values() for path in paths
]
SERVER = ("decube.daemon", "decube.serving", *PARTS, "decube.objects", "decube._native")
NEVER = (*SERVER, "litestar", "uvloop", "structlog", "httpx2", "python_socks")
LARGE = ("grpc", "google.protobuf", "cryptography", "yaml", "http.client")
NOT_FOR_HTTP = (*NEVER, "rich", *LARGE, "decube.config")
NOT_FOR_REST = (*NOT_FOR_HTTP, "asyncio", "msgspec", "logging")
NOWHERE = "--address 127.0.0.1:1"
STAGES = [
    (
        (*NOT_FOR_REST, "ssl"),
        [
            *("version", f"health {NOWHERE}", f"status {NOWHERE}"),
            *(f"pods get a {NOWHERE}", f"jobs list {NOWHERE}"),
            *(f"jobs run a {NOWHERE}", f"leases list {NOWHERE}"),
            f"__complete words {NOWHERE} jobs describe a",
        ],
    ),
    (NOT_FOR_REST, [f"access status {NOWHERE}"]),
    (
        NOT_FOR_HTTP,
        [f"get pods {NOWHERE}", f"logs a {NOWHERE}", f"leases run --name a {NOWHERE} -- true"],
    ),
    (
        (*NEVER, "prometheus_client"),
        [
            *(f"{name} --help" for name in SUMMARIES),
            *(f"apply -f /dev/null {NOWHERE}", f"snapshots restore a --yes {NOWHERE}"),
            *("config check", "certs issue --name a", f"pods watch {NOWHERE}"),
        ],
    ),
    (
        # The client of etcd is in the extension module.
        (*(name for name in NEVER if name != "decube._native"), "prometheus_client", "grpc"),
        ["kv get a --endpoints 127.0.0.1:1 --timeout 100ms"],
    ),
]
"""Forbidden modules and command lines. Each stage may import more, so one process runs them all."""
PROGRAM = """
import json, sys
from decube.cli.main import run
imported = []
for arguments in json.loads(sys.argv[1]):
    before = set(sys.modules) if imported else set()
    run(arguments)
    imported.append(sorted(set(sys.modules) - before))
print("\\n" + json.dumps(imported))
"""


def check(stages: Sequence[tuple[Sequence[str], Sequence[str]]], directory: Path) -> None:
    cases = [(line, forbidden) for forbidden, lines in stages for line in lines]
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, json.dumps([shlex.split(line) for line, _ in cases])],
        capture_output=True,
        text=True,
        check=True,
        timeout=120,
        stdin=subprocess.DEVNULL,
        cwd=directory,
    )
    imported = json.loads(done.stdout.splitlines()[-1])
    assert "decube.cli.main" in imported[0]
    assert not [
        (line, name)
        for (line, forbidden), names in zip(cases, imported, strict=True)
        for name in forbidden
        if name in names
    ]


def test_commands_import_only_what_they_need(tmp_path: Path) -> None:
    check(STAGES, tmp_path)


def test_a_command_imports_no_other_and_the_list_imports_none(tmp_path: Path) -> None:
    others = ("decube.cli.orchestrator.apply", "decube.cli.jobs.commands", "decube.cli.server.up")
    listing = ((*others, "decube.cli.options"), ["", "--help", "stauts", "--bogus"])
    commands = (others, [f"get pods {NOWHERE}", "get --help", "get --bogus", "__complete words ''"])
    check([listing, commands, (["decube.cli.jobs.triggers"], [f"jobs list {NOWHERE}"])], tmp_path)


def test_commands_on_manifests_import_only_what_they_need(tmp_path: Path) -> None:
    (tmp_path / "a.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")
    unused = ("rich", "decube.kit.documents.json_reader", "hashlib")
    forbidden = (*NEVER, *unused, "decube.cli.jobs.client", "decube.cli.resources")
    lines = [f"{command} -f a.yaml {NOWHERE}" for command in ("apply", "delete", "diff")]
    check([(forbidden, lines)], tmp_path)


def test_ranges_and_transactions_do_not_import_generated_messages(tmp_path: Path) -> None:
    commands = ("get a", "put a b", "del a")
    lines = [f"kv {command} --endpoints 127.0.0.1:1 --timeout 100ms" for command in commands]
    check([(("decube.pb", "google.protobuf.descriptor"), lines)], tmp_path)


def test_the_client_library_imports_neither_the_command_line_nor_a_large_library() -> None:
    """Agents and executors use the client without a command line.

    It imported its hints and the definitions of its options from the command line.
    """
    program = "import sys, decube.client.rest, decube.client.tls; print(*sys.modules)"
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60
    )
    modules = set(done.stdout.split())
    assert not {"cyclopts", "grpc", "asyncio", "yaml", "msgspec", "rich", "decube.cli"} & modules
    assert not [name for name in modules if name.startswith("decube.cli.")]
