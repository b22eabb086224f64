"""Servers with `security.issue_certificates` and `access.required`, as installations run them."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from tests.support.cli import InnerCli
from tools.ports import free_port

from decube.client.tls import insecure_tls_context

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.cli import Cli
    from tools.servers import NodeProcess


def secure(server: NodeProcess) -> None:
    """Give a server that has not started the settings of an installation."""
    server.ports["kubernetes"] = free_port()
    server.environment = {
        **server.environment,
        "DECUBE_SECURITY_ISSUE_CERTIFICATES": "true",
        "DECUBE_ACCESS_REQUIRED": "true",
        "DECUBE_ORCHESTRATOR_ENABLED": "true",
        "DECUBE_ORCHESTRATOR_ADDRESS": f"127.0.0.1:{server.ports['kubernetes']}",
    }
    server.ready_url = f"https://{server.rest_address}/health"
    server.tls = insecure_tls_context()
    server.poll_interval_s = 0.1


def succeed(cli: Cli, *arguments: str, typed: str = "") -> str:
    """Run a command that must succeed, and return its output."""
    result = cli(*arguments, typed=typed)
    assert result.returncode == 0, (arguments, result.stdout, result.stderr)
    return result.stdout


def printed_login(owner: Cli, user: str, *options: str) -> list[str]:
    """Create a token, and return the arguments of the login command that is printed with it."""
    printed = owner("access", "tokens", "create", user, *options).stderr
    (command,) = (line for line in printed.splitlines() if line.startswith("  decube login"))
    return shlex.split(command)[1:]


def laptop(home: Path) -> Cli:
    """Return the commands of a user who has nothing but an empty home directory."""
    nothing = str(home / "no-server")
    return InnerCli(
        {"DECUBE_NODE_DATA_DIR": nothing, "XDG_CONFIG_HOME": str(home), "KUBECONFIG": ""},
        reason="this is a user's machine",
    )
