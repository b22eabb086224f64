"""Clones of a repository are one project, also a shallow one as in CI."""

import subprocess
lazy from pathlib import Path

from tests.support.tools import require

from decube.applications.origin import is_same_project
from decube.cli.applications.project_identity import read_identity


def git(directory: Path, *words: str) -> None:
    author = ("-c", "user.name=Ada", "-c", "user.email=ada@example.com")
    subprocess.run([require("git"), *author, *words], cwd=directory, check=True)


def test_clones_are_the_same_project_and_other_folders_are_not(tmp_path: Path) -> None:
    for name in ("laptop", "other"):
        git(tmp_path, "init", "-q", name)
        for message in (name, "second"):
            git(tmp_path / name, "commit", "-q", "--allow-empty", "-m", message)
    git(tmp_path, "clone", "-q", "laptop", "colleague")
    git(tmp_path, "clone", "-q", "--depth=1", (tmp_path / "laptop").as_uri(), "ci")
    git(tmp_path / "laptop", "remote", "add", "origin", "git@example.com:team/shop.git")
    git(tmp_path / "ci", "remote", "set-url", "origin", "https://ci:token@example.com/team/shop")
    (tmp_path / "laptop/blog").mkdir()
    laptop = read_identity(tmp_path / "laptop")
    names = ("colleague", "ci", "other", "laptop/blog")
    same = [name for name in names if is_same_project(laptop, read_identity(tmp_path / name))]
    assert same == ["colleague", "ci"]
