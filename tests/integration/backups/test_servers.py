"""Permissions, new machines, schedules and problems: backups of namespaces without volumes."""

from __future__ import annotations

import os
import shutil
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Teams
from tests.support.users import logged_in
from tests.support.waiting import wait_until
from tools.permission_tables import COMMANDS, permission_in
from tools.servers import EtcdProcess

from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.orchestrator.teams import Member

SECRET = "Zk3vQ8xW1nB7tY5rL0pM4sD9gH2jC6aF8eU1iO3wXyz"  # noqa: S105 - of this test


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("server")
    with restic_on_path(directory), Orchestrator(directory) as server:
        server.ensure_started()
        yield Teams(server)


def backups_of(member: Member, namespace: str = "") -> Backups:
    return Backups(member.server, namespace or member.namespace, member.token)


def reasons(member: Member) -> list[str]:
    problems = member.send_to_rest_port("GET", "/problems").body["problems"]
    return [problem["reason"] for problem in problems if problem["source"] == "backups"]


def test_a_team_reaches_only_its_own_backups(teams: Teams) -> None:
    red, blue = teams.add("red"), teams.add("blue")
    assert red.create(kinds.CONFIG_MAPS, "settings", data={"a": "1"}).is_ok
    backup = backups_of(red).run("create")["id"]
    for command in (
        ("list",),
        ("create",),
        ("show", backup),
        ("verify",),
        ("delete", backup, "--yes"),
        ("schedule", "@daily"),
        ("restore", "--to-namespace", "blue"),
    ):
        assert "forbidden" in backups_of(blue, "red").error(*command)
    assert "forbidden" in backups_of(red).error("restore", "--to-namespace", "blue")
    assert "forbidden" in backups_of(red).error("schedule", "@daily", "-A")
    assert red.send("GET", "/decube/v1/backup-repository/config").status == 401

    assert red.delete(kinds.CONFIG_MAPS, "settings").is_ok
    assert backups_of(red).run("restore")["created"] == 1
    assert red.patch(kinds.CONFIG_MAPS, "settings", {"data": {"a": "2"}}).is_ok
    assert backups_of(red).run("restore")["created"] == 0
    assert red.get(kinds.CONFIG_MAPS, "settings")["data"] == {"a": "2"}
    backups_of(teams.root, "red").run("restore", "--overwrite", "--yes")
    assert red.get(kinds.CONFIG_MAPS, "settings")["data"] == {"a": "1"}


def test_a_restore_grants_no_rights(teams: Teams) -> None:
    green, root = teams.add("green"), teams.root.within("green")
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"}
    subjects = [{"kind": "User", "name": "green"}]
    assert root.create(kinds.ROLE_BINDINGS, "revoked", roleRef=role, subjects=subjects).is_ok
    backups_of(green).run("create")
    assert root.delete(kinds.ROLE_BINDINGS, "revoked").is_ok
    assert backups_of(green).run("restore")["held_back"] == ["rolebinding/revoked"]
    restore = backups_of(green).run("restore", "--object=rolebinding/revoked", is_ok=False)
    assert (restore["phase"], len(restore["errors"])) == ("Partial", 1)
    assert restore["errors"][0].startswith("rolebinding revoked")
    assert root.get(kinds.ROLE_BINDINGS, "revoked")["kind"] == "Status"


def test_the_next_owner_of_a_name_gets_no_backups(teams: Teams) -> None:
    first = teams.add("reused")
    assert first.create(kinds.SECRETS, "private", stringData={"a": "1"}).is_ok
    backup = backups_of(first).run("create")["id"]
    teams.server.kubectl("delete", "namespace", "reused")
    second = backups_of(teams.add("reused"))
    assert not second.phases()
    assert "has no backup" in second.error("restore", backup)
    root = backups_of(teams.root, "reused")
    assert root.phases() == {backup: "Succeeded"}

    # An administrator's restore without an id fell back to the other team's backup.
    size = {"requests": {"storage": "1Mi"}}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": size, "volumeName": "absent"}
    assert teams.root.within("reused").create(kinds.PERSISTENT_VOLUME_CLAIMS, "a", spec=spec).is_ok
    assert "is partial" in second.error("create")
    assert "no complete backup" in root.error("restore")
    assert "earlier namespace" in root.run("restore", backup)["notes"][0]


def test_a_failing_location_is_a_problem(teams: Teams) -> None:
    member = teams.add("broken")
    (obstacle := teams.server.directory / "data" / "backups" / "broken").parent.mkdir(exist_ok=True)
    obstacle.write_text("a file")
    assert str(obstacle) in backups_of(member).error("create")
    assert reasons(member) == ["BackupFailed"]
    # In guarded mode each team saw it, and with it the output of another team's hooks.
    assert not reasons(teams.add("neighbour"))
    assert "BackupFailed" in reasons(teams.root)
    obstacle.unlink()
    backups_of(member).run("create")


def test_default_is_restored_under_another_name(teams: Teams) -> None:
    root = teams.root.within("default")
    assert root.create(kinds.CONFIG_MAPS, "settings").is_ok
    backups_of(root).run("create")
    backups_of(root).run("restore", "--to-namespace", "other")
    assert root.within("other").get(kinds.CONFIG_MAPS, "settings")["kind"] == "ConfigMap"


def test_a_restored_namespace_has_its_schedule_again(teams: Teams) -> None:
    backups = backups_of(teams.add("lost"))
    backups.run("schedule", "@yearly")
    backups.run("create")
    teams.server.kubectl("delete", "namespace", "lost")
    assert backups_of(teams.root, "lost").run("restore")["held_back"] == []
    assert "@yearly" in backups.text("schedule")


# test_location.py has the commands that change the whole cluster.
@pytest.mark.parametrize(
    "name", [name for name in COMMANDS if name.startswith("backups ") and "location" not in name]
)
def test_a_command_needs_no_more_than_the_manual_lists(teams: Teams, name: str) -> None:
    user = name.replace(" --", "-").replace(" ", "-").lower()
    root = teams.add_ordinary_namespace(user)
    rules = [
        {"verbs": [needed.verb], "resources": [needed.resource], "apiGroups": [needed.group]}
        for needed in map(permission_in, COMMANDS[name])
    ]
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": user}
    subjects = [{"kind": "User", "name": user}]
    backup = backups_of(root).run("create")["id"]
    backups_of(root).run("schedule", "@yearly")
    assert root.create(kinds.ROLES, user, rules=rules).is_ok
    assert root.create(kinds.ROLE_BINDINGS, user, roleRef=role, subjects=subjects).is_ok
    backups = Backups(teams.server, user, teams.run("access", "tokens", "create", user))
    words = name.replace("CRON", "@yearly").split()[1:]
    backups.text(*words, *{"show": [backup], "delete": [backup, "--yes"]}.get(words[0], ()))


def test_a_namespace_cannot_exceed_its_quota(tmp_path: Path) -> None:
    settings = {"DECUBE_SNAPSHOT_BACKUP_BYTES_MAX": "100000"}
    with restic_on_path(tmp_path), Orchestrator(tmp_path, **settings) as server:
        server.ensure_started()
        backups, file = Backups(server, "shop"), tmp_path / "random"

        def add(namespace: str, name: str) -> None:
            file.write_bytes(os.urandom(60_000))
            server.kubectl("-n", namespace, "create", "configmap", name, f"--from-file={file}")

        for namespace in ("shop", "shop-2"):
            server.kubectl("create", "namespace", namespace)
            add(namespace, "first")
        Backups(server, "shop-2").run("create")
        first = backups.run("create")["id"]
        server.kubectl("-n", "shop", "delete", "configmap", "first")
        add("shop", "second")
        assert "snapshot.backup_bytes_max" in backups.error("create")
        backups.run("verify")
        backups.text("delete", first, "--yes")
        backups.run("create")


def test_the_secret_and_the_location_are_enough(tmp_path: Path) -> None:
    def server(name: str, secret: str) -> Orchestrator:
        (tmp_path / name).mkdir()
        settings = {"DECUBE_SNAPSHOT_LOCATION": str(location), "DECUBE_CLUSTER_SECRET": secret}
        return Orchestrator(tmp_path / name, **settings)

    (location := tmp_path / "location").mkdir()
    with restic_on_path(tmp_path):
        with server("old", SECRET) as old:
            old.ensure_started()
            old.kubectl("create", "namespace", "shop")
            old.kubectl(
                "-n", "shop", "create", "secret", "generic", "db", "--from-literal=a=hunter2"
            )
            old.kubectl("-n", "shop", "create", "deployment", "web", "--image=any")
            backup = Backups(old, "shop").run("create")["id"]
        shutil.rmtree(tmp_path / "old")
        with server("new", SECRET) as new:
            new.ensure_started()
            backups = Backups(new, "shop")
            assert backups.phases("-A") == {backup: "Succeeded"}
            assert backups.run("restore")["created"] == 3
            assert "aHVudGVyMg==" in new.kubectl("-n", "shop", "get", "secret/db", "-o", "yaml")
            backups.text("delete", backup, "--yes")
            assert not list(location.glob("backups/shop/objects/data/*/*"))


@pytest.mark.slow  # Schedules count in minutes.
def test_a_schedule_takes_backups_and_lets_old_ones_expire(teams: Teams) -> None:
    backups = backups_of(teams.add("scheduled"))
    assert "minute" in backups.error("schedule", "61 * * * *")
    manual = backups.run("create")["id"]
    keep = ("--keep-last=1", "--keep-daily=0", "--keep-weekly=0", "--keep-monthly=0")
    assert "1 last" in backups.text("schedule", "* * * * *", *keep)
    seen: set[str] = set()

    def has_replaced_one() -> bool:
        phases = backups.phases()
        seen.update(phases)
        return len(seen) > 2 and list(phases.values()) == ["Succeeded"] * 2 and manual in phases

    wait_until(has_replaced_one, "two scheduled backups", 200)
    assert not backups.run("schedule", "--off")["schedules"]


@pytest.mark.slow  # two starts of a server, and the wait for a rotation
def test_backups_outlast_a_rotation_and_name_a_wrong_secret(tmp_path: Path) -> None:
    (location := tmp_path / "location").mkdir()
    (file := tmp_path / "secret").write_text(SECRET)
    settings = {"DECUBE_SNAPSHOT_LOCATION": str(location), "DECUBE_CLUSTER_SECRET_FILE": str(file)}
    rotated = SECRET[::-1]

    def server(name: str) -> Orchestrator:
        (tmp_path / name).mkdir()
        return Orchestrator(tmp_path / name, **settings)

    with restic_on_path(tmp_path):
        with server("old") as old:
            old.ensure_started()
            backup = Backups(old).run("create")["id"]
            file.write_text(f"{rotated}\n{SECRET}\n")
            keys = location / "backups" / "default" / "objects" / "keys"
            wait_until(lambda: len(list(keys.glob("?" * 64))) == 3, "a key for the new secret")
        file.write_text(SECRET.swapcase())
        with server("new") as new:
            new.ensure_started()
            assert "another cluster secret" in Backups(new).error("restore")
            assert "another cluster secret" in Backups(new).error("create")
            file.write_text(f"{SECRET.swapcase()}\n{rotated}\n")
            assert Backups(new).run("restore")["request"]["backup"] == backup


@pytest.mark.slow  # two servers, and a failover
def test_without_a_shared_location_servers_read_the_backups_of_others(tmp_path: Path) -> None:
    with restic_on_path(tmp_path), EtcdProcess(tmp_path) as etcd, ExitStack() as stack:
        etcd.ensure_started()

        def start(name: str) -> Orchestrator:
            (tmp_path / name).mkdir()
            settings = {
                "DECUBE_STORE_BACKEND": "etcd",
                "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
                "DECUBE_STORE_LEADER_TTL": "5s",
                "DECUBE_CLUSTER_SECRET": SECRET,
                "DECUBE_NODE_ID": name,
            }
            server = stack.enter_context(Orchestrator(tmp_path / name, **settings))
            server.ensure_started()
            return server

        first, second = start("a"), start("b")
        backups = Backups(second)
        second.kubectl("create", "configmap", "settings")
        old = backups.run("create")
        first.kill()
        new = backups.run("create")
        assert (old["server"], new["server"]) == ("a", "b")
        backups.run("verify", new["id"])
        first.ensure_started()
        viewer = logged_in(second, "view")
        wait_until(lambda: not viewer("backups", "list").stderr, "the other server", 60)
        wait_until(lambda: backups.phases()[old["id"]] == "Succeeded", "its backup", 60)
        backups.run("restore", old["id"], "--to-namespace", "copy")
        assert "settings" in second.kubectl("get", "configmaps", "-n", "copy")
        backups.text("delete", old["id"], "--yes")
        assert not list(first.directory.glob("data/backups/default/objects/data/*/*"))
