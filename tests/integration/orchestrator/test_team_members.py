"""What a team's member sees and manages, with nothing but the login and the role of the team."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Json, Teams
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.doctor.checks.teams import check_networks
from decube.doctor.target import Target
from decube.installation.layout import Layout
from decube.installation.local_server import LocalServer
from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import Cli

DENIED = 11
RECEIVER = ("--webhook", "http://127.0.0.1:9/hook", "--no-test")


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    with Orchestrator(tmp_path_factory.mktemp("members"), DECUBE_ALERTS_DELAY="1s") as server:
        server.ensure_started()
        yield Teams(server)


def member_of(teams: Teams, name: str, user: str = "") -> Cli:
    """Make a team, and return the commands of its `admin` once the role applies."""
    teams.run("teams", "apply", name, "--user", user or name)
    member = logged_in(teams.server, "", user=user or name)
    wait_until(lambda: member("get", "secrets", "-n", name).returncode == 0, "the role applies")
    return member


def listed(user: Cli, *command: str) -> list[Json]:
    document = json.loads(user.succeed(*command, "-o", "json"))
    return next(value for value in document.values() if isinstance(value, list))


def test_a_member_works_in_its_namespace_and_sees_volumes_and_quota(
    teams: Teams, tmp_path: Path
) -> None:
    member = member_of(teams, "shop")
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}}
    member.succeed("apply", "-f", "-", typed=json.dumps(claim | {"spec": spec}))
    assert [volume["claim"] for volume in listed(member, "volumes", "list")] == ["shop/data"]
    assert "data created" in member.succeed("history", "pvc/data")
    (team,) = listed(member, "teams", "list")
    assert (team["name"], team["hard"]["pods"]) == ("shop", "50")
    member.succeed("kubeconfig", "--file", str(file := tmp_path / "kubeconfig"))
    assert json.loads(file.read_text())["contexts"][0]["context"]["namespace"] == "shop"

    member_of(teams, "second", user="shop")
    assert member("get", "pvc").returncode == DENIED, "with two teams, nothing is guessed"
    assert [team["name"] for team in listed(member, "teams", "list")] == ["second", "shop"]


def test_a_denial_does_not_advise_a_role_in_the_whole_cluster(teams: Teams) -> None:
    member = member_of(teams, "modest")
    done = member("access", "tokens", "create", "modest")
    assert (done.returncode, "access grant" in done.stderr) == (DENIED, False), done.stderr


def test_a_member_manages_only_the_alerts_of_its_team(teams: Teams) -> None:
    blog, bank = member_of(teams, "blog"), member_of(teams, "bank")
    blog.succeed("alerts", "receivers", "add", "chat", *RECEIVER)
    for name in ("blog", "bank"):
        backend = {"service": {"name": "missing", "port": {"number": 80}}}
        teams.run("teams", "apply", name, "--host", f"{name}.example")
        paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
        rules = [{"host": f"{name}.example", "http": {"paths": paths}}]
        assert teams.root.within(name).create(kinds.INGRESSES, spec={"rules": rules}).is_ok

    def alerts_of(user: Cli) -> set[tuple[str, bool]]:
        alerts = listed(user, "alerts", "list")
        return {(alert["problem"].get("namespace"), bool(alert["silenced_by"])) for alert in alerts}

    wait_until(lambda: alerts_of(blog) and alerts_of(bank), "both teams have an alert")
    silence = json.loads(blog.succeed("alerts", "silences", "add", "--all", "-o", "json"))
    assert (alerts_of(blog), alerts_of(bank)) == ({("blog", True)}, {("bank", False)})
    assert listed(bank, "alerts", "silences", "list") == []
    assert listed(bank, "alerts", "receivers", "list") == []
    for command, code in (
        (("silences", "remove", silence["id"]), 3),
        (("receivers", "remove", "blog:chat"), 3),
        (("silences", "add", "-n", "blog"), DENIED),
        (("receivers", "add", "a", "-n", "bank", "-n", "blog", *RECEIVER), 2),
        (("receivers", "add", "a", "--mail", "a@b.example", "--mail-server", "smtp://a"), 2),
    ):
        assert bank("alerts", *command).returncode == code, command
    blog.succeed("alerts", "silences", "remove", silence["id"])
    blog.succeed("alerts", "receivers", "remove", "chat")


@pytest.mark.slow
def test_receivers_silences_and_roles_do_not_pass_to_the_next_team(teams: Teams) -> None:
    earlier = member_of(teams, "preview")
    earlier.succeed("alerts", "receivers", "add", "chat", *RECEIVER)
    earlier.succeed("alerts", "silences", "add", "--all")
    teams.run("alerts", "receivers", "add", "for-preview", "-n", "preview", *RECEIVER)
    binding = ("rolebinding", "ci", "-n", "default")
    teams.server.kubectl("create", *binding, "--clusterrole=view", "--serviceaccount=preview:ci")
    teams.run("delete", "namespace", "preview")
    wait_until(lambda: teams.root.get(kinds.NAMESPACES, "preview").get("code") == 404, "it is gone")

    rejected = teams.cli("teams", "apply", "preview")
    assert "rolebinding/ci in default would give the new team the role view" in rejected.stderr
    assert teams.root.get(kinds.NAMESPACES, "preview")["code"] == 404
    teams.server.kubectl("delete", *binding)
    peer = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "preview"}}}
    spec = {"podSelector": {}, "ingress": [{"from": [peer]}]}
    assert teams.root.within("default").create(kinds.NETWORK_POLICIES, "ci", spec=spec).is_ok
    assert (
        "networkpolicy/ci in default would admit" in teams.cli("teams", "apply", "preview").stderr
    )
    teams.run("delete", "networkpolicy", "ci", "-n", "default")
    successor = member_of(teams, "preview", user="successor")
    assert listed(successor, "alerts", "receivers", "list") == []
    assert listed(teams.cli, "alerts", "silences", "list", "-n", "preview") == []
    receivers = listed(teams.cli, "alerts", "receivers", "list")
    ended = {receiver["name"] for receiver in receivers if "was deleted" in receiver["error"]}
    assert ended == {"preview:chat", "for-preview"}


@pytest.mark.slow
def test_a_team_is_isolated_until_its_network_is_opened(teams: Teams) -> None:
    member = teams.add("closed", "--node-ports", "1")

    def policies() -> list[str]:
        return [item["metadata"]["name"] for item in member.get(kinds.NETWORK_POLICIES)["items"]]

    assert policies() == ["team"]
    spec = {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80}]}
    assert member.create(kinds.SERVICES, "web", spec=spec).is_ok
    wait_until(lambda: policies() == ["team", "team.web"], "the published port is open")
    assert "deleted" in teams.run("teams", "apply", "closed", "--network", "open")
    teams.run("teams", "apply", "closed", "--pods", "3")
    wait_until(lambda: not policies(), "both policies are gone")


@pytest.mark.slow
def test_a_team_of_an_earlier_release_stays_open_and_is_reported(teams: Teams) -> None:
    metadata = {"name": "earlier", "labels": {"decube.io/team": "true"}}
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
    teams.server.kubectl("create", "-f", "-", given=json.dumps(namespace))
    assert "networkpolicy" not in teams.run("teams", "apply", "earlier")
    server = LocalServer(teams.server.directory / "data")
    target = Target(layout=Layout(), environment={}, server=server, health="")
    assert ["earlier:" in result.message for result in check_networks(target)] == [True]
    teams.run("teams", "apply", "earlier", "--network", "isolated")
    assert [result.severity for result in check_networks(target)] == ["ok"]


def test_a_grant_of_root_asks_on_a_terminal(teams: Teams) -> None:
    grant = ("access", "grant", "edit", "--user", "eve")
    for answer, is_granted in (("n", False), ("y", True)):
        code, shown = teams.cli.on_a_terminal(*grant, typed=f"{answer}\n", after="[y/N]")
        assert "root on the nodes" in shown
        bindings = str(teams.root.get(kinds.CLUSTER_ROLE_BINDINGS))
        assert (code == 0, "'eve'" in bindings) == (is_granted, is_granted)
