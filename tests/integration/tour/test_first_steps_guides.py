"""The pages with a first application and a first job work as they are written."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, private_containerd

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.manual.terminals import Terminal


def deploy(guide: Guide, terminal: Terminal) -> None:
    assert "all 2 pods are updated and available" in guide.run("cat > web.yaml", terminal)


def break_and_roll_back(guide: Guide, terminal: Terminal) -> None:
    guide.run("sed", terminal)
    terminal.wait_for("decube events --type Warning", "FailedScheduling")
    why, history = guide.commands("decube why")
    assert "Insufficient cpu" in terminal.attempt(why).output
    assert "cpu" in terminal.run(history)
    guide.run("decube rollout undo", terminal)


@pytest.mark.slow
def test_first_application(tmp_path: Path) -> None:
    with (
        private_containerd() as containerd,
        containerd.network.entered(),
        Cluster(tmp_path) as cluster,
        Guide("first-application.md", tmp_path) as guide,
    ):
        cluster.ensure_started()
        agent = Agent(cluster, containerd, "one", "127.0.0.1")
        agent.start()
        try:
            machine = guide.add_laptop(cluster, "edit", network=containerd.network)
            terminal = machine.terminal
            guide.placeholders["busybox:1.37"] = IMAGE
            deploy(guide, terminal)
            guide.run("decube port-forward", terminal)
            guide.run("curl", terminal)
            break_and_roll_back(guide, terminal)
        finally:
            agent.stop()


def test_first_job_and_application_with_decube_dev(tmp_path: Path) -> None:
    with Guide("first-job.md", tmp_path) as guide:
        terminal = guide.add_machine(reason="`decube dev` runs on the laptop").terminal
        terminal.run("decube dev --simulated")
        guide.run("cat > welcome.yaml", terminal)
        guide.run("decube jobs run welcome", terminal)
        for parameters in ("", "name=Ann team=other"):
            assert terminal.attempt(f"decube jobs run welcome {parameters}").code != 0
        guide.run("decube jobs runs", terminal)
        guide.run("decube delete", terminal)

        application = Guide("first-application.md", tmp_path)
        deploy(application, terminal)
        break_and_roll_back(application, terminal)
