"""`decube doctor` on the laptop of a user who has logged in."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.access.secured import secure
from tests.support.node import NodeProcess
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.cli import Cli

LOST_NODE = """
apiVersion: v1
kind: Node
metadata: {name: gone}
status: {conditions: [{type: Ready, status: Unknown, reason: NodeStatusUnknown}]}
"""
DRAINED_NODE = "{apiVersion: v1, kind: Node, metadata: {name: idle}, spec: {unschedulable: true}}"
SITE = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: site, namespace: shop}
spec:
  progressDeadlineSeconds: 1
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec: {containers: [{name: site, image: site}]}
"""


class Report(NamedTuple):
    exit_code: int
    lines: list[str]

    def has(self, start: str, text: str) -> bool:
        return any(line.startswith(start) and text in line for line in self.lines)


def examine(cli: Cli, *options: str) -> Report:
    done = cli("doctor", "cluster", *options, "-o", "json")
    findings = json.loads(done.stdout)["findings"]
    lines = ["{severity} {check}: {message}".format_map(finding) for finding in findings]
    return Report(done.returncode, lines)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Start a server whose only node is gone, so that the site of the team `shop` is down."""
    with NodeProcess(tmp_path_factory.mktemp("server")) as process:
        secure(process)
        process.ensure_started()
        administrator = logged_in(process, "cluster-admin")
        for team in ("shop", "blog"):
            administrator.succeed("teams", "apply", team, "--user", f"{team}-member")
        administrator.succeed("apply", "-f", "-", typed=f"{LOST_NODE}---{SITE}")
        wait_until(
            lambda: administrator("why", "deploy/site", "-n", "shop").returncode == 7,
            "the site counts as down",
        )
        yield process


def test_a_site_that_is_down_and_a_lost_node_are_errors(server: NodeProcess) -> None:
    """It said "0 errors"."""
    administrator = logged_in(server, "cluster-admin")
    wait_until(
        lambda: examine(administrator).has("error cluster/workloads", "Deployment shop/site"),
        "the site is an error",
    )
    report = examine(administrator)
    assert report.exit_code == 7
    assert report.has("error cluster/nodes", "Node gone: has stopped reporting"), report
    assert not report.has("skipped", ""), report


def test_a_node_that_was_left_drained_is_a_warning(server: NodeProcess) -> None:
    administrator = logged_in(server, "cluster-admin")
    administrator.succeed("apply", "-f", "-", typed=DRAINED_NODE)
    report = examine(administrator)
    assert report.has("warning cluster/nodes: idle:", "drained, and gets no new pods"), report


@pytest.mark.parametrize(("role", "user"), [("view", ""), ("", "shop-member")])
def test_users_with_few_rights_see_the_site_and_what_is_left_out(
    server: NodeProcess, role: str, user: str
) -> None:
    cli = logged_in(server, role, user=user)
    wait_until(
        lambda: examine(cli).has("error cluster/workloads", "Deployment shop/site"),
        "the site is an error",
    )
    report = examine(cli)
    assert report.exit_code == 7
    assert report.has("skipped cluster/nodes", "you may not list nodes"), report
    assert report.has("skipped cluster/server", "you may not see"), report
    assert report.has("skipped cluster/workloads", "only shop was examined") is bool(user), report


def test_nobody_is_told_that_all_is_well_without_having_seen_it(server: NodeProcess) -> None:
    neighbour = logged_in(server, "", user="blog-member")
    printed = neighbour.succeed("doctor", "cluster/workloads", "cluster/nodes")
    assert "shop" not in printed
    assert "only blog was examined" in printed
    assert printed.endswith("no problems found, but not everything could be examined\n")
    report = examine(logged_in(server, ""))
    assert report.has("skipped cluster/workloads", "no namespace"), report
    assert not report.has("ok cluster/workloads", ""), report
    assert neighbour.succeed("doctor", "cluster/nodes").endswith("nothing could be examined\n")


def test_a_rejected_token_is_an_error(server: NodeProcess) -> None:
    report = examine(logged_in(server, "view").with_variables(DECUBE_TOKEN="wrong"))  # noqa: S106
    assert (report.exit_code, report.has("error cluster/server", "token")) == (7, True), report
    assert not report.has("ok cluster/workloads", ""), report
