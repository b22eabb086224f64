"""The trial of the guide to etcd clusters works as it is written, in three terminals."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from pathlib import Path

from tests.integration.tour.test_readme import steps
from tests.support.dev import is_like
from tests.support.peers import etcd_of, peer
from tests.support.waiting import wait_until
from tools.ports import free_port

ROOT = Path(__file__).resolve().parents[3]
GUIDE = ROOT / "docs/operate/cluster.md"


def with_free_ports(text: str) -> str:
    """Replace the ports, because other servers can use them while the test runs."""
    text = re.sub(r"for n in 1 2 3; do (.*?)\ndone\n", _in_full, text, flags=re.DOTALL)
    ports = {port: free_port() for port in re.findall(r"127\.0\.0\.1:(\d+)", text)}
    return re.sub(r"127\.0\.0\.1:(\d+)", lambda found: f"127.0.0.1:{ports[found[1]]}", text)


def _in_full(loop: re.Match[str]) -> str:
    """Write a loop as its three commands."""
    return "".join(f"n={n}\n{loop[1].replace('${n}', str(n))}\n" for n in (1, 2, 3))


def test_three_terminals_form_a_cluster(tmp_path: Path) -> None:
    programs = tmp_path / "bin"
    programs.mkdir()
    (programs / "etcd").symlink_to(etcd_of("3.7"))
    (programs / "etcdctl").symlink_to(peer("etcdctl"))
    environment = {
        **os.environ,
        "PATH": f"{programs}:{ROOT / '.venv' / 'bin'}:{os.environ['PATH']}",
    }
    _, _, trial = GUIDE.read_text().partition("\n## Try it on one machine\n")
    trial = with_free_ports(trial.partition("\n## ")[0])
    files, *starts = re.findall(r"```sh\n(.*?)```", trial, flags=re.DOTALL)
    assert len(starts) == 3

    def run(command: str) -> str:
        done = subprocess.run(
            ["bash", "-c", command],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )
        return done.stdout + done.stderr

    assert run(files) == ""
    terminals = [
        subprocess.Popen(
            ["bash", "-c", f"exec {start.strip()} >log{number} 2>&1"], cwd=tmp_path, env=environment
        )
        for number, start in enumerate(starts)
    ]
    try:
        wait_until(
            lambda: "healthy, 1 more can fail" in run("decube cluster status -c m1.yaml"),
            "the cluster is complete",
        )
        commands = steps(trial)
        assert len(commands) == 3
        for command, expected in commands:
            printed = run(command)
            assert is_like(expected, printed), (command, printed)
    finally:
        for terminal in terminals:
            terminal.send_signal(signal.SIGINT)
        codes = [terminal.wait(timeout=60) for terminal in terminals]
    assert codes == [0, 0, 0]
