"""The install script on blank machines, as the guide has it, and the signed upgrades after it."""

from __future__ import annotations

import shutil
import threading
from contextlib import contextmanager
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from typing import TYPE_CHECKING

import pytest
from tests.support.installation.cluster import create_token, ready_nodes
from tests.support.installation.machines import Lab
from tests.support.installation.release import build_release, copy_source
from tests.support.installation.root_shell import RootShell
from tests.support.installation.signing import Signer, write_checksums
from tests.support.installation.upgrades import selected_release, upgrade
from tests.support.manual.guide import Guide
from tests.support.tools import ROOT, require

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(2400)]


@contextmanager
def serving(lab: Lab, directory: Path) -> Iterator[str]:
    """Serve a directory on the lab's switch, and yield its URL."""
    with lab.switch.entered():
        handler = partial(SimpleHTTPRequestHandler, directory=directory)
        server = HTTPServer((lab.switch.address, 0), handler)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        yield f"http://{lab.switch.address}:{server.server_port}"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def add_machine(lab: Lab, *downloads: Path, reason: str) -> RootShell:  # noqa: ARG001 - for readers
    """Boot a blank machine, with the two programs that even small distributions have."""
    shell = RootShell(lab.add(), *downloads)
    shutil.copy(require("busybox"), shell.machine.path("/usr/bin/wget"))
    shutil.copy(require("openssl"), shell.machine.path("/usr/bin/openssl"))
    return shell


def test_the_script_installs_machines_that_accept_only_signed_upgrades(tmp_path: Path) -> None:
    with Lab(tmp_path) as lab, serving(lab, tmp_path / "published") as url:
        release = build_release(tmp_path / "published", has_archive=True)
        signer = Signer(lab.media, "minisign")
        assert release.archive
        write_checksums(release.archive)
        signer.sign(release.archive.parent)
        script = lab.media / "install.sh"
        shutil.copy(ROOT / "deploy/install.sh", script)
        first = add_machine(lab, script, signer.file, reason="root installs DeCube")
        second = add_machine(lab, script, reason="root installs DeCube")
        server, node = first.machine, second.machine

        guide = Guide("install.md", tmp_path)
        guide.placeholders["RELEASE_URL"] = url
        assert "DeCube runs on m1" in guide.run("sudo sh install.sh", first)
        assert not server.run("find /var/tmp -name 'decube-install*'")
        token = create_token(server, "--as node")
        second.run(f"cat install.sh | sh -s -- {url} join {server.address} --token {token}")
        assert ready_nodes(server) == {"m1", "m2"}
        for machine in (server, node):
            found = machine.attempt("decube doctor --timeout 2m -o json").stdout
            assert f"upgrades are verified with the release keys {signer.id}" in found

        (source := copy_source(tmp_path)).joinpath("newer.py").touch()
        newer = build_release(lab.media, source=source, has_archive=True, has_deb=True)
        assert newer.archive
        assert newer.deb
        write_checksums(newer.archive)
        assert "accepts only signed releases" in upgrade(node, newer, "--force")["reason"]
        (successor := Signer(lab.media, "successor")).sign(lab.media)
        assert f"is from the key {successor.id}" in upgrade(node, newer)["reason"]
        assert selected_release(node) == release.id

        guide = Guide("upgrade.md", tmp_path)
        guide.placeholders["minisign.pub"] = "/media/successor.pub"
        guide.run("sudo decube upgrade --release-key", second)
        assert upgrade(node, newer, "--dry-run")["outcome"] == "planned"
        result = upgrade(node, newer)
        assert (result["outcome"], selected_release(node)) == ("succeeded", newer.id), result
        assert upgrade(node, options="--rollback")["outcome"] == "succeeded"
        guide.placeholders["RELEASE_URL"] = "/media"
        guide.run("sudo sh install.sh", second)
        assert selected_release(node) == newer.id

        server.run(f"dpkg --install /media/{newer.deb.name}; decube upgrade /opt/decube/package")
        assert selected_release(server) == newer.id
