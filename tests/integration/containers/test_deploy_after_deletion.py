"""A deployment after the deletion of a claim leads its user back to the files."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines
from tests.support.orchestrator.backups import restic_on_path
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


class Wiki:
    """An application with two volumes, on one of two nodes."""

    def __init__(self, cluster: Cluster, file: Path) -> None:
        self.cluster, self._file = cluster, file
        path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
        cluster.kubectl("create", "namespace", "wiki")
        self.cli = logged_in(cluster, "edit", "wiki").with_variables(PATH=path)

    def run(self, *arguments: str, is_ok: bool = True) -> str:
        done = self.cli(*arguments, "-n", "wiki")
        assert (done.returncode == 0) is is_ok, done.stdout + done.stderr
        return " ".join((done.stdout + done.stderr).split())

    def deploy(self, version: str, *, is_ok: bool = True) -> str:
        service = {
            "image": IMAGE,
            "command": ["sleep", "3600"],
            "environment": {"VERSION": version},
            "stop_grace_period": "1s",
            "volumes": ["pages:/pages:nocopy", "files:/files:nocopy"],
        }
        project = {"services": {"web": service}, "volumes": {"pages": {}, "files": {}}}
        self._file.write_text(json.dumps({"name": "wiki", **project}))
        return self.run("deploy", "-f", str(self._file), is_ok=is_ok)

    def shell(self, script: str) -> str:
        return self.cli("exec", "-n", "wiki", "deploy/web", "--", "sh", "-c", script).stdout


@pytest.fixture
def wiki(tmp_path: Path) -> Iterator[Wiki]:
    with restic_on_path(tmp_path), cluster_of_machines(tmp_path, ("one", "two")) as cluster:
        yield Wiki(cluster, tmp_path / "compose.yaml")


def test_a_rollback_does_not_empty_a_claim_that_is_marked_for_deletion(wiki: Wiki) -> None:
    """The claim went with the old pod, and the rollback created it again without its files."""
    wiki.deploy("one")
    wiki.deploy("two")
    wiki.shell("echo precious > /pages/file")
    assert "once the pods have stopped" in wiki.run("delete", "pvc/pages", "--no-wait")
    assert "the claim pages is marked for deletion" in wiki.run("apps", "status", "wiki")
    assert "volumes undelete pages -n wiki" in wiki.run("apps", "rollback", "wiki", is_ok=False)
    assert "marked for deletion" in wiki.deploy("three", is_ok=False)

    volume = json.loads(wiki.run("get", "pvc/pages", "-o", "json"))["spec"]["volumeName"]
    wiki.run("delete", "pods", "--all", "--yes")
    # While the agent puts the files aside, an undelete asks to be repeated.
    wait_until(lambda: volume not in wiki.cluster.kubectl("get", "pv"), "the volume is gone", 90)
    wiki.run("volumes", "undelete", "pages")
    wiki.run("apps", "rollback", "wiki")
    assert wiki.shell("cat /pages/file") == "precious\n"


def test_a_redeployment_on_another_node_leads_back_to_the_deleted_files(wiki: Wiki) -> None:
    """With one volume on each node, the pod could run on neither."""
    wiki.deploy("one")
    wiki.shell("echo precious > /pages/file")
    node = json.loads(wiki.run("get", "pods", "-o", "json"))["items"][0]["spec"]["nodeName"]
    wiki.run("apps", "remove", "wiki", "--volumes", "--yes")
    wait_until(lambda: wiki.run("volumes", "list", "--deleted").count("wiki/") == 2, "both", 60)
    wiki.cluster.kubectl("cordon", node)
    assert "volumes undelete pages --replace -n wiki" in wiki.deploy("one")
    wiki.cluster.kubectl("uncordon", node)

    undelete = ("volumes", "undelete", "pages", "--replace", "--yes")
    assert f"volumes move files --to {node} -n wiki" in wiki.run(*undelete, is_ok=False)
    wiki.run("volumes", "move", "files", "--to", node)
    wiki.run(*undelete)
    wait_until(lambda: wiki.shell("cat /pages/file") == "precious\n", "the files are back", 90)
