"""`sudo decube` is found. On RHEL it was not."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.installation.command_links import existing_links, needed_links
from decube.installation.layout import Layout

if TYPE_CHECKING:
    from pathlib import Path

RHEL = "Defaults    secure_path = /sbin:/bin:/usr/sbin:/usr/bin\n"
DEBIAN = 'Defaults\tsecure_path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"\n'


def machine(root: Path, sudoers: str) -> Layout:
    for directory in ("etc", "usr/bin", "usr/sbin"):
        (root / directory).mkdir(parents=True)
    (root / "etc/sudoers").write_text(sudoers)
    return Layout(root)


def test_a_sudo_without_the_usual_directory_gets_a_link(tmp_path: Path) -> None:
    layout = machine(tmp_path, RHEL)
    assert needed_links(layout) == [layout.command, layout.sudo_command]
    layout.sudo_command.symlink_to(layout.current_release / "bin/decube")
    assert existing_links(layout) == [layout.sudo_command]


@pytest.mark.parametrize("sudoers", [DEBIAN, "", f"# {RHEL}", RHEL + DEBIAN])
def test_other_machines_get_none(tmp_path: Path, sudoers: str) -> None:
    layout = machine(tmp_path, sudoers)
    assert needed_links(layout) == [layout.command]


@pytest.mark.parametrize("program", ["usr/bin/decube", "usr/sbin/decube"])
def test_the_program_of_a_package_is_left_alone(tmp_path: Path, program: str) -> None:
    layout = machine(tmp_path, RHEL)
    (tmp_path / program).touch()
    assert (needed_links(layout), existing_links(layout)) == ([layout.command], [])
