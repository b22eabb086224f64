"""The trial of the guide to three machines works as it is written, in three terminals."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from pathlib import Path

from tests.integration.tour.test_readme import steps
from tests.support.dev import is_like
from tests.support.peers import etcd_of
from tests.support.replication.three_machines import free_peer_port
from tests.support.waiting import wait_until
from tools.ports import free_port

ROOT = Path(__file__).resolve().parents[3]
GUIDE = ROOT / "docs/operate/three-machines.md"


def with_free_ports(text: str) -> str:
    """Replace the ports, because other servers can use them while the test runs."""
    peers = {port: free_peer_port() for port in ("2380", "2381", "2382")}
    others = {port: free_port() for port in re.findall(r"127\.0\.0\.1:(\d+)", text)}
    ports = {**others, **peers}
    return re.sub(r"127\.0\.0\.1:(\d+)", lambda found: f"127.0.0.1:{ports[found[1]]}", text)


def test_three_terminals_form_a_cluster(tmp_path: Path) -> None:
    program = tmp_path / "bin"
    program.mkdir()
    (program / "etcd").symlink_to(etcd_of("3.7"))
    environment = {
        **{name: value for name, value in os.environ.items() if not name.startswith("DECUBE_")},
        "PATH": f"{program}:{ROOT / '.venv' / 'bin'}:{os.environ['PATH']}",
    }
    _, _, trial = GUIDE.read_text().partition("\n## Try it on one machine\n")
    trial, _, _ = trial.partition("\n## ")
    # The first server has the usual ports, which the page does not write.
    first = (
        "--etcd-address 127.0.0.1:2379 --rest-address 127.0.0.1:8080 --grpc-address 127.0.0.1:9090"
    )
    trial = trial.replace("own_address=127.0.0.1:2380", f"own_address=127.0.0.1:2380 {first}")
    trial = with_free_ports(
        trial.replace("$ decube pods", "$ decube --address 127.0.0.1:8080 pods")
    )
    common, *starts = re.findall(r"```sh\n(.*?)```", trial, flags=re.DOTALL)
    assert len(starts) == 3
    terminals = [
        subprocess.Popen(
            ["bash", "-c", f"{common}\nexec {start.strip()} >{tmp_path}/log{number} 2>&1"],
            cwd=tmp_path,
            env=environment,
        )
        for number, start in enumerate(starts)
    ]
    try:
        for number in range(3):
            log = tmp_path / f"log{number}"
            wait_until(
                lambda log=log: log.exists() and '"ready"' in log.read_text(), f"{log} is ready"
            )
        for command, expected in steps(trial):
            done = subprocess.run(
                ["bash", "-c", command],
                env=environment,
                capture_output=True,
                text=True,
                check=False,
                timeout=60,
            )
            assert is_like(expected, done.stdout), (command, done.stdout, done.stderr)
    finally:
        for terminal in terminals:
            terminal.send_signal(signal.SIGINT)
        codes = [terminal.wait(timeout=60) for terminal in terminals]
    assert codes == [0, 0, 0]
