"""`decube-client` in an environment with only its dependencies, and without what Windows lacks."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
import venv
import zipfile
from dataclasses import dataclass
from importlib import metadata
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.client_package.environment import with_dependencies
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import ROOT, uv_program
from tests.support.users import as_owner
from tests.support.waiting import wait_until
from tools.dist.client_wheel import build_client_wheel

from decube.cli.client_package import SERVER_COMMANDS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

SUPPORT = ROOT / "tests/support/client_package"
VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
DEFAULT_ENCODING = re.compile(r"/decube/\S+ EncodingWarning")
ARGUMENTS = {
    **dict.fromkeys(("apply", "diff", "delete"), "-f 1"),
    **dict.fromkeys(("access off", "replication promote", "replication demote"), "--yes"),
    **dict.fromkeys(("jobs cancel", "jobs retry", "jobs describe", "jobs delete", "logs"), "a"),
    **dict.fromkeys(("leases delete", "pods create", "pods delete", "access tokens create"), "a"),
    **dict.fromkeys(("snapshots delete", "snapshots restore"), "a --yes"),
    **dict.fromkeys(("completion print", "completion install"), "zsh"),
    **dict.fromkeys(("access grant", "access revoke"), "edit --user a"),
    "access can-i": "get pods",
    "exec": "a -- true",
    "login": "--token a",
    "migrate": "--from http://$DECUBE_ADDRESS --to https://$DECUBE_ADDRESS --yes",
    "port-forward": "a :80",
    "wait": "pod/a --for delete",
}
"""For commands that the walk's own values do not get past the check of their arguments."""
POD = """{apiVersion: v1, kind: Pod, metadata: {name: web, annotations: {greeting: grüß}},
  spec: {containers: [{name: web, image: web}]}}"""


@dataclass
class Laptop:
    python: Path
    home: Path

    def run(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        environment = {
            "HOME": str(self.home),
            "DECUBE_NODE_DATA_DIR": str(self.home / "data"),
            "PYTHONWARNDEFAULTENCODING": "1",  # the default of Windows is not UTF-8
        }
        return subprocess.run(
            [self.python, *arguments],
            env=environment,
            cwd=self.home,
            input="",
            capture_output=True,
            text=True,
            check=False,
            timeout=400,
        )

    def __call__(self, line: str, exit_code: int = 0) -> str:
        done = self.run("-m", "decube", *shlex.split(line))
        assert done.returncode == exit_code, done.stdout + done.stderr
        assert not DEFAULT_ENCODING.search(done.stderr)
        return done.stdout + done.stderr


@pytest.fixture(scope="module")
def client_wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_client_wheel(tmp_path_factory.mktemp("dist"))


@pytest.fixture(scope="module")
def python(client_wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return an interpreter with the wheel, and links to the dependencies that it declares."""
    directory = tmp_path_factory.mktemp("venv")
    venv.create(directory, symlinks=True)
    (packages,) = directory.glob("lib/*/site-packages")
    with zipfile.ZipFile(client_wheel) as archive:
        archive.extractall(packages)
    (client,) = metadata.distributions(path=[str(packages)])
    for distribution in with_dependencies(client.requires or ()):
        for name in {file.parts[0] for file in distribution.files or ()} - {"..", "__pycache__"}:
            if not (packages / name).is_symlink():
                (packages / name).symlink_to(str(distribution.locate_file(name)))
    shutil.copy(SUPPORT / "like_windows.py", packages / "sitecustomize.py")
    return directory / "bin" / "python"


@pytest.fixture
def laptop(python: Path, tmp_path: Path) -> Laptop:
    (home := tmp_path / "home").mkdir()
    return Laptop(python, home)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Orchestrator]:
    settings = {"DECUBE_SECURITY_ISSUE_CERTIFICATES": "true", "DECUBE_ACCESS_REQUIRED": "true"}
    (directory := tmp_path / "server").mkdir()
    with Orchestrator(directory, **settings) as process:
        process.start()
        process.wait_until_written(directory / "data/node.json", f'"pid": {process.pid},')
        yield process


def is_below(name: str, commands: tuple[str, ...]) -> bool:
    return any(f"{name} ".startswith(f"{command} ") for command in commands)


def test_every_command_runs_or_says_what_to_install(laptop: Laptop) -> None:
    done = laptop.run(SUPPORT / "walk.py", json.dumps(ARGUMENTS))
    assert done.returncode == 0, done.stderr
    results = json.loads(done.stdout)
    assert results["get"][0] == 7  # it came as far as the closed port
    wrong = {}
    for name, (exit_code, errors) in results.items():
        is_rejected = exit_code == 14 and "only decube-client is installed" in errors
        if name.endswith("--help"):
            is_right = exit_code == 0
        elif is_below(name, (*SERVER_COMMANDS, "kv")) or name == "migrate":  # both speak to etcd
            is_right = is_rejected
        else:
            is_right = exit_code not in (None, 1) and not is_rejected
        if not is_right or DEFAULT_ENCODING.search(errors):
            wrong[name] = (exit_code, errors)
    assert not wrong, "\n".join(f"{name}: {result}" for name, result in wrong.items())


def test_the_manual_has_all_pages(laptop: Laptop) -> None:
    full_package = Cli(reason="the manual needs no server")
    assert laptop("manual -o name") == full_package.succeed("manual", "-o", "name")
    assert "code 14" in laptop("manual client#server-commands")


def test_a_laptop_logs_in_and_uses_a_cluster(laptop: Laptop, server: Orchestrator) -> None:
    owner = as_owner(server, reason="somebody has to create the first token")

    def grant(role: str, permission: str) -> None:
        owner.succeed("access", "grant", role, "--user", "ann")
        can_i = ("-m", "decube", "access", "can-i", *permission.split())
        wait_until(lambda: laptop.run(*can_i).returncode == 0, f"the role {role} applies")

    invitation = owner("access", "tokens", "create", "ann")
    lines = (invitation.stdout + invitation.stderr).splitlines()
    login = next(line for line in lines if "--ca-fingerprint" in line)
    laptop(login.partition("decube ")[2])
    assert laptop("version") == f"decube {VERSION}\n"

    grant("edit", "create pods")
    (laptop.home / "pod.yaml").write_text(POD, encoding="utf-16")
    assert "stays Pending" in laptop("plan -f pod.yaml", exit_code=41)
    assert "created" in laptop("apply -f pod.yaml")
    assert "grüß" in laptop("get pod web -o yaml")
    assert "node" in laptop("why pod/web", exit_code=7)
    kubeconfig = laptop("kubeconfig -o name").strip()
    assert "pod/web" in laptop(f"get pods -o name --kubeconfig {kubeconfig}")

    grant("cluster-admin", "list nodes")
    assert "there is no node" in laptop("doctor cluster/nodes")
    (laptop.home / "job.yaml").write_text("{name: greet, command: [echo, hello]}")
    laptop("jobs create --job-path job.yaml")
    assert "greet" in laptop("jobs list")
    snapshot = json.loads(laptop.run("-m", "decube", "snapshots", "create", "-o", "json").stdout)
    laptop(f"snapshots download {snapshot['id']} snapshot.tar")
    assert (laptop.home / "snapshot.tar").stat().st_size
    restore = "snapshots restore --from snapshot.tar --data-dir restored"
    assert "only decube-client is installed" in laptop(restore, exit_code=14)
    assert not (laptop.home / "restored").exists()
    assert "/pods/default/web" in laptop("kv get --prefix / --keys-only")
    assert "WSL" in laptop("leases run --name a -- true", exit_code=14)


@pytest.mark.slow
@pytest.mark.parametrize(
    "platform", ["x86_64-apple-darwin", "aarch64-apple-darwin", "x86_64-pc-windows-msvc"]
)
def test_no_laptop_needs_a_compiler(client_wheel: Path, platform: str) -> None:
    target = ["--python-platform", platform]
    resolve = [uv_program(), "pip", "compile", "-", "--python", sys.executable, *target]
    done = subprocess.run(
        [*resolve, "--only-binary", ":all:"],
        input=str(client_wheel),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_uvx_runs_the_wheel(client_wheel: Path) -> None:
    uvx = [uv_program(), "tool", "run", "--python", sys.executable, "--from", client_wheel]
    environment = os.environ | {"UV_COMPILE_BYTECODE": "0"}
    printed = subprocess.check_output([*uvx, "decube", "version"], env=environment, text=True)
    assert printed == f"decube {VERSION}\n"
