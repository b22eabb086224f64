"""Names and values come back unchanged, and select only their own object."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.users import logged_in
lazy from tests.support.node import NodeProcess

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.cli import Cli


@pytest.fixture
def admin(running: NodeProcess) -> Cli:
    return logged_in(running, "admin")


@pytest.fixture
def cluster_admin(running: NodeProcess) -> Cli:
    return logged_in(running, "cluster-admin")


def printed(cli: Cli, *arguments: str, typed: str = "") -> dict[str, Any]:
    done = cli(*arguments, "-o", "json", typed=typed)
    assert done.returncode == 0, done.stderr
    return dict(json.loads(done.stdout))


@pytest.mark.parametrize("kind", ["user", "group"])
def test_a_grant_is_for_the_exact_name(cluster_admin: Cli, kind: str) -> None:
    """Spaces around the name were dropped, so the role of another user changed."""
    printed(cluster_admin, "access", "grant", "view", f"--{kind}=bob")
    printed(cluster_admin, "access", "grant", "edit", f"--{kind}= bob")
    for role, name, result in [
        ("view", "bob ", "was not granted"),
        ("edit", "bob", "was not granted"),
        ("view", "bob", "revoked"),
        ("edit", " bob", "revoked"),
    ]:
        assert (
            printed(cluster_admin, "access", "revoke", role, f"--{kind}={name}")["result"] == result
        )


def test_an_access_review_is_for_the_exact_name(cluster_admin: Cli) -> None:
    """It responded for the name without spaces. Commas separate groups."""
    printed(cluster_admin, "access", "grant", "view", "--user=eve")
    printed(cluster_admin, "access", "grant", "view", "--group=o=x")
    can_list = ("access", "can-i", "list", "pods")
    assert cluster_admin(*can_list, "--as=eve").stdout == "yes\n"
    assert cluster_admin(*can_list, "--as=eve ").stdout != "yes\n"
    assert cluster_admin(*can_list, "--as=kim", "--as-group=o=x ").stdout != "yes\n"
    assert cluster_admin(*can_list, "--as=kim", "--as-group=dev,o=x").stdout == "yes\n"


def test_leases_are_listed_by_the_exact_holder_and_name(cli: Cli) -> None:
    """The holder "a " got the leases of "a" instead of its own."""
    printed(cli, "leases", "create", "a", "--name=first")
    printed(cli, "leases", "create", "a ")
    (lease,) = printed(cli, "leases", "list", "--holder=a ")["leases"]
    assert lease["holder"] == "a "
    assert not printed(cli, "leases", "list", "--name=first ")["leases"]


def test_a_namespace_with_a_space_is_not_the_one_without(cli: Cli) -> None:
    """The pod of the other namespace was deleted."""
    printed(cli, "pods", "create", "web", "-n", "shop")
    assert cli("pods", "get", "web", "-n", "shop ").returncode == 0
    assert "starts or ends with a space" in cli("pods", "delete", "web", "-n", "shop ").stderr
    assert printed(cli, "pods", "get", "web", "-n", "shop")["name"] == "web"


@pytest.mark.parametrize("value", ["a\x85b", "a \u2028 b", "a\x7f\x9b😀"])
def test_yaml_output_is_read_back_unchanged(cli: Cli, value: str) -> None:
    """U+0085 was written as it is, and YAML folded it into a space."""
    cli("pods", "delete", "noted")
    printed(cli, "pods", "create", "noted", f"--annotation=note={value}")
    document = cli("pods", "get", "noted", "-o", "yaml").stdout
    cli("pods", "delete", "noted")
    printed(cli, "pods", "create", "-f", "-", typed=document)
    assert printed(cli, "pods", "get", "noted")["annotations"] == {"note": value}


def test_a_template_has_the_exact_defaults(cli: Cli, admin: Cli, tmp_path: Path) -> None:
    """Line breaks of Unicode became spaces, and control characters made the file unreadable."""
    value = "a\x85b \u2028 c\x7f\n😀"
    parameter = {"name": "text", "default": value, "choices": [value, "x\ny"]}
    job = {"name": "filled", "command": ["id"], "env_vars": {"args": [parameter]}}
    text = json.dumps(job).replace(r"\ud83d\ude00", "😀")
    printed(admin, "jobs", "create", "-f", "-", typed=text)
    file = str(tmp_path / "parameters.yaml")
    assert cli("jobs", "template", "filled", file).returncode == 0
    assert printed(cli, "jobs", "run", "filled", "-f", file)["arguments"] == {"text": value}


def test_the_keys_of_a_job_file_need_no_quotes(cli: Cli, admin: Cli) -> None:
    """`on` was rejected as "requires.True", and `007` as "requires.7"."""
    text = "{name: keyed, command: [id], requires: {on: a, 007: b, 1.10: c, true: d}}"
    printed(admin, "jobs", "create", "-f", "-", typed=text)
    requires = printed(cli, "jobs", "describe", "keyed")["requires"]
    assert requires == {"on": "a", "007": "b", "1.10": "c", "true": "d"}
