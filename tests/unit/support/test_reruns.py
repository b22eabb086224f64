"""The second attempt of an integration test finds nothing that the first one left."""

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

pytestmark = pytest.mark.flaky(reruns=1)
failures = {"setup", "call", "teardown", "shared teardown"}

def log(text):
    with open("log", "a") as file:
        file.write(text)

def fail_once(phase):
    if phase in failures:
        failures.remove(phase)
        pytest.fail("on purpose")

@pytest.fixture(scope="session")
def runtime():
    log("<")
    yield set()
    log(">")

@pytest.fixture(scope="module")
def server(runtime):
    log("(")
    yield runtime
    log(")")
    fail_once("shared teardown")

@pytest.fixture(params=["none", "setup", "call", "teardown", "none again"])
def phase(request, server):
    assert request.param not in server
    server.add(request.param)
    if request.param == "setup":
        fail_once("setup")
    yield request.param
    fail_once(request.param)

def test_it(phase):
    if phase == "call":
        fail_once(phase)
"""


def test_shared_fixtures_are_set_up_again_only_after_a_failure(tmp_path: Path) -> None:
    """A rerun met the objects of the first attempt, or the same bad state, and failed too."""
    (tmp_path / "test_it.py").write_text(TESTS)
    plugins = ["-p", "rerunfailures", "-p", "tests.integration.conftest"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *plugins],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    assert (tmp_path / "log").read_text() == "<()>" * 4
