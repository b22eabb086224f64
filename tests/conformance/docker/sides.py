"""The two sides: a machine with Docker, and one with DeCube, and the commands that a user types.

Both have the same root file system, name and address, each on a switch of its own.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from abc import ABC, abstractmethod
from contextlib import ExitStack, contextmanager
from copy import deepcopy
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self, override

from tests.conformance.docker.outside import serving_outside
from tests.conformance.docker.probes import Probes
from tests.conformance.docker.projects import OUTSIDE, PROBE_SOCKET, REGISTRY, File, write_files
from tests.support.installation.cluster import wait_for
from tests.support.installation.machines import Lab
from tests.support.tools import ROOT, require
from tools.servers import DECUBE

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tests.conformance.docker.outside import Images
    from tests.conformance.docker.projects import Project, Service
    from tests.support.installation.release import Release

_EXTERNAL_TEXT: Final = "made before the project"
_TIMEOUT: Final = "--timeout=10m"
_FILES: Final = {
    "/etc/tmpfiles.d/resolver.conf": f"f+ /etc/resolv.conf - - - - nameserver {OUTSIDE}\\n\n",
    "/etc/systemd/system/tmp.mount": "",  # It would hide a checkout below /tmp.
}
_DOCKER_SETTINGS: Final = {
    "data-root": "/var/lib/containerd/docker",  # which is no overlay
    "insecure-registries": [REGISTRY],
    "default-address-pools": [{"base": "10.200.0.0/16", "size": 24}],
}
_SERVER_UNIT: Final = """
[Service]
ExecStart={program} up --agent --set node.data_dir=/var/lib/decube \\
  --set security.issue_certificates=true --set access.required=true \\
  --set api.rest.address=:8080 --set orchestrator.address=:6443
Delegate=yes
TasksMax=infinity
LimitNOFILE=infinity
[Install]
WantedBy=multi-user.target
"""


class CommandError(Exception):
    """A user's command has failed."""


class Side(ABC):
    """A machine that runs projects. Its methods for projects raise `CommandError`."""

    def __init__(self, directory: Path, images: Images) -> None:
        self._directory, self._images = directory, images
        self._written: dict[str, dict[str, File]] = {}

    def __enter__(self) -> Self:
        with ExitStack() as running:
            running.enter_context(_in_memory(self._directory / "m1"))
            self.lab = running.enter_context(
                Lab(self._directory, has_boot_ids=True, root="Docker root")
            )
            self.lab.cpu_weight = 8  # Otherwise, other tests would starve its many processes.
            running.enter_context(serving_outside(self.lab.switch, self._images))
            self.probes = running.enter_context(Probes(self.lab.media / Path(PROBE_SOCKET).name))
            self.machine = self.lab.add(_FILES | self._prepare_disk())
            self.probes.machine_process = self.machine.path("").parent
            self._running = running.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._running.close()

    def reboot(self) -> None:
        """Cut the power, and start the machine again."""
        self.machine.cut_power()
        self.machine.boot()
        self.probes.machine_process = self.machine.path("").parent

    def _write(self, project: Project, directory: Path) -> None:
        files = project.all_files()
        write_files(directory, files, self._written.get(project.name, {}))
        self._written[project.name] = files
        for path in project.machine_directories:
            self.machine.path(path).mkdir(exist_ok=True)

    @abstractmethod
    def _prepare_disk(self) -> dict[str, str]:
        """Return the files that the machine has at its first boot."""

    @abstractmethod
    def wait_until_it_serves(self) -> None: ...

    @abstractmethod
    def set_up(self, projects: Sequence[Project]) -> None:
        """Wait until the machine serves, and create what the projects expect to exist."""

    @abstractmethod
    def up(self, project: Project) -> None: ...

    @abstractmethod
    def restart(self, project: Project) -> None: ...

    @abstractmethod
    def down(self, project: Project) -> None: ...


class DockerSide(Side):
    """Docker Engine with Compose, and the projects on its disk."""

    @override
    def _prepare_disk(self) -> dict[str, str]:
        return {"/etc/docker/daemon.json": json.dumps(_DOCKER_SETTINGS)}

    @override
    def wait_until_it_serves(self) -> None:
        wait_for(self.machine, "docker version")

    @override
    def set_up(self, projects: Sequence[Project]) -> None:
        self.wait_until_it_serves()
        for section, kind in (("networks", "network"), ("volumes", "volume")):
            for name in {name for project in projects for name in project.externals(section)}:
                self.machine.run(f"docker {kind} create {name}")

    @override
    def up(self, project: Project) -> None:
        self._write(_for_plain_engine(project), self.machine.path(f"/projects/{project.name}"))
        self._run(project, "docker compose --progress quiet up --build --detach --remove-orphans")

    @override
    def restart(self, project: Project) -> None:
        names = " ".join(service.name for service in project.servers)
        self._run(project, f"docker compose up --detach --force-recreate --no-deps {names}")

    @override
    def down(self, project: Project) -> None:
        self._run(project, "docker compose down")

    def start_by_hand(self, project: Project, service: Service, *, awaits_end: bool) -> None:
        """Start the containers of a service that Docker has not restarted."""
        labels = {"project": project.name, "service": service.name}
        filters = (f"--filter=label=com.docker.compose.{key}={labels[key]}" for key in labels)
        script = f"ids=$(docker ps --all --quiet {' '.join(filters)}); "
        script += "docker wait $ids; " if awaits_end else ""
        self._run(project, script + "docker start $ids || docker start $ids")

    def write_builder(self, program: Path) -> None:
        """Write a program with which the test's processes build on this machine."""
        docker = self.lab.base_root / "usr/bin/docker"
        host = f"unix://{self.machine.path('/run/docker.sock')}"
        program.write_text(f'#!/bin/sh\nDOCKER_BUILDKIT=0 exec {docker} --host {host} "$@"\n')
        program.chmod(0o755)

    def _run(self, project: Project, script: str) -> None:
        done = self.machine.attempt(
            f"export DOCKER_BUILDKIT=0; cd /projects/{project.name}; {script}"
        )
        if done.returncode != 0:
            raise CommandError(f"{script}\n{done.stderr}")


class DecubeSide(Side):
    """A server with a node, and a developer with the projects on a laptop.

    The server is an installed release, or without one this checkout with Debian's containerd.
    """

    def __init__(
        self, directory: Path, images: Images, builder: DockerSide, release: Release | None
    ) -> None:
        super().__init__(directory, images)
        self._builder, self._release = builder, release
        self._laptop = directory / "laptop"

    @override
    def _prepare_disk(self) -> dict[str, str]:
        units = ("docker.service", "docker.socket", "containerd.service")
        files = {f"/etc/systemd/system/{unit}": "" for unit in units}
        files["/etc/containerd/config.toml"] = 'disabled_plugins = ["cri"]'  # as Docker sets it
        mirrors = {"mirrors": {REGISTRY: {"endpoint": [f"http://{REGISTRY}"]}}}
        files["/etc/decube/registries.yaml"] = json.dumps(mirrors)
        if self._release is None:
            self.lab.shared += [ROOT, Path(sys.prefix), Path(sys.base_prefix)]
            self.lab.shared.append(require("CNI plugins"))
            files["/etc/systemd/system/decube.service"] = _SERVER_UNIT.format(program=DECUBE)
        return files

    @override
    def wait_until_it_serves(self) -> None:
        wait_for(self.machine, "decube get nodes", " Ready")

    @override
    def set_up(self, projects: Sequence[Project]) -> None:
        if self._release:
            self.machine.run(f"{self._release.share(self.lab)}/bin/decube install")
        else:
            self.machine.run(f"ln -s {DECUBE} /usr/local/bin; systemctl enable --now decube")
        self.wait_until_it_serves()
        objects = [obj for project in projects for obj in _expected_objects(project)]
        self.machine.run(f"decube apply -f - {_TIMEOUT}", "\n---\n".join(map(json.dumps, objects)))
        self.machine.run(f"decube access grant edit --user ada --yes {_TIMEOUT}")
        wait_for(self.machine, "decube access who-can create deployments", "ada")
        created = self.machine.run(f"decube access tokens create ada {_TIMEOUT} 2>&1")
        (login,) = (line for line in created.splitlines() if line.startswith("  decube login"))
        self._laptop.mkdir()
        self._run(self._laptop, *shlex.split(login)[1:])

    @override
    def up(self, project: Project) -> None:
        self._write(project, self._laptop / project.name)
        if any("build" in service.model for service in project.services):
            self._builder.write_builder(self._laptop / project.name / "docker")
        self._run(self._laptop / project.name, "deploy", "--yes", "--variables", "local")

    @override
    def restart(self, project: Project) -> None:
        names = (service.name for service in project.servers)
        self._run(self._laptop / project.name, "apps", "restart", *names)

    @override
    def down(self, project: Project) -> None:
        self._run(self._laptop / project.name, "apps", "remove", "--yes")

    def _run(self, directory: Path, *arguments: str) -> None:
        variables = {
            "HOME": str(self._laptop),
            "XDG_CONFIG_HOME": str(self._laptop / ".config"),
            "PATH": f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}",
            "DECUBE_NODE_DATA_DIR": str(self._laptop / "no-server"),
            "DECUBE_BUILDER": str(directory / "docker"),
        }
        with self.lab.switch.entered():
            done = subprocess.run(
                [DECUBE, *arguments, _TIMEOUT],
                cwd=directory,
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                check=False,
            )
        if done.returncode != 0:
            raise CommandError(f"decube {' '.join(arguments)}\n{done.stderr}")


@contextmanager
def _in_memory(disk: Path) -> Iterator[None]:
    """Put a machine's disk into a tmpfs, which spares both engines their many `fsync`s."""
    require("mounts")
    disk.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=50g", "disk", disk], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


def _for_plain_engine(original: Project) -> Project:
    """Return a project with files in place of the keys that need a Swarm or buildx."""
    project = deepcopy(original)
    for service in project.services:
        service.model.get("build", {}).pop("dockerfile_inline", None)  # Its context has the same.
    for section in ("secrets", "configs"):
        for name, definition in project.top.get(section, {}).items():
            if definition.get("external"):
                project.files[name] = File(_EXTERNAL_TEXT, 0o444)
                project.define(section, name, file=name)
    return project


def _expected_objects(project: Project) -> list[dict[str, object]]:
    """Return a project's namespace, and the objects that its `external` keys name."""

    def new(kind: str, name: str, **fields: object) -> dict[str, object]:
        namespace = {} if kind == "Namespace" else {"namespace": project.name}
        return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **namespace}, **fields}

    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    secrets = project.externals("secrets") + project.externals("configs")
    return [
        new("Namespace", project.name),
        *(new("PersistentVolumeClaim", name, spec=spec) for name in project.externals("volumes")),
        *(new("Secret", name, stringData={name: _EXTERNAL_TEXT}) for name in secrets),
    ]
