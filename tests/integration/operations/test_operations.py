"""`decube status operations` shows every kind, and only to those who may see that kind."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.operations import (
    leave_deployment,
    operations,
    operations_error,
    request_reboot,
)
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Teams, workload_spec
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.cli import Cli

PATH = "/decube/v1/operations"


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("server")
    with restic_on_path(directory), Orchestrator(directory) as server:
        server.ensure_started()
        yield Teams(server)


@pytest.fixture(scope="module")
def administrator(teams: Teams) -> Cli:
    return logged_in(teams.server, "cluster-admin")


def start(cli: Cli, namespace: str, *command: str) -> str:
    started = cli.succeed("backups", *command, "--no-wait", "-n", namespace, "-o", "name")
    return started.strip()


def start_endless_rehearsal(teams: Teams, namespace: str) -> tuple[Cli, str]:
    """Without nodes, the pods of its copy never become ready."""
    member = teams.add_ordinary_namespace(namespace)
    assert member.create(kinds.DEPLOYMENTS, "web", spec=workload_spec(1)).is_ok
    admin = logged_in(teams.server, "admin", namespace)
    admin.succeed("backups", "create", "-n", namespace)
    rehearsal = start(admin, namespace, "verify", "--restore")
    wait_until(lambda: operations(admin, "show", rehearsal)["phase"] == "Running", "its start")
    return admin, rehearsal


def test_a_team_sees_only_its_own_operations(teams: Teams, administrator: Cli) -> None:
    red, blue = teams.add("red"), teams.add("blue")
    editor, other = logged_in(teams.server, "edit", "red"), logged_in(teams.server, "admin", "blue")
    backup = start(editor, "red", "create")
    ended = operations(editor, "wait", backup)
    assert (ended["kind"], ended["phase"], ended["user"]) == (
        "backup",
        "Succeeded",
        "edit-red-user",
    )
    deployment = leave_deployment(red, "shop", timedelta())
    plan = request_reboot(teams.root)

    assert {found["id"] for found in operations(editor, "list")["operations"]} == {
        backup,
        deployment,
    }
    assert backup in editor.succeed("status", "operations", "list")
    for options in ((), ("-n", "red"), ("--kind", "reboot")):
        assert operations(other, "list", *options)["operations"] == []
    assert operations_error(other, "show", backup)[0] == 3
    # The response is the same whether the operation exists or not.
    for path in (f"backup/{backup}", "backup/absent", f"deployment/{deployment}"):
        assert blue.send("GET", f"{PATH}/{path}?namespace=red").is_denied()
        assert blue.send("POST", f"{PATH}/{path}/cancel?namespace=red").is_denied()
        assert blue.send("GET", f"{PATH}/{path}?namespace=blue").status == 404
    assert blue.send("POST", f"{PATH}/reboot/{plan}/cancel?namespace=blue").is_denied()
    assert red._replace(token="").send("GET", PATH).is_denied()

    teams.server.kubectl("delete", "namespace", "red")
    teams.add("red")
    assert operations(logged_in(teams.server, "admin", "red"), "list")["operations"] == []
    assert operations(administrator, "show", backup)["phase"] == "Succeeded"


def test_a_cancellation_needs_the_permission_of_its_kind(teams: Teams) -> None:
    admin, rehearsal = start_endless_rehearsal(teams, "slow")
    viewer = logged_in(teams.server, "view", "slow")
    assert "`delete` on backups" in operations(viewer, "show", rehearsal)["cancel_obstacle"]
    assert "forbidden" in operations_error(viewer, "cancel", rehearsal)[1]
    code, message = operations_error(viewer, "wait", rehearsal, "--timeout", "300ms")
    assert (code, "has not ended within 0.3 s" in message) == (7, True)

    assert operations(admin, "cancel", rehearsal)["phase"] == "Cancelled"
    assert "admin-slow-user has cancelled it" in operations_error(viewer, "wait", rehearsal)[1]
    assert "has already ended" in operations_error(admin, "cancel", rehearsal)[1]
    assert "Failed, cancelled" in admin.succeed("backups", "list", "--restores", "-n", "slow")
    admin.succeed("backups", "create", "-n", "slow")  # The namespace is free again.


def test_a_role_in_a_namespace_cancels_nothing_of_an_earlier_one(
    teams: Teams, administrator: Cli
) -> None:
    """It did so for a user who could also view the whole cluster."""
    _, rehearsal = start_endless_rehearsal(teams, "reused")
    teams.server.kubectl("delete", "namespace", "reused")
    teams.add_ordinary_namespace("reused")
    heir = logged_in(teams.server, "admin", "reused", user="heir")
    teams.run("access", "grant", "view", "--user", "heir")

    assert "on backups in the whole cluster" in operations_error(heir, "cancel", rehearsal)[1]
    assert operations(administrator, "cancel", rehearsal)["phase"] == "Cancelled"


def test_a_machine_plan_is_cancelled(teams: Teams, administrator: Cli) -> None:
    plan = request_reboot(teams.root)
    (listed,) = operations(administrator, "list", "--kind", "reboot", "--unfinished")["operations"]
    assert (listed["id"], listed["user"], listed["phase"]) == (plan, "root", "Pending")
    cancelled = operations(administrator, "cancel", plan)
    assert cancelled["finished_at"] >= cancelled["created_at"]
    assert teams.root.send("GET", "/decube/v1/machine-plan").body["state"] == "cancelled"


def test_snapshots_and_rotations_have_their_users(administrator: Cli) -> None:
    administrator.succeed("snapshots", "create", "nightly")
    administrator.succeed("snapshots", "verify", "nightly")
    administrator.succeed("keyring", "rotate", "secrets", "--no-wait")
    for kind in ("snapshot", "snapshot-verification", "rotation"):
        latest = operations(administrator, "list", "--kind", kind)["operations"][0]
        ended = operations(administrator, "wait", latest["id"])
        assert (ended["user"], ended["done"]) == ("cluster-admin-user", ended["total"]), kind


def test_a_deployment_says_why_nobody_else_can_cancel_it(teams: Teams) -> None:
    member = teams.add_ordinary_namespace("apps")
    editor = logged_in(teams.server, "edit", "apps")
    running = leave_deployment(member, "shop", timedelta())
    killed = leave_deployment(member, "blog", timedelta(minutes=1))
    labels = {"decube.io/application": "junk", "decube.io/application-revision": "1"}
    data = {"revision": json.dumps([])}
    assert member.create(kinds.CONFIG_MAPS, metadata={"labels": labels}, data=data).is_ok

    assert "only Ctrl-C there ends it" in operations_error(editor, "cancel", running)[1]
    assert "nobody resumes it" in editor.succeed("status", "operations", "show", running)
    assert "its command was interrupted" in operations_error(editor, "wait", killed)[1]


def test_wrong_filters_are_named(administrator: Cli) -> None:
    code, message = operations_error(administrator, "list", "--kind", "bakup")
    assert (code, "is none of backup, " in message) == (2, True)
    assert "is not 1 to 1000" in operations_error(administrator, "list", "--limit", "1001")[1]


@pytest.mark.slow  # a second start of the server
def test_a_restarted_server_resumes_an_operation(teams: Teams) -> None:
    admin, rehearsal = start_endless_rehearsal(teams, "resumed")
    teams.server.kill()
    teams.server.ensure_started()
    wait_until(lambda: operations(admin, "show", rehearsal)["attempts"] == 2, "the next attempt")
    assert operations(admin, "cancel", rehearsal)["phase"] == "Cancelled"
