"""The number of imported modules is limited, because each costs start-up time and memory."""

from __future__ import annotations

import os
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from pathlib import Path

# Runs in its own process: it prints the imported modules when all listeners are open, then stops.
SERVER = """
import os, pathlib, signal, sys, threading, time
from decube.cli.main import run

def report():
    while not pathlib.Path(sys.argv[1], "node.json").exists():
        time.sleep(0.02)
    print(*sys.modules, flush=True)
    os.kill(os.getpid(), signal.SIGTERM)

threading.Thread(target=report).start()
run(["up", "--data-dir", sys.argv[1]])
"""
CLIENT = """
import sys
from decube.cli.main import run
run(sys.argv[1:])
print("\\n", *sys.modules)
"""


def modules_of(program: str, *arguments: str, **environment: str) -> set[str]:
    """Run a program and return the modules that it printed in its last line."""
    done = subprocess.run(
        [sys.executable, "-c", program, *arguments],
        env={**os.environ, **environment},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
        timeout=100,
    )
    return set(done.stdout.strip().splitlines()[-1].split())


def modules_of_server(directory: Path, **environment: str) -> set[str]:
    listeners = ("NODE_LISTEN_ADDRESS", "API_REST_ADDRESS", "API_GRPC_ADDRESS")
    defaults = {f"DECUBE_{name}": "127.0.0.1:0" for name in listeners}
    defaults["DECUBE_LOGGING_OUTPUT"] = str(directory / "log")
    return modules_of(SERVER, str(directory), **(defaults | environment))


@pytest.mark.parametrize(("grpc", "budget"), [("true", 1240), ("false", 1115)])
def test_a_server_imports_no_more_modules_than_its_budget(
    tmp_path: Path, grpc: str, budget: int
) -> None:
    modules = modules_of_server(tmp_path, DECUBE_API_GRPC_ENABLED=grpc)
    has_api = "decube.serving.grpc" in modules
    assert has_api == (grpc == "true"), "a disabled API must not be imported"
    assert not modules & {"grpc", "rich", "obstore", "cyclopts"}
    assert len(modules) <= budget


@pytest.mark.parametrize(
    ("arguments", "budget"),
    [
        (["version"], 235),
        (["pods", "get", "a", "--address", "127.0.0.1:1"], 235),
        (["kv", "get", "a", "--endpoints", "127.0.0.1:1", "--timeout", "100ms"], 400),
    ],
    ids=lambda value: value[0] if isinstance(value, list) else "",
)
def test_a_client_command_imports_no_more_modules_than_its_budget(
    arguments: list[str], budget: int
) -> None:
    assert len(modules_of(CLIENT, *arguments)) <= budget


def test_an_agent_does_not_import_what_it_rarely_needs() -> None:
    """`cryptography` alone would be a tenth of its memory."""
    package = "decube.agent"
    imports = f"{package}.process, {package}.node_name, decube.agent.dns.server"
    modules = modules_of(f"import sys, {imports}; print(*sys.modules)")
    assert not modules & {"cryptography", "dns", "grpc", "litestar", "numpy"}
