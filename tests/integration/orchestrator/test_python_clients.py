"""Python's client for Kubernetes and an operator with kopf, unchanged."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

# The client is so large that its import takes long on a busy machine.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

HERE = Path(__file__).parent / "programs"
GREETINGS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: greetings.example.com}
spec:
  group: example.com
  names: {plural: greetings, kind: Greeting}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    require("kopf")
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(1):
            yield opened


def test_the_client_understands_all_responses(server: Orchestrator) -> None:
    """The version of the server lacked fields, which the client rejected."""
    done = subprocess.run(
        [require("kopf").with_name("python"), HERE / "client.py"],
        env=server.client_environment(),
        capture_output=True,
        text=True,
        check=False,
        timeout=600,
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {
        "version": "1",
        "core": ["v1"],
        "replicas": 2,
        "error": "NotFound",
        "applied": {"a": "b", "c": "d"},
        "leads": True,
    }


def test_an_operator_handles_objects(server: Orchestrator, tmp_path: Path) -> None:
    server.kubectl("apply", "-f", "-", given=GREETINGS)
    server.kubectl("wait", "--for=condition=Established", "crd/greetings.example.com")
    greeting = {
        "apiVersion": "example.com/v1",
        "kind": "Greeting",
        "metadata": {"name": "a"},
        "spec": {"name": "Ann"},
    }
    server.kubectl("create", "-f", "-", given=json.dumps(greeting))
    log = tmp_path / "log"
    command = [require("kopf"), "run", HERE / "greeter.py", "--namespace=default"]
    with (
        log.open("wb") as output,
        subprocess.Popen(command, env=server.client_environment(), stderr=output) as operator,
    ):
        try:
            text = ("get", "greeting", "a", "-o", "jsonpath={.status.text}")
            wait_until(lambda: server.kubectl(*text) == "hello Ann", "it is greeted")
            server.kubectl("patch", "greeting", "a", "--type=merge", '-p={"spec":{"name":"Bob"}}')
            wait_until(lambda: server.kubectl(*text) == "hello Bob", "it is greeted again")
            server.kubectl("delete", "greeting", "a", "--timeout=50s")
            assert "goodbye a" in log.read_text()
        finally:
            operator.terminate()
