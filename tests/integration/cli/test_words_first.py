"""A command with several names checks all of them before it changes the first."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in, role_of, turn_on_access_control
lazy from tests.support.cli import InnerCli

if TYPE_CHECKING:
    from collections.abc import Iterator

WRONG_WORDS = ("version=2", "a b")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("words")) as node:
        node.ensure_started()
        turn_on_access_control(node)
        cli = logged_in(node, "admin")
        job = {"name": "deploy", "command": ["true"], "env_vars": {"args": [{"name": "version"}]}}
        assert cli("jobs", "create", "-f", "-", typed=json.dumps(job)).returncode == 0
        node.kubectl("create", "deployment", "web", "--image=app:1", "--replicas=0")
        node.kubectl("create", "configmap", "settings")
        yield node


@pytest.fixture
def decube(server: Orchestrator, request: pytest.FixtureRequest) -> InnerCli:
    return logged_in(server, role_of(request))


def output_of(decube: InnerCli, line: str) -> str:
    done = decube(*line.split())
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.parametrize("word", [*WRONG_WORDS, "123", "deploy"])
def test_retry_and_cancel_do_nothing_before_a_wrong_word(decube: InnerCli, word: str) -> None:
    """`jobs retry ID version=2` started version 1 again, and then exited with 2."""
    run = output_of(decube, "jobs run deploy version=1")
    assert decube("jobs", "cancel", run, word).returncode == 2
    assert output_of(decube, f"jobs cancel {run}").endswith("is cancelled")
    assert decube("jobs", "retry", run, word).returncode == 2
    assert output_of(decube, "jobs runs --limit 1 -o name") == f"run/{run}"


@pytest.mark.parametrize(
    ("creation", "command", "reading"),
    [
        pytest.param("", "jobs delete deploy", "jobs list", marks=pytest.mark.role("admin")),
        (
            "jobs schedule create a deploy --cron @yearly",
            "jobs schedule remove a",
            "jobs schedule list",
        ),
        ("jobs triggers create a deploy", "jobs triggers remove a", "jobs triggers list"),
        ("leases create me --ttl 1h", "leases delete {}", "leases list"),
        ("pods create a", "pods delete a", "pods list"),
        pytest.param(
            "access tokens create a",
            "access tokens revoke {}",
            "access tokens list",
            marks=pytest.mark.role("cluster-admin"),
        ),
        ("", "delete configmap/settings", "get configmap settings"),
        ("", "scale --replicas 1 deployment/web", "get deployment web"),
        ("", "rollout restart deployment/web", "get deployment web"),
    ],
)
def test_a_usage_error_changes_nothing(
    decube: InnerCli, creation: str, command: str, reading: str
) -> None:
    """These commands acted on the first name, and then exited with 2 for the second."""
    created = output_of(decube, f"{creation} -o json") if creation else "{}"
    words = command.format(json.loads(created).get("id")).split()

    def state() -> object:
        if reading.startswith("get"):
            metadata = json.loads(output_of(decube, f"{reading} -o json"))["metadata"]
            return metadata["uid"], metadata.get("generation")
        return output_of(decube, f"{reading} -o name")

    before = state()
    for word in WRONG_WORDS:
        done = decube(*words, word)
        assert (done.returncode, state()) == (2, before), done.stderr


@pytest.mark.role("admin")
def test_snapshots_are_not_deleted_before_a_malformed_word(decube: InnerCli) -> None:
    """Any printable text can be the name of a snapshot, so few words are malformed."""
    snapshot = output_of(decube, "snapshots create -o name")
    assert decube("snapshots", "delete", "--yes", snapshot, "lease/a").returncode == 2
    assert snapshot in output_of(decube, "snapshots list -o name")
