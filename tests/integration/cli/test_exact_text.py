"""Names and values come back unchanged, and select only their own object."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from tests.support.cli import Cli


def printed(cli: Cli, *arguments: str, typed: str = "") -> dict[str, Any]:
    done = cli(*arguments, "-o", "json", typed=typed)
    assert done.returncode == 0, done.stderr
    return dict(json.loads(done.stdout))


@pytest.mark.parametrize("kind", ["user", "group"])
def test_a_grant_is_for_the_exact_name(cli: Cli, kind: str) -> None:
    """Spaces around the name were dropped, so the role of another user changed."""
    printed(cli, "access", "grant", "view", f"--{kind}=bob")
    printed(cli, "access", "grant", "edit", f"--{kind}= bob")
    for role, name, result in [
        ("view", "bob ", "was not granted"),
        ("edit", "bob", "was not granted"),
        ("view", "bob", "revoked"),
        ("edit", " bob", "revoked"),
    ]:
        assert printed(cli, "access", "revoke", role, f"--{kind}={name}")["result"] == result


def test_an_access_review_is_for_the_exact_name(cli: Cli) -> None:
    """It responded for the name without spaces, and for the parts of a group with commas."""
    printed(cli, "access", "grant", "view", "--user=eve")
    printed(cli, "access", "grant", "view", "--group=o=x")
    can_list = ("access", "can-i", "list", "pods")
    assert cli(*can_list, "--as=eve").stdout == "yes\n"
    assert cli(*can_list, "--as=eve ").stdout != "yes\n"
    assert cli(*can_list, "--as=kim", "--as-group=o=x ").stdout != "yes\n"
    done = cli(*can_list, "--as=kim", "--as-group=cn=dev,o=x")
    assert (done.returncode, done.stdout) == (2, "")
    assert "comma" in done.stderr


def test_leases_are_listed_by_the_exact_holder_and_name(cli: Cli) -> None:
    """The holder "a " got the leases of "a" instead of its own."""
    printed(cli, "leases", "create", "a", "--name=first")
    printed(cli, "leases", "create", "a ")
    (lease,) = printed(cli, "leases", "list", "--holder=a ")["leases"]
    assert lease["holder"] == "a "
    assert printed(cli, "leases", "list", "--name=first ")["leases"] == []


def test_runs_are_listed_by_the_exact_job(cli: Cli) -> None:
    printed(cli, "jobs", "create", "-f", "-", typed="{name: listed, command: [id]}")
    printed(cli, "jobs", "run", "listed")
    assert "listed" in cli("jobs", "runs", "--job=listed").stdout
    assert cli("jobs", "runs", "--job=listed ", "-o", "name").stdout == ""


def test_a_namespace_with_a_space_is_not_the_one_without(cli: Cli) -> None:
    """The pod of the other namespace was deleted."""
    printed(cli, "pods", "create", "web", "-n", "shop")
    assert "starts or ends with a space" in cli("pods", "delete", "web", "-n", "shop ").stderr
    assert printed(cli, "pods", "get", "web", "-n", "shop")["name"] == "web"
