"""Who runs the commands of a test: by default a user who has logged in on another machine.

    ada = logged_in(server, "edit", "shop")     # the least role that the manual names
    owner = as_owner(server, reason="only the owner can read the cluster secret")

A user has a home directory of its own, and calls the REST port with a token. The data directory of
the server, with its socket, local token and admin kubeconfig, does not exist for these commands.
"""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support import hidden_directory
from tests.support.cli import InnerCli

if TYPE_CHECKING:
    import pytest
    from tests.support.nodes.containerd import Network
    from tools.servers import NodeProcess


def logged_in(
    server: NodeProcess, role: str, *namespaces: str, user: str = "", group: str = ""
) -> InnerCli:
    """Return the commands of a user with a role: in some namespaces, or else in all.

    "" is no role. The server needs the orchestrator or access control; for jobs, access control.
    Later calls for the same user return the same login.
    """
    user = user or "-".join((role or "nobody", *namespaces, "user"))
    home = server.directory / "laptops" / user
    laptop = laptop_beside(server, home)
    if not _issues_certificates(server):
        # Only a login with the fingerprint of a CA becomes the default of all commands.
        laptop.environment["DECUBE_ADDRESS"] = f"http://{server.rest_address}"
    if not (home / ".config/decube/tokens.json").exists():
        owner = as_owner(server, reason="somebody has to create the first token")
        if role and not namespaces:
            owner.succeed("access", "grant", role, "--user", user)
        for namespace in namespaces:
            owner.succeed("access", "grant", role, "--user", user, "-n", namespace)
        laptop.succeed(*_login_command(owner, user, group))
    return laptop


def turn_on_access_control(server: NodeProcess) -> str:
    """Run `decube access init`, and return the token of the first administrator."""
    owner = as_owner(server, reason="only the owner can turn access control on")
    on_rest_port = owner.with_variables(DECUBE_ADDRESS=server.rest_address)
    return on_rest_port.succeed("access", "init", "--user", "first", "--yes").strip()


def executor_login(server: NodeProcess, name: str) -> tuple[str, str]:
    """Return the options that an executor needs for a server with access control."""
    owner = as_owner(server, reason="somebody has to create the token")
    created = owner.succeed("access", "tokens", "create", "--executor", name, "-o", "json")
    return "--token", json.loads(created)["token"]


def role_of(request: pytest.FixtureRequest) -> str:
    """Return the role of a fixture's user: `edit`, unless the test has the mark `role`."""
    mark = request.node.get_closest_marker("role")
    return str(mark.args[0]) if mark else "edit"


def with_token(server: NodeProcess, token: str) -> InnerCli:
    """Return the commands of a script on another machine, for a server without TLS."""
    laptop = laptop_beside(server, server.directory / "laptops" / "script")
    return laptop.with_variables(DECUBE_ADDRESS=server.rest_address, DECUBE_TOKEN=token)


def laptop_beside(server: NodeProcess, home: Path) -> InnerCli:
    """Return the commands of somebody on another machine, who has not logged in."""
    home.mkdir(parents=True, exist_ok=True)
    environment = {
        "HOME": str(home),
        "XDG_CONFIG_HOME": str(home / ".config"),
        "KUBECONFIG": "",
        "DECUBE_NODE_DATA_DIR": str(home / "no-server"),
        hidden_directory.VARIABLE: str(_data_directory(server)),
    }
    return InnerCli(environment, reason="this is a user's machine", network=_network_of(server))


def as_owner(server: NodeProcess, *, reason: str) -> InnerCli:
    """Return the commands of the owner of a server, on its machine. Say why no user will do."""
    data = _data_directory(server)
    environment = {
        "XDG_CONFIG_HOME": str(server.directory / "home"),
        "KUBECONFIG": "",
        "DECUBE_NODE_DATA_DIR": str(data),
        "DECUBE_ADDRESS": f"unix:{data}/rest.sock",
    }
    return InnerCli(environment, reason=reason, network=_network_of(server))


def _login_command(owner: InnerCli, user: str, group: str) -> list[str]:
    """Create a token, and return the command that is printed with it, or else the plain one."""
    created = owner("access", "tokens", "create", user, *(("--group", group) if group else ()))
    assert created.returncode == 0, created.stderr
    for line in created.stderr.splitlines():
        if line.startswith("  decube login"):
            return shlex.split(line)[1:]
    return ["login", "--token", created.stdout.strip()]


def _issues_certificates(server: NodeProcess) -> bool:
    return server.environment.get("DECUBE_SECURITY_ISSUE_CERTIFICATES") == "true"


def _network_of(server: NodeProcess) -> Network | None:
    """Return the network of a server that has a machine: its REST port is on loopback there."""
    return getattr(server, "network", None)


def _data_directory(server: NodeProcess) -> Path:
    return Path(server.environment["DECUBE_NODE_DATA_DIR"])
