"""The server computes the status of applications, and shows each user those of their namespaces."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli

WEB = "services: {web: {image: 'web:1', healthcheck: {test: 'true'}, environment: {A: b}}}"
PLACED = """
services:
  web:
    image: web:1
    healthcheck: {test: 'true'}
    environment: {A: b}
    deploy: {placement: {constraints: [node.labels.played==yes]}}
"""
PLAYED_NODE = """
apiVersion: v1
kind: Node
metadata: {name: played, labels: {played: "yes"}}
status:
  allocatable: {cpu: "1", memory: 1Gi, pods: "10"}
  conditions: [{type: Ready, status: "True"}]
"""
ON_PLAYED_NODE = {"spec": {"template": {"spec": {"nodeSelector": {"played": "yes"}}}}}
REJECTED = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: rejected, namespace: default}
spec:
  selector: {matchLabels: {app: rejected}}
  template:
    metadata: {labels: {app: rejected}}
    spec:
      securityContext: {sysctls: [{name: kernel.msgmax, value: "1024"}]}
      containers: [{name: main, image: web:1}]
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        with running.simulated_nodes(1):
            running.wait_until_pods_are_scheduled()
            yield running


def deploy(server: Orchestrator, directory: Path, name: str, namespace: str) -> InnerCli:
    """Deploy as the only member of a new namespace, and return that user."""
    server.kubectl("create", "namespace", namespace)
    (file := directory / "compose.yaml").write_text(WEB)
    member = logged_in(server, "edit", namespace, user=f"member-of-{namespace}")
    with_compose = member.with_variables(PATH=str(require("decube-compose").parent))
    done = with_compose("deploy", "-f", str(file), "--name", name, "-n", namespace)
    assert done.returncode == 0, done.stderr
    return member


def status_of(cli: InnerCli, name: str) -> dict[str, Any]:
    return dict(json.loads(cli("apps", "status", name, "-o", "json").stdout))


def test_a_member_sees_the_applications_of_the_own_namespaces(
    server: Orchestrator, tmp_path: Path
) -> None:
    """Without `-n`, the list was forbidden, and no name was completed."""
    deploy(server, tmp_path, "hidden", "others")
    member = deploy(server, tmp_path, "blog", "team")
    assert member("apps", "list", "-o", "name").stdout == "blog\n"
    completed = member.in_own_process()("__complete", "words", "apps", "status", "")
    assert completed.stdout.split() == ["blog"]
    assert status_of(member, "blog")["namespace"] == "team"
    for command in (("list",), ("status", "hidden")):
        denied = member("apps", *command, "-n", "others")
        assert (denied.stdout, "cannot list" in denied.stderr) == ("", True), denied.stderr
    assert "there is no application absent" in member("apps", "status", "absent", "-nteam").stderr

    server.kubectl("create", "configmap", "junk", "-nothers")
    labels = ("decube.io/application=hidden", "decube.io/application-revision=9")
    server.kubectl("label", "configmap/junk", "-nothers", *labels)
    listed = json.loads(server.kubectl("get", "--raw", "/decube/v1/applications"))["applications"]
    states = {application["name"]: application["state"] for application in listed}
    assert (states["hidden"], states["blog"]) == ("unknown", "ready")


def test_a_missing_secret_is_in_the_status_and_is_a_problem(
    server: Orchestrator, tmp_path: Path
) -> None:
    """The status was "ready", although the next pod could not start."""
    member = deploy(server, tmp_path, "shop", "shop")
    status = status_of(member, "shop")
    assert (status["state"], status["revision"]) == ("ready", 1)
    assert [revision["author"] for revision in status["revisions"]] == ["member-of-shop"]
    assert [revision["files"] for revision in status["revisions"]] == [["compose.yaml"]]
    assert "member-of-shop" in member("apps", "status", "shop").stdout

    server.kubectl("delete", "secrets", "-nshop", "-l", "decube.io/service=web")
    done = member("apps", "status", "shop")
    assert (done.returncode, "its next pod cannot start" in done.stdout) == (7, True)
    wait_until(
        lambda: "Application shop/shop" in member("doctor", "cluster/workloads").stdout,
        "the member sees the problem",
    )


def test_a_rejected_pod_is_the_cause_of_its_deployments_problem(server: Orchestrator) -> None:
    member = logged_in(server, "edit", "default")
    server.kubectl("create", "-f-", given=REJECTED)
    wait_until(
        lambda: "forbidden sysctl" in member("why", "deployment/rejected").stdout, "it is named"
    )

    def attempts() -> list[str]:
        query = ("-lapp=rejected", "-ojsonpath={.items[*].metadata.creationTimestamp}")
        return server.kubectl("get", "pods", *query).split()

    wait_until(lambda: len(attempts()) > 1, "the pod is replaced")
    times = attempts()
    assert len(set(times)) == len(times), "two pods were created in one second"
    server.kubectl("delete", "deployment/rejected")


@pytest.mark.slow
def test_a_rejection_ends_a_rollout_and_a_failed_node_shows_at_once(
    server: Orchestrator, tmp_path: Path
) -> None:
    """The test plays the agent of a node."""
    member = deploy(server, tmp_path, "placed", "placed")
    (file := tmp_path / "compose.yaml").write_text(PLACED)
    server.kubectl("create", "-f-", given=PLAYED_NODE)
    with_compose = member.with_variables(PATH=str(require("decube-compose").parent))

    def set_status(reference: str, **status: object) -> None:
        patch = ("--subresource=status", "--type=merge", "-p", json.dumps({"status": status}))
        server.kubectl("patch", reference, "-nplaced", *patch)

    def new_pod() -> str:
        selector = "--field-selector=spec.nodeName=played,status.phase=Pending"
        return server.kubectl("get", "pods", "-nplaced", "-oname", selector).strip()

    with ThreadPoolExecutor(1) as pool:
        deploying = pool.submit(with_compose, "deploy", "-f", str(file), "--name", "placed")
        wait_until(new_pod, "a pod is on the node")
        set_status(new_pod(), phase="Failed", reason="OutOfcpu", message="Pod was rejected: full")
        done = deploying.result()
    assert "web failed: the node played rejects its pod: full" in done.stderr
    assert "revision 1 is running" in done.stderr
    assert status_of(member, "placed")["state"] == "ready"

    server.kubectl("patch", "deployment/web", "-nplaced", "-p", json.dumps(ON_PLAYED_NODE))
    wait_until(new_pod, "a pod is on the node")
    set_status("node/played", conditions=[{"type": "Ready", "status": "False"}])
    (service,) = status_of(member, "placed")["services"]
    assert (service["is_ready"], service["detail"]) == (False, "its node played is not ready")
    server.kubectl("delete", "node/played")


def test_a_member_learns_whether_the_application_survives_a_machine(
    server: Orchestrator, tmp_path: Path
) -> None:
    member = deploy(server, tmp_path, "alone", "alone")
    done = member("apps", "status", "alone")
    assert done.returncode == 0
    assert "alone does not survive the loss of simulated-0" in done.stdout
    survival = status_of(member, "alone")["survival"]
    own, other = survival["machines"]
    assert (own["outcome"], other["machine"]) == ("fails", "")
    assert own["effects"][0]["detail"] == "no other machine accepts its pod"
