"""Timelines and reverts on a real server, with `decube history` and kubectl."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from tests.support.users import logged_in

if TYPE_CHECKING:
    from tests.support.cli import InnerCli
    from tests.support.orchestrator.server import Orchestrator

PATH = "/decube/v1/history/api/v1/namespaces/default"
AS_ANN = "--as=ann"


def decube(server: Orchestrator, *arguments: str, is_ok: bool = True) -> str:
    done = logged_in(server, "edit")(*arguments)
    assert (done.returncode == 0) == is_ok, done.stderr
    return done.stdout + done.stderr


def entries(server: Orchestrator, path: str, *options: str) -> list[dict[str, Any]]:
    return list(json.loads(server.kubectl("get", "--raw", path, *options))["items"])


def test_a_change_is_shown_with_its_manager_and_reverted(server: Orchestrator) -> None:
    server.kubectl("create", "deployment", "web", "--image=web:1")
    server.kubectl("set", "image", "deployment/web", "web=web:2\x1b[2J")
    text = decube(server, "history", "deploy/web")
    assert "deployment/web changed  by kubectl-set, 20" in text
    assert "containers[web].image:\n    - web:1\n    + web:2\\x1b[2J\n" in text
    changed, created = json.loads(decube(server, "history", "deploy/web", "-o", "json"))["items"]
    assert (changed["type"], created["manager"]) == ("Updated", "kubectl-create")

    revert = ("history", "deploy/web", "--revert", str(created["revision"]))
    assert "--yes is required" in decube(server, *revert, is_ok=False)
    assert "web:2" in server.kubectl("get", "deployment/web", "-o", "json")
    assert "reverted to revision" in decube(server, *revert, "--yes")
    assert "web:2" not in server.kubectl("get", "deployment/web", "-o", "json")


def test_the_end_of_a_timeline_is_no_error(cli: InnerCli, server: Orchestrator) -> None:
    """Each timeline ended with `decube:` and a setting on stderr, also a complete one."""
    server.kubectl("create", "configmap", "new")
    done = cli("history", "cm/new")
    # The restore of another test compacts the history.
    timeline = json.loads(server.kubectl("get", "--raw", f"{PATH}/configmaps/new"))
    is_compacted = bool(timeline.get("compactedRevision"))
    assert (done.stderr, "retention" in done.stdout) == ("", is_compacted)


def test_a_deleted_secret_comes_back_and_its_values_are_never_shown(server: Orchestrator) -> None:
    for value in ("hunter1", "hunter2"):
        metadata = {"name": "db", "annotations": {"copy": value}}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata}
        server.kubectl("apply", "-f-", given=json.dumps(secret | {"stringData": {"key": value}}))
    server.kubectl("delete", "secret", "db")
    deleted, changed, created = entries(server, f"{PATH}/secrets/db")
    assert "manager" not in deleted
    assert "time" in deleted or deleted["notBefore"] < deleted["notAfter"]
    assert {"path": "data.key", "operation": "replace", "isHidden": True} in changed["changes"]
    shown = json.dumps(entries(server, PATH))
    shown += decube(server, "history", "secret/db", "--revert", str(created["revision"]), "-y")
    assert "hunter" not in shown
    assert "aHVudGVy" not in shown
    assert server.kubectl("get", "secret/db", "-o", "jsonpath={.data.key}") == "aHVudGVyMQ=="


def test_history_needs_watch_and_a_revert_needs_update_and_a_current_version(
    server: Orchestrator,
) -> None:
    path = f"{PATH}/configmaps/settings"
    server.kubectl("create", "configmap", "settings", "--from-literal=a=1")
    server.kubectl("label", "configmap", "settings", "b=2")
    for verb, resource in (("get", "secrets"), ("watch", "configmaps")):
        server.kubectl("create", "role", verb, f"--verb={verb}", f"--resource={resource}")
        server.kubectl("create", "rolebinding", verb, f"--role={verb}", "--user=ann")
    assert {entry["kind"] for entry in entries(server, PATH, AS_ANN)} == {"ConfigMap"}
    denied = server.kubectl("get", "--raw", f"{PATH}/secrets/db", AS_ANN, is_ok=False)
    assert 'cannot watch resource "secrets"' in denied

    first = entries(server, path)[-1]["revision"]
    stale = json.dumps({"revision": first, "resourceVersion": str(first)})
    revert = ("create", "--raw", path, "-f-")
    assert "cannot update" in server.kubectl(*revert, AS_ANN, given=stale, is_ok=False)
    assert "has changed meanwhile" in server.kubectl(*revert, given=stale, is_ok=False)


def test_a_restore_begins_the_timeline_anew(server: Orchestrator) -> None:
    server.kubectl("create", "configmap", "restored", "--from-literal=a=1")
    decube(server, "snapshots", "create", "first")
    server.kubectl("label", "configmap", "restored", "lost=yes")
    logged_in(server, "admin").succeed("snapshots", "restore", "first", "--yes")
    server.kubectl("label", "configmap", "restored", "later=yes")
    changed, oldest = entries(server, f"{PATH}/configmaps/restored")
    assert (changed["previousRevision"], oldest["type"]) == (oldest["revision"], "Oldest")
    assert "\nHistory up to revision " in decube(server, "history", "cm/restored")
    decube(server, "history", "cm/restored", "--revert", str(oldest["revision"]), "--yes")
    assert server.kubectl("get", "cm/restored", "-o", "jsonpath={.metadata.labels}") == ""
