"""A release runs everything on a machine that has no Python, runtime, network tools or CAs."""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.installation.machines import Lab
from tests.support.installation.release import build_release, copy_source
from tests.support.tools import ROOT, require
from tests.support.waiting import wait_until
from tools.dist.architectures import host_architecture
from tools.dist.portability import find_portability_problems

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3_600), pytest.mark.requires("root")]

HOME: Final = "/srv/any directory"
WEB: Final = """
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  securityContext: {seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: web
      image: localhost/shell:1
      command: [sh, -c, "grep Seccomp: /proc/self/status > index.html; exec httpd -f -p 80"]
      ports: [{containerPort: 80, hostPort: 8000}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, clusterIP: 10.96.0.80, ports: [{port: 80}]}
"""


@pytest.fixture(scope="module")
def lab(release: Release, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with Lab(tmp_path_factory.mktemp("lab")) as lab:
        release.share(lab)
        shutil.copy(require("busybox"), lab.media)
        yield lab


@pytest.fixture
def machine(lab: Lab, release: Release) -> Machine:
    """Return a blank machine with the release in `HOME`, and a link to its command."""
    machine = lab.add()
    machine.run(
        f"mount --mkdir --bind /media/{release.directory.name} '{HOME}'\n"
        f"ln -s '{HOME}/bin/decube' /usr/local/bin/decube"
    )
    return machine


def wait_for_output(machine: Machine, script: str, wanted: str) -> None:
    def has_output() -> bool:
        return wanted in machine.attempt(script).stdout

    try:
        wait_until(has_output, f"{script} prints {wanted}", 60)
    except AssertionError as error:
        error.add_note(machine.run("journalctl --lines 50 --output cat"))
        raise


def test_a_pod_runs_behind_a_service_and_a_host_port(machine: Machine) -> None:
    # Without systemd's directory, the agent starts containerd itself.
    machine.run(
        "systemd-run --property=TemporaryFileSystem=/run/systemd "
        "decube up --agent --data-dir /var/lib/decube"
    )
    wait_for_output(machine, "decube get nodes", " Ready")
    machine.run(
        "mkdir -p shell/bin && cp /media/busybox shell/bin\n"
        "for name in sh grep httpd; do ln -s busybox shell/bin/$name; done\n"
        "decube agent import --name localhost/shell:1 shell"
    )
    machine.run("decube apply -f -", WEB)

    for address in ("10.96.0.80 80", f"{machine.address} 8000"):
        request = f"printf 'GET / HTTP/1.0\\n\\n' | /media/busybox nc -w 2 {address}"
        wait_for_output(machine, request, "Seccomp:\t2")
    assert "dport=8000" in machine.run(f"'{HOME}/libexec/conntrack' -L")
    machine.run(f"'{HOME}/libexec/bridge' link")
    machine.run("decube agent check")


def test_images_are_imported_into_the_older_containerd_of_a_machine(
    machine: Machine, lab: Lab
) -> None:
    shutil.copy(require("containerd"), lab.media)
    machine.run("systemd-run --service-type=notify /media/containerd")

    machine.run("mkdir empty; decube agent import --name localhost/empty:1 empty")

    assert "localhost/empty:1" in machine.run(f"'{HOME}/libexec/ctr' -n k8s.io images list")


@pytest.mark.parametrize("backend", ["embedded", "cluster"])
def test_the_server_runs_in_the_hardened_unit(machine: Machine, backend: str) -> None:
    unit = (ROOT / "deploy/systemd/decube.service").read_text()
    unit = unit.replace("/opt/decube/bin", "/usr/local/bin").replace("OOMScoreAdjust", "#")
    machine.run("cat > /etc/systemd/system/decube.service", unit)
    settings: dict[str, object] = {"store": {"backend": backend}, "orchestrator": {"enabled": True}}
    if backend == "cluster":
        settings["node"] = {
            "peer_addresses": [f"{machine.address}:2380"],
            "listen_address": ":2379",
        }
    machine.run("mkdir /etc/decube; cat > /etc/decube/config.yaml", json.dumps(settings))

    machine.run("useradd --system decube; timeout 90 systemctl start decube || ! journalctl")

    machine.run("decube get namespaces")
    assert "A safe change" in machine.run("decube plan --add-machines 1 || test $? = 40")
    assert "/v1/" in machine.run(
        "printf 'GET /openapi.json HTTP/1.0\\r\\nHost: localhost\\r\\n\\r\\n' "
        "| /media/busybox nc -w 30 127.0.0.1 8080"
    )
    machine.run("systemctl stop decube; ! systemctl is-failed decube")


def test_python_has_all_modules_time_zones_and_certificate_authorities(machine: Machine) -> None:
    script = """
import importlib, pkgutil, ssl, zoneinfo
import botocore.session, decube, obstore
for module in pkgutil.walk_packages(decube.__path__, "decube."):
    if not module.name.endswith(("__main__", "pytest_plugin")):
        importlib.import_module(module.name)
botocore.session.get_session().get_service_model("ec2")
assert ssl.create_default_context().get_ca_certs()
zoneinfo.ZoneInfo("Asia/Tokyo")
"""
    machine.run(
        f"rm -r /usr/share/zoneinfo; release='{HOME}'; . \"$release/lib/environment.sh\"\n"
        'setpriv --reuid nobody "$release/python/bin/python3.15" -',
        script,
    )


def test_commands_of_users_do_not_see_the_release(machine: Machine) -> None:
    machine.run("systemd-run decube up --data-dir /var/lib/decube")
    wait_for_output(machine, "decube status && echo responds", "responds")

    variables = machine.run("PYTHONPATH=/a PYTHONHOME=/b decube leases run --name backup -- env")

    assert "PYTHONHOME=/b" in variables
    assert HOME not in variables


def test_no_program_needs_more_than_the_oldest_machine_has(release: Release) -> None:
    problems = find_portability_problems(release.directory, host_architecture())
    # Only this module of a quick release is linked against the C library of the build machine.
    assert [problem for problem in problems if "decube/_native" not in problem] == []


def test_other_source_gives_another_id(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SOURCE_DATE_EPOCH", "1800000000")
    source = copy_source(tmp_path)
    first, same = (build_release(tmp_path / name, source=source).id for name in "ab")
    (source / "more.py").touch()

    assert first == same != build_release(tmp_path, source=source).id
