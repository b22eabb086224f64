"""Users exchange their credentials for short-lived signed tokens."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import Cli, InnerCli
from tests.support.node import NodeProcess

from decube.client.rest import RestClient
from decube.client.routes import SIGNED_TOKENS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

CREATE = ("access", "tokens", "create")


@pytest.fixture(scope="module")
def protected(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Return a server for all tests that need access control."""
    with NodeProcess(tmp_path_factory.mktemp("node")) as process:
        process.ensure_started()
        yield process


@pytest.fixture(scope="module")
def admin(protected: NodeProcess) -> InnerCli:
    """Return the command line of the first administrator."""
    config = protected.directory / "config"
    decube = InnerCli(
        {"DECUBE_ADDRESS": protected.rest_address, "XDG_CONFIG_HOME": str(config)},
        reason="only the owner can turn access control on",
    )
    assert decube("access", "init", "--yes", "--user", "ada").returncode == 0
    return decube


def as_user(cli: InnerCli, token: str) -> InnerCli:
    """Return the command line of a client with a token."""
    return cli.with_variables(DECUBE_TOKEN=token)


def created(cli: InnerCli, *options: str) -> dict[str, Any]:
    """Create a token."""
    done = cli(*CREATE, *options, "-o", "json")
    assert done.returncode == 0, done.stderr
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def test_a_service_shows_others_only_a_short_token(admin: InnerCli) -> None:
    long = created(admin, "--service", "web", "--expires", "1h")
    web = as_user(admin, long["token"])
    short = created(web, "--signed", "--expires", "2h")
    assert short["user"] == "system:service:web"
    assert short["expires_at"] < long["expires_at"]
    identity = json.loads(as_user(admin, short["token"])("whoami", "-o", "json").stdout)
    assert (identity["user"], identity["method"]) == ("system:service:web", "signed-token")
    assert identity["credential"] == short["id"]

    assert admin("access", "tokens", "revoke", long["id"]).returncode == 0
    rejected = as_user(admin, short["token"])("whoami")
    assert (rejected.returncode, "revoked" in rejected.stderr) == (10, True)


def test_a_signed_token_gets_no_other_tokens(admin: InnerCli) -> None:
    """An administrator's short-lived token created lasting ones, which outlived its end."""
    short = as_user(admin, created(admin, "--signed")["token"])
    assert short("pods", "list").returncode == 0
    for options in (["--signed"], ["ada"], ["--executor", "x"]):
        rejected = short(*CREATE, *options)
        assert (rejected.returncode, "from which it came" in rejected.stderr) == (11, True), options


def test_only_administrators_get_signed_tokens_for_others(admin: InnerCli) -> None:
    eve = as_user(admin, created(admin, "eve")["token"])
    assert admin("access", "grant", "admin", "--user", "eve").returncode == 0
    for options in (["--service", "web"], ["--executor", "x"], ["ada"], ["eve", "--group", "ops"]):
        rejected = eve(*CREATE, "--signed", *options)
        assert (rejected.returncode, "impersonate" in rejected.stderr) == (11, True), options
        assert created(admin, "--signed", *options)["expires_in_seconds"] == 3600
    assert created(eve, "--signed", "eve")["user"] == "eve"


def test_a_service_asks_about_the_tokens_that_it_receives(
    admin: InnerCli, protected: NodeProcess
) -> None:
    registry = RestClient(protected.rest_address, timeout_s=30)
    registry.token = created(admin, "--service", "registry")["token"]

    def verified(token: str, audience: str = "registry") -> dict[str, Any]:
        body = {"token": token, "audience": audience}
        found: dict[str, Any] = registry.call("POST", f"{SIGNED_TOKENS}/verify", body=body)
        return found

    long = created(admin, "bob", "--group", "ops")
    short = created(as_user(admin, long["token"]), "--signed", "--audience", "registry")["token"]
    # Only the service of the audience can use it.
    assert as_user(admin, short)("whoami").returncode == 10
    response = verified(short)
    assert (response["valid"], response["user"], response["groups"][0]) == (True, "bob", "ops")
    for token, audience in ((short, "decube"), (long["token"], "registry"), ("a.b.c", "registry")):
        response = verified(token, audience)
        assert (response["valid"], response["user"]) == (False, "")
        assert "rejected" in response["reason"]
    assert admin("access", "tokens", "revoke", long["id"]).returncode == 0
    assert "revoked" in verified(short)["reason"]


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (["--signed", "--expires", "25h"], "10 to 86400 seconds"),
        (["--signed", "--note", "x"], "has no note"),
        (["ada", "--audience", "x"], "--signed"),
        (["--signed", "--group", "x"], "name is required"),
        ([], "name one user"),
    ],
)
def test_contradicting_options_are_rejected(
    admin: InnerCli, options: list[str], reason: str
) -> None:
    rejected = admin(*CREATE, *options)
    assert (rejected.returncode, reason in rejected.stderr) == (2, True), rejected.stderr


def test_no_signed_tokens_without_access_control(node: NodeProcess, decube: Cli) -> None:
    node.ensure_started()
    rejected = decube(*CREATE, "--signed")
    assert (rejected.returncode, "need no token" in rejected.stderr) == (5, True)


def test_the_owner_gets_a_signed_token(admin: InnerCli, protected: NodeProcess) -> None:
    socket: Path = protected.directory / "data" / "rest.sock"
    owner = admin.with_variables(DECUBE_ADDRESS=f"unix:{socket}")
    short = created(owner, "--signed", "--service", "backup")
    identity = as_user(admin, short["token"])("whoami", "-o", "json").stdout
    assert json.loads(identity)["groups"] == ["system:services", "system:authenticated"]
