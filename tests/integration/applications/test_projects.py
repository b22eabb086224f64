"""What applications remember, what needs consent, and what they may not take from others."""

from __future__ import annotations

import asyncio
import json
import shutil
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.applications.names import labels_of, new_object
from decube.applications.projects.definition import DEFINITION
from decube.client.kubernetes.own_api import connect
from decube.kit.errors import Conflict

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        assert "apps.decube.io" not in running.kubectl("get", "--raw", "/apis")
        with running.simulated_nodes(1):
            running.wait_until_pods_are_scheduled()
            yield running


@pytest.fixture(autouse=True)
def _in_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def member(server: Orchestrator, *namespaces: str) -> InnerCli:
    for namespace in namespaces:
        server.kubectl("create", "namespace", namespace)
    cli = logged_in(server, "edit", *namespaces, user=f"member-of-{namespaces[0]}")
    return cli.with_variables(PATH=str(require("decube-compose").parent))


def write(file: Path, name: str, **services: dict[str, Any]) -> None:
    """Write services without replicas, which are ready at once."""
    models = {key: {"image": f"{key}:1", "scale": 0} | keys for key, keys in services.items()}
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"name: {name}\nservices: {json.dumps(models)}")


def run(cli: InnerCli, *words: str) -> str:
    done = cli(*words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def error(cli: InnerCli, *words: str) -> str:
    done = cli(*words)
    assert done.returncode != 0, done.stdout
    return done.stderr


def application(cli: InnerCli, namespace: str, name: str, result: str) -> dict[str, Any]:
    def read() -> dict[str, Any]:
        done = cli("get", "applications.apps.decube.io", name, "-n", namespace, "-o", "json")
        return dict(json.loads(done.stdout)) if done.returncode == 0 else {"status": {}}

    wait_until(lambda: read()["status"].get("result") == result, f"{name} is {result}")
    return dict(read()["spec"])


def test_files_and_domains_outlast_a_removal(server: Orchestrator, tmp_path: Path) -> None:
    """A plain `deploy` deleted a service, and published the database of the override file."""
    cli = member(server, "kept")
    write(tmp_path / "compose.yaml", "kept", web={"ports": ["7001:80"]}, db={})
    write(tmp_path / "compose.override.yaml", "kept", db={"ports": ["7002:5432"]})
    write(tmp_path / "production.yaml", "kept", dump={})
    files = ("-f", "compose.yaml", "-f", "production.yaml")
    run(cli, "deploy", *files, "--domain", "kept.test", "--no-wait")
    assert run(cli, "deploy", "--no-wait").startswith("revision 1 of kept")
    run(cli, "apps", "remove")
    spec = application(logged_in(server, "view", "kept"), "kept", "kept", "removed")
    assert (spec["files"], spec["domains"]) == (["compose.yaml", "production.yaml"], ["kept.test"])
    assert run(cli, "deploy", "--no-wait").endswith(" at https://kept.test\n")
    objects = run(cli, "get", "deployments,services", "-n", "kept", "-o", "name")
    assert ("dump" in objects, "published" in objects) == (True, False)
    (tmp_path / "production.yaml").unlink()
    assert "kept was deployed with production.yaml" in error(cli, "deploy")


def test_an_application_of_an_earlier_release_is_adopted(server: Orchestrator) -> None:
    cli = member(server, "old")
    revision = {"application": "old", "namespace": "old", "objects": [], "number": 4}
    revision |= {"state": "deployed", "flags": {"domains": ["old.test"], "profiles": ["mail"]}}
    labels = {"decube.io/application": "old", "decube.io/application-revision": "4"}
    config_map = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "old.revision-4", "namespace": "old", "labels": labels},
        "data": {"revision": json.dumps(revision)},
    }
    server.kubectl("create", "-f-", given=json.dumps(config_map))
    assert application(cli, "old", "old", "deployed") == revision["flags"]

    # A damaged revision once made it `removed`.
    for text, result in (("{", "damaged"), (json.dumps(revision), "deployed")):
        patch = json.dumps({"data": {"revision": text}})
        server.kubectl("patch", "configmap/old.revision-4", "-n", "old", "-p", patch)
        assert application(cli, "old", "old", result) == revision["flags"]


def test_the_copy_that_verifies_a_backup_is_not_found(server: Orchestrator, tmp_path: Path) -> None:
    """While it existed, the commands of its original were ambiguous."""
    scratch = "decube-verify-" + "0" * 16
    cli = member(server, "verified", scratch)
    write(tmp_path / "compose.yaml", "notes", web={})
    for namespace in ("verified", scratch):
        run(cli, "deploy", "-n", namespace)
    assert json.loads(run(cli, "apps", "status", "-o", "json"))["namespace"] == "verified"


def test_risky_changes_need_consent(server: Orchestrator, tmp_path: Path) -> None:
    cli, file = member(server, "risky"), tmp_path / "compose.yaml"
    write(file, "risky", web={"ports": ["7003:80"]}, worker={})
    run(cli, "deploy", "--domain", "risky.test", "--no-wait")
    write(file, "risky", web={"ports": ["7003:80"]})
    assert "--allow remove-service" in cli("deploy", "--dry-run").stderr
    text = error(cli, "deploy", "--no-domain", "--allow", "remove-service")
    assert "publish port 7003/tcp of web" in text
    assert "add --allow publish-port --allow drop-https" in text
    assert "worker" in run(cli, "get", "deployments", "-n", "risky")
    assert run(cli, "deploy", "--no-domain", "--yes").startswith("revision 2 of risky")


def test_the_server_requires_the_consent(server: Orchestrator, tmp_path: Path) -> None:
    cli = member(server, "direct")
    write(tmp_path / "compose.yaml", "direct", web={}, worker={})
    run(cli, "deploy")
    write(tmp_path / "compose.yaml", "direct", web={})
    _namespace, *objects = json.loads(run(cli, "deploy", "--dry-run", "-o", "json"))["items"]
    path = "/decube/v1/deployments/direct/direct"
    request = json.dumps({"objects": objects})
    text = server.kubectl("create", "--raw", path, "-f-", given=request, is_ok=False)
    assert "would remove the service worker" in text


def test_only_a_copy_of_the_project_replaces_it(
    server: Orchestrator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A second folder called `app` deleted the first one's services, and got its volume."""
    cli = member(server, "app")
    write(tmp_path / "shop/compose.yaml", "app", web={"image": "shop:1"}, db={})
    write(tmp_path / "blog/compose.yaml", "app", web={"image": "blog:1"}, db={})
    shutil.copytree(tmp_path / "shop", tmp_path / "copy")
    for directory in ("shop", "copy"):
        monkeypatch.chdir(tmp_path / directory)
        run(cli, "deploy")
    run(cli, "apps", "remove")
    monkeypatch.chdir(tmp_path / "blog")
    assert "add --allow replace-project" in error(cli, "deploy")
    run(cli, "deploy", "--allow", "replace-project")


def test_domains_and_ports_of_others_are_not_taken(server: Orchestrator, tmp_path: Path) -> None:
    first, second = member(server, "hidden-team"), member(server, "second")
    write(tmp_path / "compose.yaml", "site", web={"ports": ["7004:80"]}, db={"ports": ["7005:1"]})
    domain = ("--no-wait", "--domain", "web=site.test")
    run(first, "deploy", "-n", "hidden-team", *domain)
    text = error(first, "deploy", "-n", "hidden-team", "--name", "preview", *domain)
    assert "the application site in the namespace hidden-team already serves the domain" in text
    text = error(second, "deploy", "-n", "second", *domain)
    assert "an application in another namespace already serves the domain site.test" in text
    text += error(second, "deploy", "-n", "second")
    assert "db.ports: an application in another namespace already serves port 7005/tcp" in text
    assert "hidden-team" not in text
    assert not run(second, "get", "deployments", "-n", "second", "-o", "name").strip()


def test_a_pipeline_of_a_team_sets_a_password_and_never_drops_it_silently(
    server: Orchestrator, tmp_path: Path
) -> None:
    """A rollback opened the site without a word."""
    team = ("teams", "apply", "guarded", "--host=guarded.test", "--host=www.guarded.test")
    run(logged_in(server, "cluster-admin"), *team)
    path = str(require("decube-compose").parent)
    pipeline = logged_in(server, "deploy", "guarded", user="pipeline").with_variables(PATH=path)
    editor = logged_in(server, "edit", "guarded", user="editor").with_variables(PATH=path)

    def write_site(**passwords: str) -> None:
        options = {"domains": ["guarded.test"], "passwords": passwords}
        write(file := tmp_path / "compose.yaml", "site", web={"expose": [80], "x-decube": options})
        redirects = "\nx-decube: {redirects: [www.guarded.test=guarded.test]}"
        file.write_text(file.read_text() + redirects)

    deploy = ("deploy", "-n", "guarded", "--no-wait")
    for passwords in (dict[str, str](), {"ann": "a-long-one"}):
        write_site(**passwords)
        run(pipeline, *deploy)
    ingress = run(editor, "get", "ingress/guarded.test", "-n", "guarded", "-o", "json")
    assert ("decube-password-" in ingress, "decube-password-pending" in ingress) == (True, False)
    plan = editor("plan", "-f", str(tmp_path), "-n", "guarded", "-o", "json")
    assert (plan.returncode, "PasswordUnusable" in plan.stdout) == (0, False), plan
    secret = json.loads(ingress)["metadata"]["annotations"]["decube.io/password-secret"]
    assert "Harm to ingress" in editor("plan", f"--delete=secret/{secret}", "-n", "guarded").stdout
    write_site()
    assert "add --allow drop-password" in error(pipeline, *deploy)
    done = pipeline("apps", "rollback", "site", "-n", "guarded")
    assert "serve the domains of web without a password" in done.stderr, done


@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("Ingress", {"rules": [{"host": "contested.test"}]}),
        ("Service", {"type": "LoadBalancer", "ports": [{"port": 7007}]}),
    ],
)
def test_only_one_of_simultaneous_requests_gets_a_domain_or_a_port(
    server: Orchestrator, kind: str, spec: dict[str, Any]
) -> None:
    namespaces = [f"{kind.lower()}-{number}" for number in range(3)]
    request = {"objects": [new_object(kind, "site", labels_of("site"), spec=spec)]}

    async def request_all() -> list[object]:
        with connect(server.kubeconfig) as api:
            for name in namespaces:
                await api.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
            paths = (f"/decube/v1/deployments/{name}/site" for name in namespaces)
            calls = (api.call("POST", path, request) for path in paths)
            return await asyncio.gather(*calls, return_exceptions=True)

    errors = [result for result in asyncio.run(request_all()) if isinstance(result, Conflict)]
    assert ["already serves" in error.message for error in errors] == [True, True]


def test_a_rejected_first_deployment_builds_nothing_and_leaves_no_namespace(
    server: Orchestrator, tmp_path: Path
) -> None:
    (builder := tmp_path / "podman").write_text("#!/bin/sh\nexit 1\n")
    builder.chmod(0o755)
    path = str(require("decube-compose").parent)
    cli = logged_in(server, "cluster-admin").with_variables(PATH=path, DECUBE_BUILDER=str(builder))
    write(tmp_path / "compose.yaml", "rejected", web={"build": ".", "ports": ["10250:80"]})
    text = error(cli, "deploy")
    assert ("is reserved" in text, "building" in text) == (True, False), text
    assert "rejected" not in server.kubectl("get", "namespaces")


def test_the_name_applications_still_means_those_of_argo_cd(
    server: Orchestrator, tmp_path: Path
) -> None:
    """Clients take the first group that has a name, and ours came before `argoproj.io`."""
    cli = member(server, "argo")
    write(tmp_path / "compose.yaml", "argo", web={})
    run(cli, "deploy")
    application(cli, "argo", "argo", "deployed")
    argo = json.loads(json.dumps(DEFINITION).replace("apps.decube.io", "argoproj.io"))
    argo["spec"]["names"]["shortNames"] = ["app"]
    server.kubectl("create", "-f-", given=json.dumps(argo))
    wait_until(lambda: "argoproj.io" in server.kubectl("get", "--raw", "/apis"), "it is served")
    theirs = {"apiVersion": "argoproj.io/v1", "kind": "Application", "metadata": {"name": "theirs"}}
    path = "/apis/argoproj.io/v1/namespaces/argo/applications"
    server.kubectl("create", "--raw", path, "-f-", given=json.dumps(theirs))
    for name in ("applications", "application", "app"):
        listed = server.kubectl("get", name, "-n", "argo", "-oname", f"--cache-dir={tmp_path}/c")
        assert listed.split() == ["application.argoproj.io/theirs"]


def test_a_member_of_a_team_needs_no_namespace(server: Orchestrator, tmp_path: Path) -> None:
    cli = member(server, "editors")
    server.kubectl("label", "namespace", "editors", "decube.io/team=true")
    write(tmp_path / "compose.yaml", "journal", web={})
    run(cli, "deploy", "--no-wait")
    assert json.loads(cli("apps", "status", "-o", "json").stdout)["namespace"] == "editors"


def test_environments_keep_their_own_namespaces(server: Orchestrator, tmp_path: Path) -> None:
    cli, staging = member(server, "team", "team-test"), ("--environment", "staging")
    write(tmp_path / "compose.yaml", "wiki", web={"ports": ["7006:80"]})
    run(cli, "deploy", "-n", "team", "--domain", "wiki.test", "--no-wait")
    assert "needs a namespace of its own" in error(cli, "deploy", *staging, "-n", "team")
    run(cli, "deploy", *staging, "-n", "team-test", "--domain", "staging.test", "--no-wait")
    assert run(cli, "deploy", *staging, "--no-wait").endswith(" at https://staging.test\n")
    assert run(cli, "deploy", "--no-wait").endswith(" at https://wiki.test\n")
    for words, namespace in (((), "team"), (staging, "team-test"), (("wiki",), "team")):
        status = json.loads(cli("apps", "status", *words, "-o", "json").stdout)
        assert status["namespace"] == namespace
    assert "there is no application" not in cli("apps", "logs", "web").stderr
    plan = cli("plan", "-f", "compose.yaml", *staging, "--domain", "next.test", "-o", "json")
    assert "next.test" in plan.stdout, plan.stderr


@pytest.mark.slow
def test_a_backup_brings_back_what_a_removed_application_remembers(tmp_path: Path) -> None:
    (directory := tmp_path / "server").mkdir()
    with restic_on_path(tmp_path), Orchestrator(directory) as server:
        server.ensure_started()
        cli = member(server, "saved")
        for name in ("removed", "saved"):
            write(tmp_path / "compose.yaml", name, **{name: {"profiles": [name]}})
            run(cli, "deploy", "-n", "saved", "--profile", name, "--yes")
        run(cli, "apps", "remove", "removed", "-n", "saved")
        application(cli, "saved", "removed", "removed")
        application(cli, "saved", "saved", "deployed")
        run(cli, "backups", "create", "-n", "saved")
        run(cli, "apps", "remove")
        application(cli, "saved", "saved", "removed")
        run(cli, "delete", "applications", "removed", "saved", "-n", "saved")
        run(cli, "backups", "restore", "-n", "saved", "--yes")
        assert application(cli, "saved", "saved", "deployed")["profiles"] == ["saved"]
        restored = json.loads(
            run(cli, "get", "applications", "removed", "-n", "saved", "-o", "json")
        )
        assert restored["spec"]["profiles"] == ["removed"]


@pytest.mark.slow
def test_a_restored_copy_trusts_the_revisions_that_its_original_has_run(tmp_path: Path) -> None:
    (directory := tmp_path / "server").mkdir()
    with restic_on_path(tmp_path), Orchestrator(directory) as server:
        server.ensure_started()
        cli = member(server, "original", "copy")
        for version in (1, 2, 3):
            write(tmp_path / "compose.yaml", "original", web={"image": f"web:{version}"})
            run(cli, "deploy")
        second = ("-n", "original", "cm/original.revision-2")
        text = server.kubectl("get", *second, "-ojsonpath={.data.*}").replace("web:2", "forged:2")
        server.kubectl("patch", *second, "-p", json.dumps({"data": {"revision": text}}))
        run(cli, "backups", "create", "-n", "original")
        run(cli, "backups", "restore", "-n", "original", "--to-namespace", "copy", "--yes")
        rollback = ("apps", "rollback", "original", "-n", "copy", "--to")
        assert "revision 2 was changed" in error(cli, *rollback, "2")
        run(cli, *rollback, "1")
