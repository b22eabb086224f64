"""Programs that people use with Kubernetes, unchanged.

They run in a network without a way out, because some look for updates.
"""

from __future__ import annotations

import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.orchestrator.server import Orchestrator
from tests.support.peers import build_copier
from tests.support.processes.terminal import terminal
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    network = LoopbackOnly()
    with network.entered(), Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(2):
            yield opened
    network.close()


def test_k9s_follows_pods(server: Orchestrator, tmp_path: Path) -> None:
    server.kubectl("create", "deployment", "first", "--image=a")
    command = (str(require("k9s")), "--command=pods", "--namespace=default", "--splashless")
    environment = {**server.client_environment(), "K9S_CONFIG_DIR": str(tmp_path / "k9s")}
    with terminal(command, environment, tmp_path / "screen") as screen:
        wait_until(lambda: "first-" in screen.text(), "k9s shows the pod")
        server.kubectl("create", "deployment", "second", "--image=a")
        wait_until(lambda: "second-" in screen.text(), "k9s shows a new pod")
        screen.press(":nodes\r")
        wait_until(lambda: "simulated-1" in screen.text(), "k9s shows the nodes")
        screen.press(":deployments\r")
        wait_until(lambda: "second" in screen.text(), "k9s shows deployments")


@pytest.fixture(scope="module")
def copier(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_copier(tmp_path_factory.mktemp("copier"))


@pytest.mark.slow
@pytest.mark.timeout(1500)
def test_controllers_with_informers_take_turns(
    copier: Path, server: Orchestrator, tmp_path: Path
) -> None:
    @contextmanager
    def running(name: str) -> Iterator[subprocess.Popen[bytes]]:
        with (tmp_path / name).open("wb") as log:
            command = [copier, f"-identity={name}"]
            process = subprocess.Popen(command, env=server.client_environment(), stdout=log)
            try:
                yield process
            finally:
                process.kill()
                process.wait()

    def leads(name: str) -> bool:
        return "synced true" in (tmp_path / name).read_text()

    def copied(name: str) -> None:
        server.kubectl("create", "configmap", name, f"--from-literal=name={name}")
        server.kubectl("label", "configmap", name, "copy=yes")
        copy = ("get", "configmap", f"{name}-copy", "--ignore-not-found", "-o", "yaml")
        wait_until(lambda: f"name: {name}" in server.kubectl(*copy), f"{name} has a copy")

    with running("one") as first:
        wait_until(lambda: leads("one"), "the first controller leads")
        with running("two"):
            copied("a")
            assert not leads("two")
            first.kill()
            wait_until(lambda: leads("two"), "the second controller takes over")
            copied("b")
            events = ("events", "--for=configmap/b")
            wait_until(lambda: "has a copy" in server.kubectl(*events), "the event is there")
    server.kubectl("delete", "configmap", "b")
    server.kubectl("wait", "--for=delete", "configmap/b-copy", "--timeout=50s")
