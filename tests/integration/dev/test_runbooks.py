"""The jobs of teams run on `decube dev`, also once access control is on."""

from __future__ import annotations

import json
import os
from contextlib import contextmanager
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli, InnerCli
from tests.support.jobs.examples import succeed
from tests.support.jobs.runbooks import Member
from tests.support.node import DECUBE
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.requires("root", "mounts")
ACCOUNT = """
{apiVersion: v1, kind: ServiceAccount, metadata: {name: reader}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{kind: ServiceAccount, name: reader}]
---
"""


@contextmanager
def dev_cluster(*options: str, path: str = os.defpath) -> Iterator[dict[str, str]]:
    """Start it with a `PATH` that lacks `decube`, as `make dev` does, and yield its variables."""
    cli = Cli({"PATH": path}, reason="it starts a server")
    with cli.start("dev", "-o", "json", *options) as dev:
        line = dev.stdout.readline()
        assert line, dev.stderr.read()
        yield json.loads(line)["environment"]
        dev.terminate()
        assert dev.wait(60) == 0


def turn_on_access_control(variables: dict[str, str]) -> Member:
    cli = InnerCli(variables, reason="only the owner can turn access control on")
    with TemporaryDirectory() as config:
        done = cli.with_variables(XDG_CONFIG_HOME=config)("access", "init", "--yes", "-o", "json")
    assert "need a token" not in done.stderr, "the executor has one"
    return Member(variables["DECUBE_ADDRESS"], json.loads(done.stdout)["token"])


def run_as_a_team(variables: dict[str, str], script: str) -> str:
    ada = turn_on_access_control(variables)
    succeed(ada, "teams", "apply", "shop", "--group", "shop")
    token = succeed(ada, "access", "tokens", "create", "sam", "--group", "shop")
    sam = Member(variables["DECUBE_ADDRESS"], token)
    job = {"name": "look", "service_account": "reader", "command": ["sh", "-ec", script]}
    succeed(sam, "apply", "-n", "shop", "-f", "-", typed=ACCOUNT + json.dumps(job))
    run_id = sam.start("look")
    state, log = sam.wait(run_id)["state"], succeed(sam, "jobs", "logs", run_id)
    assert state == "SUCCEEDED", log
    return log


def test_the_executor_serves_teams_and_gives_them_decube() -> None:
    """After `decube access init`, it served only global jobs."""
    with dev_cluster("--temporary") as variables:
        path = run_as_a_team(variables, 'test -s "$KUBECONFIG"; echo "$PATH"')
    assert path == f"{os.defpath}:{DECUBE.parent}"


@pytest.mark.slow
def test_kubectl_helm_and_decube_work_in_a_run() -> None:
    """Slow, because it needs a clone outside /tmp that all users can read."""
    script = """
        kubectl create configmap made
        helm list --short
        decube get configmap made -o name
        decube whoami | grep expires | tr -s ' '
    """
    path = f"{require('kubectl').parent}:{require('helm').parent}:{os.defpath}"
    with dev_cluster("--temporary", path=path) as variables:
        log = run_as_a_team(variables, script)
    assert log.splitlines() == ["configmap/made created", "configmap/made", "expires with its run"]


@pytest.mark.slow
def test_kept_data_starts_again_with_access_control_and_one_executor_token(tmp_path: Path) -> None:
    keys = ("api.rest.address", "api.grpc.address", "node.listen_address", "orchestrator.address")
    options = (
        "--simulated",
        f"--data-dir={tmp_path}/kept",
        *(f"--set={k}=127.0.0.1:0" for k in keys),
    )
    with dev_cluster(*options) as variables:
        token = turn_on_access_control(variables).token
    with dev_cluster(*options) as variables:
        ada = Member(variables["DECUBE_ADDRESS"], token)
        assert succeed(ada, "access", "tokens", "list").count("system:executor:") == 1
