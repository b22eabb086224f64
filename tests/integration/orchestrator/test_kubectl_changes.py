"""The ways in which kubectl changes objects, and what the API rejects of them."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        yield opened


def config_map(name: str, value: str) -> str:
    about = {"apiVersion": "v1", "kind": "ConfigMap"}
    return json.dumps({**about, "metadata": {"name": name}, "data": {"day": value}})


def test_a_directory_is_compared_and_applied(server: Orchestrator, tmp_path: Path) -> None:
    for name in ("a", "b"):
        (tmp_path / f"{name}.json").write_text(config_map(name, "monday"))
    server.kubectl("apply", "-f", str(tmp_path))
    assert server.kubectl("diff", "-f", str(tmp_path)) == ""
    (tmp_path / "b.json").write_text(config_map("b", "friday"))
    assert "+  day: friday" in server.kubectl("diff", "-f", str(tmp_path), is_ok=False)
    applied = server.kubectl("apply", "-f", str(tmp_path))
    assert applied.splitlines() == ["configmap/a unchanged", "configmap/b configured"]


def test_a_watch_shows_an_edit(server: Orchestrator) -> None:
    server.kubectl("create", "-f-", given=config_map("edited", "monday"))
    kubectl, environment = require("kubectl"), server.client_environment()
    watch = [kubectl, "get", "cm/edited", "--watch", '-ojsonpath={.data.day}{"\\n"}']
    with subprocess.Popen(watch, env=environment, stdout=subprocess.PIPE, text=True) as watching:
        try:
            assert watching.stdout is not None
            assert watching.stdout.readline() == "monday\n"
            editor = {**environment, "KUBE_EDITOR": "sed -i s/monday/friday/"}
            subprocess.run([kubectl, "edit", "cm/edited"], env=editor, check=True, timeout=60)
            assert watching.stdout.readline() == "friday\n"
        finally:
            watching.kill()


def test_each_type_of_patch_treats_lists_in_its_own_way(server: Orchestrator) -> None:
    server.kubectl("create", "deployment", "web", "--image=a", "--replicas=0")

    def patched(kind: str, patch: object) -> list[str]:
        names = "-ojsonpath={.spec.template.spec.containers[*].name}"
        arguments = ("deployment/web", f"--type={kind}", f"--patch={json.dumps(patch)}", names)
        return server.kubectl("patch", *arguments).split()

    other = {"spec": {"template": {"spec": {"containers": [{"name": "b", "image": "b"}]}}}}
    assert patched("strategic", other) == ["b", "a"]
    assert patched("merge", other) == ["b"]
    renamed = {"op": "replace", "path": "/spec/template/spec/containers/0/name", "value": "c"}
    assert patched("json", [renamed]) == ["c"]


def test_a_field_is_explained(server: Orchestrator) -> None:
    assert "Number of desired pods" in server.kubectl("explain", "deployment.spec.replicas")
    assert "ENUM:\n    Always\n    Never\n" in server.kubectl("explain", "pod.spec.restartPolicy")


def test_a_large_object_is_rejected(server: Orchestrator) -> None:
    container = {"name": "a", "image": "a", "args": ["x" * 1_600_000]}
    pod = {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "large"}}
    text = json.dumps({**pod, "spec": {"containers": [container]}})
    assert "RequestEntityTooLarge" in server.kubectl("create", "-f-", given=text, is_ok=False)
