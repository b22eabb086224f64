"""The socket in the data directory, which the server's owner uses without a token."""

from __future__ import annotations

import json
import stat
from typing import TYPE_CHECKING

from tests.integration.access.test_control import protect

if TYPE_CHECKING:
    from tests.support.cli import Cli
    from tests.support.node import NodeProcess


async def test_the_owner_may_do_everything_without_a_token(node: NodeProcess, decube: Cli) -> None:
    node.ensure_started()
    await protect(node)
    path = node.directory / "data" / "rest.sock"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600

    rejected = decube("pods", "list")
    assert rejected.returncode == 10
    assert "decube login" in rejected.stderr
    assert decube("pods", "create", "a", "--address", f"unix:{path}").returncode == 0
    assert decube("pods", "list", "-o", "name", "--address", f"unix:{path}").stdout == "pod/a\n"

    assert node.stop() == 0
    assert not path.exists()
    log = (node.directory / "data" / "audit.log").read_text().splitlines()
    assert json.loads(log[-1])["user"] == "system:owner"


def test_a_server_replaces_the_socket_of_a_killed_one(node: NodeProcess, decube: Cli) -> None:
    node.ensure_started()
    node.kill()
    node.start()
    node.wait_until_ready()
    path = node.directory / "data" / "rest.sock"
    assert decube("status", "--address", f"unix:{path}").returncode == 0
    node.kill()
    gone = decube("status", "--address", f"unix:{path}")
    assert gone.returncode == 7
    assert "only a running server" in gone.stderr
