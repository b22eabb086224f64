"""The guides on installations work as they are written, on blank machines with systemd."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from tests.support.installation.cluster import (
    create_token,
    ready_nodes,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.installation.release import build_release, copy_source
from tests.support.installation.root_shell import RootShell
from tests.support.installation.upgrades import derive_release, selected_release
from tests.support.manual.guide import Guide
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(3_600)]

NAMESPACE = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with Lab(tmp_path_factory.mktemp("lab")) as lab:
        yield lab


@pytest.fixture(autouse=True)
def power_off_afterwards(lab: Lab) -> Iterator[None]:
    yield
    for machine in lab.machines:
        machine.cut_power()


@pytest.fixture(scope="module")
def download(lab: Lab) -> Release:
    return build_release(lab.media, has_archive=True, has_deb=True)


def on_one_line(commands: str) -> str:
    return " ".join(commands.replace("\\\n", " ").split())


def hint_without_systemd(shell: RootShell, arguments: str) -> str:
    """Run a command that must fail because the machine has no systemd, and return its hint."""
    done = shell.machine.attempt(f"decube {arguments}")
    assert done.returncode != 0
    message, _, hint = done.stderr.partition("\n")
    assert "needs systemd, which does not run on this machine" in message, done.stderr
    return on_one_line(hint)


def test_the_guides_on_installing(lab: Lab, download: Release, tmp_path: Path) -> None:
    first, second, third = (RootShell(lab.add(), download.archive) for _ in range(3))
    with Guide("install.md", tmp_path) as guide:
        banner = guide.run("tar -xf", first)
        guide.run("sudo decube status", first)
        guide.placeholders["TOKEN"] = re.findall(r"--token (\S+) --as server", banner)[0]
        guide.placeholders["10.0.0.1"] = first.machine.address
        second.run("tar -xf decube-*.tar.gz")
        guide.run("sudo ./decube-*/bin/decube join", second)
        assert ready_nodes(first.machine) == {first.machine.name, second.machine.name}
    token = guide.placeholders["TOKEN"]

    with Guide("installation.md", tmp_path) as guide:
        first.run(f"echo '{NAMESPACE}' | decube apply -f -; decube snapshots create")
        first.run("mkdir -p /srv/backups; cp -r /var/lib/decube/snapshots /srv/backups")
        keep, purge = guide.commands("sudo decube uninstall")
        second.run(keep)
        first.run(f"{purge} --yes")
        guide.placeholders["s3://backups/prod"] = "/srv/backups"
        first.run("chown -R decube: /srv/backups")
        guide.run("sudo ./decube-*/bin/decube install --restore", first)
        first.run("decube get namespace shop")

        third.run("tar -xf decube-*.tar.gz; ln -s $PWD/decube-*/bin/decube /usr/local/bin")
        server, executor = guide.commands("decube up --agent")
        third.run("rm -r /run/systemd/system")  # Programs recognise systemd by it.
        hint = hint_without_systemd(third, "install")
        assert on_one_line(f"{server} {executor}") in hint
        address = first.machine.address
        join = f"join {address} --token {token} --as"
        assert f"decube agent --server {address} " in hint_without_systemd(third, f"{join} node")
        assert "decube executor start " in hint_without_systemd(third, f"{join} executor")
        assert "decube manual three-machines" in hint_without_systemd(third, f"{join} server")
        third.start(server)
        wait_for(third.machine, "decube health")
        third.start(executor)
        wait_until(lambda: ready_nodes(third.machine), "its node is ready")
        wait_for(third.machine, "decube executor list -o name", "executor/", 60)


def test_the_guides_on_operating_three_machines(
    lab: Lab, download: Release, tmp_path: Path
) -> None:
    """These pages also have blocks that other tests run, so they are not checked for omissions."""
    first, *others = shells = [RootShell(lab.add()) for _ in range(3)]
    for shell in shells:
        shell.run(f"ln -s /media/{download.directory.name}/bin/decube /usr/bin")
    machines = [shell.machine for shell in shells]
    guide = Guide("three-machines.md", tmp_path)
    guide.run("sudo decube install", first)
    guide.placeholders = {"10.0.0.1": machines[0].address, "TOKEN": create_token(machines[0])}
    for shell in others:
        guide.run("sudo decube join", shell)
    wait_until_healthy(machines)
    guide.run("sudo decube cluster-secret rotate", others[0])

    for command in Guide("access.md", tmp_path).commands("sudo decube access"):
        first.run(command)
    first.run(f"echo '{NAMESPACE}' > shop.yaml")
    Guide("addons.md", tmp_path).run("cp shop.yaml", first)

    upgrade, newer = Guide("upgrade.md", tmp_path), derive_release(download, lab.media, 1)
    upgrade.placeholders["decube-VERSION-x86_64.tar.gz"] = f"/media/{newer.directory.name}"
    upgrade.run("sudo decube upgrade decube-VERSION", first)
    assert selected_release(first.machine) == newer.id
    upgrade.run("sudo decube upgrade --rollback", first)
    assert selected_release(first.machine) == download.id


def test_the_guides_on_releases_and_the_doctor(lab: Lab, download: Release, tmp_path: Path) -> None:
    trial, server = RootShell(lab.add(), download.archive), RootShell(lab.add(), download.deb)
    # The machine reaches no mirror, and packages of one commit are ordered by their hashes.
    options = "APT { Install-Recommends false; Get { Assume-Yes true; allow-downgrades true; }; };"
    server.machine.run("cat > /etc/apt/apt.conf", options)
    with Guide("releases.md", tmp_path) as guide:
        unpack, start = guide.commands("tar -xf")
        trial.run(unpack)
        assert "greet" in trial.run(f"{start} -- ./decube-*/bin/decube jobs list")
        guide.run("sudo apt-get install", server)

        source = copy_source(tmp_path)
        (source / "newer.py").touch()
        newer = build_release(lab.media, source=source, has_deb=True)
        server.run("rm decube_*.deb")
        guide.run("sudo apt-get install", RootShell(server.machine, newer.deb))
        assert selected_release(server.machine) == newer.id

    with Guide("doctor.md", tmp_path) as guide:
        *of_installation, of_directory = guide.commands("sudo decube doctor")
        for command in of_installation:
            assert "ok  " in server.run(command)
        guide.run("sudo decube doctor --bundle", server)
        trial.run("ln -s $PWD/decube-*/bin/decube /usr/local/bin")
        trial.start("decube up --data-dir ./.decube")
        wait_for(trial.machine, "decube health")
        assert "ok  " in trial.run(of_directory)
