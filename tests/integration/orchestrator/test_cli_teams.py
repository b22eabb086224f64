"""`decube teams`, and the warning of `decube access grant` about root on the nodes."""

from __future__ import annotations

import json
import shlex
from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import shows
from tests.support.manual.pages import GUIDES, read_blocks
from tests.support.orchestrator.teams import Json, Teams, pod_spec, workload_spec
from tests.support.waiting import wait_until

from decube.kube import kinds

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.orchestrator.server import Orchestrator

    from decube.kube.kinds import ResourceKind

ROOT_WARNING = "root on the nodes"


@pytest.fixture(scope="module")
def teams(server: Orchestrator) -> Teams:
    return Teams(server)


def listed(teams: Teams, name: str) -> Json:
    found: list[Json] = json.loads(teams.run("teams", "list", "-o", "json"))["teams"]
    return next(team for team in found if team["name"] == name)


def test_the_commands_of_the_guide(teams: Teams) -> None:
    create, undo = read_blocks(GUIDES["teams.md"])
    for command, shown in create.commands():
        printed = teams.run(*shlex.split(command)[1:])
        of_shop = [line for line in printed.splitlines() if "/" not in line or "shop" in line]
        assert shows(shown or "", "\n".join(of_shop) if "list" in command else printed), printed
    for command, _ in undo.commands():
        teams.server.kubectl(*shlex.split(command)[1:])
    assert teams.root.within("shop").create_pod(hostPID=True, nodeName="any").is_ok


def test_what_is_left_out_stays(teams: Teams, tmp_path_factory: pytest.TempPathFactory) -> None:
    teams.add("blog", "--host", "a.example,b.example", "--cpu", "0.5", "--pod-security=restricted")
    teams.run("teams", "apply", "blog", "--pods", "3", "--group", "writers")
    file = tmp_path_factory.mktemp("blog") / "namespace.yaml"
    file.write_text("{apiVersion: v1, kind: Namespace, metadata: {name: blog}}")
    teams.run("apply", "-f", str(file))
    team, root = listed(teams, "blog"), teams.root.within("blog")
    assert team["hosts"] == ["a.example", "b.example"]
    assert (team["hard"]["requests.cpu"], team["hard"]["pods"]) == ("500m", "3")
    assert root.create_pod().is_denied("restricted")
    teams.run("access", "revoke", "admin", "--user", "blog", "-n", "blog")
    teams.run("teams", "apply", "blog", "--host", "", "--user", "ada")
    subjects = root.get(kinds.ROLE_BINDINGS, "granted:admin")["subjects"]
    assert [subject["name"] for subject in subjects] == ["writers", "ada"]
    assert listed(teams, "blog")["hosts"] == []


def test_ordinary_manifests_run(teams: Teams) -> None:
    """The default limit of a LimitRange alone makes a pod invalid that requests more."""
    team = teams.add("plain")
    for spec, limit in (
        (pod_spec(), "512Mi"),
        (pod_spec({"resources": {"requests": {"memory": "1Gi", "cpu": "0"}}}), "1Gi"),
        (pod_spec({"resources": {"limits": {"memory": "16Mi", "cpu": "10m"}}}), "16Mi"),
        (pod_spec(resources={"limits": {"memory": "32Mi", "cpu": "10m"}}), "32Mi"),
        (pod_spec(resources={"requests": {"memory": "1Gi"}}), "1Gi"),
    ):
        created = team.create(kinds.PODS, spec=spec)
        assert created.is_ok
        assert created.body["spec"]["containers"][0]["resources"]["limits"]["memory"] == limit
    spec = pod_spec({"securityContext": {"capabilities": {"drop": ["MKNOD"]}}})
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "twice"}, "spec": spec}
    for _ in range(2):
        teams.server.kubectl("apply", "-n", "plain", "-f", "-", given=json.dumps(pod))
    small = teams.add("small", "--memory", "128Mi", "--cpu", "100m")
    assert small.create(kinds.DEPLOYMENTS, spec=workload_spec(4)).is_ok
    wait_until(lambda: len(small.get(kinds.PODS)["items"]) == 4, "its pods exist")


def test_apply_prints_each_warning_of_the_api_once(teams: Teams, tmp_path: Path) -> None:
    """It printed only `created` for a Deployment that could never have pods."""
    teams.add("warned")
    common = {"apiVersion": "apps/v1", "kind": "Deployment", "spec": workload_spec(0, hostPID=True)}
    for name in ("a", "b"):
        (tmp_path / f"{name}.json").write_text(json.dumps(common | {"metadata": {"name": name}}))
    done = teams.cli("apply", "-n", "warned", "-f", str(tmp_path))
    assert (done.returncode, "Warning" in done.stdout) == (0, False), done.stderr
    assert done.stderr.count('Warning: would violate PodSecurity "baseline:') == 1, done.stderr


def test_an_existing_namespace_keeps_its_objects_with_warnings(teams: Teams) -> None:
    old = teams.add_ordinary_namespace("old")
    assert old.create_pod("root", {"securityContext": {"privileged": True}}).is_ok
    ingress = old.create_ingress("").body["metadata"]["name"]
    teams.server.kubectl(
        *("create", "clusterrolebinding", "old", "--clusterrole=edit", "--serviceaccount=old:ci")
    )
    teams.run("access", "grant", "cluster-admin", "--user", "ada", "-n", "old")
    done = teams.cli("teams", "apply", "old", "--pods", "0")
    assert done.returncode == 0, done.stderr
    for warning in ("pod/root", f"ingress/{ingress}", "serviceaccount/ci", "1 of pods", "granted:"):
        assert warning in done.stderr
    for kind, name in ((kinds.PODS, "root"), (kinds.INGRESSES, ingress)):
        assert old.patch(kind, name, {"metadata": {"labels": {"a": "b" * 63}}}).is_ok
    assert old.patch(kinds.PODS, "root", {"metadata": {"annotations": {"a": "b" * 5000}}}).is_ok
    granted = teams.cli("access", "grant", "edit", "--user", "bob", "-n", "old")
    assert "act as a service account that has the role edit" in granted.stderr


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("Shop", "cannot be the name"),
        ("kube-system", "the system uses it"),
        ("default", "the system uses it"),
        ("new --memory 8GB", "not a quantity"),
        ("new --memory 512m", "at least 64Mi"),
        ("new --storage 1e99", "too large"),
        ("new --pods=-1", "at least 0"),
        ("new --host https://a.example", "must be a DNS name"),
        ("new --host 192.0.2.1", "must be a DNS name"),
        ("new --host a.*.example", "must be a DNS name"),
        ("new --user ' '", "needs a name"),
    ],
)
def test_a_mistake_changes_nothing(teams: Teams, arguments: str, message: str) -> None:
    before = teams.root.get(kinds.NAMESPACES)["items"]
    done = teams.cli("teams", "apply", *shlex.split(arguments))
    assert (done.returncode in (2, 11), message in done.stderr) == (True, True), done.stderr
    assert teams.root.get(kinds.NAMESPACES)["items"] == before


def test_the_manifests_of_a_dry_run_make_a_team(teams: Teams) -> None:
    manifests = teams.run("teams", "apply", "dry", "--user", "ada", "--dry-run", "-o", "yaml")
    assert teams.root.get(kinds.NAMESPACES, "dry")["code"] == 404
    teams.server.kubectl("apply", "-f", "-", given=manifests)
    assert teams.root.within("dry").create_pod(nodeName="any").is_denied('team "dry"')


def test_a_grant_says_when_it_amounts_to_root(teams: Teams) -> None:
    def warning(role: str, *where: str) -> str:
        done = teams.cli("access", "grant", role, "--user", "eve", *where)
        assert done.returncode == 0
        return done.stderr

    teams.add("guarded")
    for role in ("edit", "admin", "cluster-admin"):
        assert ROOT_WARNING in warning(role)
        assert "allows privileged pods" in warning(role, "-n", "default")
    assert warning("view") == warning("view", "-n", "default") == ""
    assert warning("edit", "-n", "guarded") == warning("admin", "-n", "guarded") == ""
    assert "turn off the Pod Security" in warning("cluster-admin", "-n", "guarded")
    teams.server.kubectl("create", "clusterrole", "deployer", "--verb=patch", "--resource=deploy")
    wait_until(lambda: teams.cli("access", "grant", "deployer", "--user=a").returncode == 0, "it")
    assert "patch deployments" in warning("deployer", "-n", "default")


@pytest.mark.parametrize(
    "kind", [kinds.DEPLOYMENTS, kinds.STATEFUL_SETS], ids=lambda kind: kind.resource
)
def test_any_number_of_replicas_ends_at_the_quota(teams: Teams, kind: ResourceKind) -> None:
    team = teams.add(kind.resource, "--pods", "2")
    spec = workload_spec(2**31 - 1)
    if kind is kinds.STATEFUL_SETS:
        spec["podManagementPolicy"] = "Parallel"
    assert team.create(kind, "many", spec=spec).is_ok
    wait_until(lambda: "exceeded quota" in str(team.get(kinds.EVENTS)), "a pod is rejected")
    assert len(team.get(kinds.PODS)["items"]) == 2
    assert team.delete(kind, "many").is_ok


def test_only_an_administrator_changes_a_team_through_a_login(teams: Teams) -> None:
    member = teams.add("modest")
    for user, code in ((member, 11), (teams.root, 0)):
        cli = teams.cli.with_variables(DECUBE_TOKEN=user.token)
        assert cli("teams", "apply", "modest", "--pods", "99").returncode == code
        assert (listed(teams, "modest")["hard"]["pods"] == "99") is (code == 0)
