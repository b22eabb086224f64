"""A confined process follows no link of a volume, whatever path it uses."""

from __future__ import annotations

import subprocess
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.support.tools import require

from decube.agent.backups.confinement import confine

if TYPE_CHECKING:
    from pathlib import Path


def test_links_are_readable_but_lead_nowhere(tmp_path: Path) -> None:
    require("network namespaces")  # whoever may create these may also mount
    volume, outside, mount_point = (tmp_path / name for name in ("data", "outside", "volume"))
    for directory in (volume, outside, mount_point):
        directory.mkdir()
    (outside / "file").write_text("private")
    (volume / "link").symlink_to(outside)

    def run(script: str, directory: str = "") -> str:
        prepare = partial(confine, volume, mount_point, directory=directory, is_writable=False)
        command = ["/bin/sh", "-c", script]
        done = subprocess.run(command, preexec_fn=prepare, capture_output=True, check=False)
        return done.stdout.decode().strip()

    assert run("readlink volume/link") == str(outside)
    assert run("cat volume/link/file || echo denied") == "denied"
    assert run("touch volume/new || echo denied") == "denied"
    with pytest.raises(subprocess.SubprocessError):
        run("cat volume/file", directory="link")
    assert not list(mount_point.iterdir())
