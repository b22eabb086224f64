"""The files of `deploy/` work as their platform runs them, with TLS and on every backend."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.access.certificates import TestCa
from tests.support.cli import Cli
from tests.support.etcd_clusters.managed_cluster import managed_cluster
from tests.support.node import DECUBE, NodeProcess
from tests.support.peers import etcd_of
from tests.support.processes.systemd_unit import command_under, unit_settings
from tests.support.tools import require
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
UNIT = DEPLOY / "systemd" / "decube.service"
EXPOSURE_MAX = 2.0
UNHEALTHY = 7


def probes() -> set[tuple[str, ...]]:
    """Return the health checks of Docker, compose and the kubelet."""
    found = set()
    dockerfile = re.sub(r"\\\n", " ", (DEPLOY / "Dockerfile").read_text())
    (check,) = re.findall(r"^HEALTHCHECK .*CMD (\[.*\])$", dockerfile, re.MULTILINE)
    found.add(tuple(yaml.safe_load(check)))
    compose = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
    for service in compose["services"].values():
        kind, *command = service["healthcheck"]["test"]
        assert kind == "CMD"
        found.add(tuple(command))
    manifests = list(yaml.safe_load_all((DEPLOY / "kubernetes" / "decube.yaml").read_text()))
    (container,) = manifests[1]["spec"]["template"]["spec"]["containers"]
    for name in ("startupProbe", "readinessProbe", "livenessProbe"):
        found.add(tuple(container[name]["exec"]["command"]))
    return found


def check(node: NodeProcess, command: tuple[str, ...]) -> int:
    """Run a command in the container's environment, as `docker exec` does."""
    inherited = {name: v for name, v in os.environ.items() if not name.startswith("DECUBE_")}
    path = f"{DECUBE.parent}:{inherited['PATH']}"
    environment = {**inherited, **node.environment, "PATH": path}
    return subprocess.run(
        command, env=environment, capture_output=True, check=False, timeout=60
    ).returncode


def with_tls(directory: Path) -> dict[str, str]:
    """Return settings for TLS with required client certificates, on a server-only pair."""
    ca = TestCa(directory)
    pair = ca.issue("server", "decube.example", client=False)
    return {
        "DECUBE_SECURITY_TLS_ENABLED": "true",
        "DECUBE_SECURITY_CERT_FILE": str(pair.cert_file),
        "DECUBE_SECURITY_KEY_FILE": str(pair.key_file),
        "DECUBE_SECURITY_CA_FILE": str(ca.ca_file),
    }


@pytest.fixture(params=["embedded", "tls", "without-rest", "etcd", "etcd-tls"])
def deployed(
    request: pytest.FixtureRequest, tmp_path: Path, fresh_decube: Callable[[], str]
) -> Iterator[NodeProcess]:
    settings: dict[str, str] = {}
    if "tls" in request.param:
        settings |= with_tls(tmp_path)
    if request.param == "without-rest":
        settings["DECUBE_API_REST_ENABLED"] = "false"
    if "etcd" in request.param:
        settings |= {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": fresh_decube()}
    with NodeProcess(tmp_path, **settings) as node:
        yield node


def test_health_checks_of_containers_follow_the_server(deployed: NodeProcess) -> None:
    """They used plain HTTP, or a port that the backend `etcd` does not open."""
    (command,) = probes()
    assert check(deployed, command) == UNHEALTHY
    deployed.start()
    wait_until(lambda: check(deployed, command) == 0, "the server is healthy")
    deployed.stop()
    assert check(deployed, command) == UNHEALTHY


@pytest.mark.requires("systemd-analyze", "libseccomp")
def test_background_threads_may_lower_their_priority() -> None:
    """The unit rejected `setpriority`, so checkpoints competed with clients for the CPUs."""
    program = "import os; os.setpriority(os.PRIO_PROCESS, 0, 10); os.setpriority(0, 0, 15)"
    command = command_under(UNIT, [sys.executable, "-c", program])
    subprocess.run(command, check=True, timeout=60)
    forbidden = command_under(UNIT, [sys.executable, "-c", "import os; os.chroot('/')"])
    done = subprocess.run(forbidden, check=False, capture_output=True, text=True, timeout=60)
    assert "PermissionError" in done.stderr, "the filter is applied"


@pytest.mark.requires("systemd-analyze", "libseccomp")
def test_a_child_may_be_prepared_before_its_program_starts() -> None:
    """The unit rejected uvloop's `setuid`, so that neither restic, Helm nor Git could start."""
    program = """
import asyncio, os, uvloop
async def start():
    return await (await asyncio.create_subprocess_exec("true", preexec_fn=os.getpid)).wait()
exit(uvloop.run(start()))
"""
    subprocess.run(command_under(UNIT, [sys.executable, "-c", program]), check=True, timeout=60)


@pytest.mark.requires("systemd-analyze", "libseccomp")
def test_a_server_works_under_the_units_filter(tmp_path: Path) -> None:
    with NodeProcess(tmp_path) as node:
        node.command = command_under(UNIT, node.command)
        node.ensure_started()
        cli = Cli(
            {"DECUBE_ADDRESS": node.rest_address, "DECUBE_ENDPOINTS": node.etcd_address},
            reason="a login does not apply to the etcd port",
        )
        assert cli("kv", "put", "a", "b").returncode == 0
        turn_on_access_control(node)
        logged_in(node, "edit").succeed("snapshots", "create")
        assert node.stop() == 0


@pytest.mark.requires("systemd-analyze", "libseccomp")
def test_a_machine_of_a_cluster_works_under_the_units_filter(tmp_path: Path) -> None:
    peer = f"127.0.0.1:{free_port()}"
    settings = {
        "DECUBE_STORE_BACKEND": "cluster",
        "DECUBE_NODE_PEER_ADDRESSES": peer,
        "DECUBE_CLUSTER_ETCD_BINARY": etcd_of("3.7"),
    }
    with NodeProcess(tmp_path, **settings) as node:
        node.command = command_under(UNIT, node.command)
        node.ensure_started()
        turn_on_access_control(node)
        logged_in(node, "edit").succeed("pods", "create", "a")
        assert node.stop() == 0


@pytest.mark.requires("systemd-analyze", "libseccomp")
def test_a_manager_works_under_its_units_filter(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.unit = DEPLOY / "systemd" / "decube-cluster.service"
        cluster.start()
        cluster.wait_until_complete()
        machine.run("snapshot")
        machine.run("restore", "--replace-data", "--yes")
        wait_until(lambda: machine.logged("restored the cluster"), "the backup is restored")
        assert machine.stop() == 0


def test_a_long_outage_of_etcd_does_not_exhaust_the_restarts(tmp_path: Path) -> None:
    """The service stayed down after ten starts, which is two minutes without etcd."""
    unit = unit_settings(UNIT)
    assert unit["StartLimitIntervalSec"] == ["0"], "the number of restarts is unlimited"
    settings = {
        "DECUBE_STORE_BACKEND": "etcd",
        "DECUBE_STORE_ENDPOINTS": "127.0.0.1:1",
        "DECUBE_STORE_CONNECT_TIMEOUT": "100ms",
    }
    with NodeProcess(tmp_path, **settings) as node:
        node.start()
        code = node.running.wait(60)
    assert unit["Restart"] == ["on-failure"]
    assert str(code) not in shlex.split(unit["RestartPreventExitStatus"][0])


@pytest.mark.parametrize(
    "unit_file", [UNIT, UNIT.with_stem("decube-cluster")], ids=lambda path: path.stem
)
def test_systemd_accepts_the_unit_and_rates_it_as_safe(tmp_path: Path, unit_file: Path) -> None:
    tool = require("systemd-analyze")
    # The program of the unit is not installed here.
    unit = tmp_path / unit_file.name
    unit.write_text(unit_file.read_text().replace("/opt/decube/bin/decube", "/bin/true"))
    verified = subprocess.run([tool, "verify", unit], capture_output=True, text=True, check=False)
    assert (verified.returncode, verified.stderr) == (0, "")
    report = subprocess.run(
        [tool, "security", "--offline=true", unit], capture_output=True, text=True, check=False
    ).stdout
    level = re.search(r"exposure level for \S+: ([0-9.]+)", report)
    assert level is not None, report
    assert float(level[1]) <= EXPOSURE_MAX
