"""The commands of the upgrade guide upgrade a server.

Small programs replace `sudo` and `systemctl`. The data is from the released version, and the paths
of the guide are below a scratch directory.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import tarfile
import zipfile
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.integration.packaging.conftest import install
from tests.support.node import NodeProcess
from tests.support.tar_files import extract_trusted
from tools.wheel_version import stamp

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = Path(__file__).resolve().parents[3]
GUIDE = ROOT / "docs/operate/custom-upgrade.md"
DATA = ROOT / "tests" / "compatibility" / "released" / "f73360d" / "data.tar.xz"

POLL_INTERVAL_S = 0.05
SUDO = '#!/bin/sh\n[ "$1" = -u ] && shift 2\nexec "$@"\n'
# Writes its command to a file, and waits until the test has executed it.
SYSTEMCTL = """#!/bin/sh
echo "$1" > {requests}
while [ -s {requests} ]; do sleep 0.05; done
"""


def commands(heading: str) -> str:
    """Return the shell commands of a section of the guide, without building the wheel again."""
    section = GUIDE.read_text().split(f"\n## {heading}\n")[1].split("\n##")[0]
    blocks = re.findall(r"```sh\n(.*?)```", section, flags=re.DOTALL)
    assert blocks, f"the guide has no commands below {heading}"
    return "".join(blocks).replace("make wheel\n", "")


class Machine:
    """A server with systemd, below a scratch directory."""

    def __init__(self, root: Path, wheel: Path) -> None:
        self.root = root
        self.opt, self.data = root / "opt" / "decube", root / "var" / "lib" / "decube"
        (root / "opt").mkdir()
        old = self._build(wheel, root / "old", "20260101000000")
        install(old, self.opt)
        self.new = self._build(wheel, root / "source" / "dist", "20300101000000")
        with tarfile.open(DATA) as archive:
            extract_trusted(archive, root)
        self.data.parent.mkdir(parents=True)
        (root / "data").rename(self.data)
        self.server = NodeProcess(root)
        self.server.command = [str(self.opt / "bin" / "decube"), "up"]
        directory = {"DECUBE_NODE_DATA_DIR": str(self.data)}
        self.server.environment = {**self.server.environment, **directory}
        (root / "source" / "deploy").symlink_to(ROOT / "deploy")
        (root / "units").mkdir()
        self._add_programs()

    def _build(self, wheel: Path, directory: Path, time: str) -> Path:
        directory.mkdir(parents=True)
        return stamp(Path(shutil.copy(wheel, directory)), time, zipfile.ZIP_STORED)

    def _add_programs(self) -> None:
        self.requests = self.root / "requests"
        self.requests.touch()
        programs = {"sudo": SUDO, "systemctl": SYSTEMCTL.format(requests=self.requests)}
        (self.root / "bin").mkdir()
        for name, text in programs.items():
            program = self.root / "bin" / name
            program.write_text(text)
            program.chmod(0o755)

    def run(self, script: str) -> str:
        """Run commands of the guide, act as systemd during this, and return what they print."""
        for path in ("/opt/decube", "/var/lib/decube"):
            script = script.replace(path, f"{self.root}{path}")
        script = script.replace("/etc/systemd/system", f"{self.root}/units")
        script = script.replace("/etc/decube/config.yaml", str(ROOT / "config" / "config.yaml"))
        environment = {
            "PATH": f"{self.root / 'bin'}:/usr/bin:/bin",
            "DECUBE_ADDRESS": self.server.rest_address,
            "HOME": str(self.root),
            "PIP_COMPILE": "false",
        }
        output = self.root / "output"
        with output.open("w") as file:
            shell = subprocess.Popen(
                ["bash", "-euc", script],
                cwd=self.root / "source",
                env=environment,
                stdout=file,
                stderr=file,
            )
        while shell.returncode is None:
            with suppress(subprocess.TimeoutExpired):
                shell.wait(POLL_INTERVAL_S)
            if request := self.requests.read_text().strip():
                self._do(request)
                self.requests.write_text("")
        printed = output.read_text()
        assert shell.returncode == 0, printed
        return printed

    def _do(self, request: str) -> None:
        """Act as systemd."""
        if request == "stop":
            self.server.stop()
        elif request == "start":
            self.server.ensure_started()

    def version(self) -> str:
        """Return the version of the installed package."""
        return self.run("/opt/decube/bin/decube version").split()[1]


@pytest.fixture
def machine(tmp_path: Path, wheel: Path) -> Iterator[Machine]:
    created = Machine(tmp_path, wheel)
    with created.server:
        created.server.ensure_started()
        yield created


@pytest.mark.timeout(600)
def test_the_guide_upgrades_a_server_and_returns_to_the_old_version(machine: Machine) -> None:
    """All builds had the version 0.1.0, so pip kept the installed one."""
    read = "/opt/decube/bin/decube pods get web -o name"
    old = machine.version()
    machine.run(commands("One server"))
    assert machine.version() > old
    assert machine.version() in machine.new.name
    assert machine.run(read) == "pod/web\n"
    first_commands = commands("Roll back").split("sudo systemctl start decube\n")[0]
    machine.run(f"{first_commands}sudo systemctl start decube\n")
    assert machine.version() == old
    assert machine.run(read) == "pod/web\n"
