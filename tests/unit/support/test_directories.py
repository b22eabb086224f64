"""The disk holds the directories of the fixtures in use, and of those that saw a failure."""

from __future__ import annotations

import os
import subprocess
import sys
from typing import TYPE_CHECKING

from tests.support.tools import ROOT

if TYPE_CHECKING:
    from pathlib import Path

TESTS = """
import pytest

@pytest.fixture(scope="session")
def release(tmp_path_factory):
    return tmp_path_factory.mktemp("release")

@pytest.fixture(scope="class")
def server(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp(request.cls.__name__)
    request.getfixturevalue("release")
    yield directory
    assert directory.exists()

class TestPassed:
    def test_it(self, server): pass

class TestFailed:
    def test_it(self, server): pytest.fail("on purpose")

def test_what_is_left(release):
    left = {path.name for path in release.parent.iterdir() if not path.is_symlink()}
    assert left == {"release0", "TestFailed0"}
"""


def test_a_directory_ends_with_its_fixture_unless_a_test_failed(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(TESTS)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.support.directories", "--basetemp", "base"],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert "FAILED test_it.py::TestFailed::test_it" in done.stdout
    assert " 1 failed, 2 passed in " in done.stdout, done.stdout
