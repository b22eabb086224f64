"""The guide to `decube dev` works with simulated nodes; `dev/test_real_node.py` has real ones."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
import tomllib
from typing import TYPE_CHECKING

from tests.support.cli import Cli, InnerCli
from tests.support.dev import descendants, guide_block, guide_steps, is_like, is_running
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.tools import ROOT, require

if TYPE_CHECKING:
    from pathlib import Path


def path_with_kubectl() -> str:
    return f"{require('kubectl').parent}:{os.environ['PATH']}"


def test_a_second_terminal_finds_the_cluster_and_ctrl_c_removes_it(tmp_path: Path) -> None:
    environment = {"XDG_STATE_HOME": str(tmp_path / "state"), "HOME": str(tmp_path)}
    start = shlex.split(guide_block("decube dev"))[1:]
    developer = InnerCli(environment, reason="`decube dev` runs on the developer's own machine")
    network = LoopbackOnly()
    with network.entered(), developer.start(*start, "--simulated") as dev:
        network.close()
        banner = "".join(iter(dev.stdout.readline, "Stop: Ctrl-C\n"))
        assert "http://127.0.0.1:8080/\n" in banner, "only a terminal gets a code"
        assert "simulated: pods are reported as running" in banner
        for command, expected in guide_steps("$ decube health"):
            done = developer(*shlex.split(command)[1:])
            assert is_like(expected, done.stdout), (command, done)
        assert developer("status").returncode == 0
        again = developer.in_own_process()(*start, "--simulated")
        assert again.returncode == 20
        assert f"as process {dev.pid}" in again.stderr
        parts = descendants(dev.pid)
        dev.send_signal(signal.SIGINT)
        assert dev.wait(60) == 0
    assert not any(map(is_running, parts))
    assert not any((tmp_path / "state").iterdir())


def test_a_command_gets_a_temporary_cluster() -> None:
    [(command, expected)] = guide_steps("$ decube dev --temporary")
    developer = Cli({"PATH": path_with_kubectl()}, reason="the command starts its own cluster")
    done = developer(*shlex.split(command)[1:])
    assert (done.returncode, done.stdout, done.stderr) == (0, expected, "")


def test_pytest_finds_the_fixture_by_its_entry_point(tmp_path: Path) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    # The metadata of an installation, which this environment may lack.
    metadata = tmp_path / "plugin-1.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Name: plugin\nVersion: 1\n")
    plugin = project["entry-points"]["pytest11"]["decube"]
    (metadata / "entry_points.txt").write_text(f"[pytest11]\ndecube = {plugin}\n")
    (tmp_path / "pytest.ini").write_text(guide_block("# pytest.ini"))
    (tmp_path / "test_cluster.py").write_text(guide_block("# test_cluster.py"))
    (tmp_path / "test_before.py").write_text(
        "import sys\n"
        "def test_an_unused_plugin_imports_nothing():\n"
        f"    assert {{name for name in sys.modules if 'decube.' in name}} == {{{plugin!r}}}\n"
    )
    (tmp_path / "test_token.py").write_text(
        "import os\n"
        "def test_the_token_of_another_server_is_unset(decube_cluster):\n"
        "    assert 'DECUBE_TOKEN' not in os.environ\n"
    )
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "--disable-plugin-autoload", "-p", "decube"],
        cwd=tmp_path,
        env={"PATH": path_with_kubectl(), "HOME": str(tmp_path), "DECUBE_TOKEN": "other"},
        capture_output=True,
        text=True,
        check=False,
        timeout=100,
    )
    assert "3 passed" in done.stdout, done.stdout + done.stderr
