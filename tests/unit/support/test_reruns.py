"""Only listed tests run again. The second attempt finds nothing of the first, and has a limit."""

from __future__ import annotations

import os
import subprocess
import sys
from typing import TYPE_CHECKING

from tests.integration.reruns import RERUNS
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

HANGING_RERUN = """
import signal

import pytest

attempts = []

@pytest.mark.flaky(reruns=1)
@pytest.mark.timeout(0.5)
def test_it():
    attempts.append(1)
    assert len(attempts) > 1
    signal.pause()
"""

STOLEN_ORDER = """
def pytest_runtestloop(session):
    stolen = [session.items[index] for index in (2, 3, 0, 1)]
    for item, nextitem in zip(stolen, [*stolen[1:], None]):
        item.ihook.pytest_runtest_protocol(item=item, nextitem=nextitem)
    return True
"""
SHARING_TESTS = """
import pytest

@pytest.fixture(scope="module")
def server():
    return []

@pytest.mark.parametrize("number", range(4))
def test_it(server, number):
    server.append(number)
    assert server == [[0], [0, 1], [2], [2, 3]][number]
"""


def run_pytest(directory: Path, tests: str, *plugins: str) -> subprocess.CompletedProcess[str]:
    (directory / "test_it.py").write_text(tests)
    options = [word for plugin in ("rerunfailures", *plugins) for word in ("-p", plugin)]
    return subprocess.run(
        [sys.executable, "-m", "pytest", *options],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )


def test_shared_fixtures_are_set_up_again_only_after_a_failure(tmp_path: Path) -> None:
    """A rerun met the objects of the first attempt, or the same bad state, and failed too."""
    done = run_pytest(tmp_path, TESTS, "tests.integration.conftest")
    assert done.returncode == 0, done.stdout
    assert (tmp_path / "log").read_text() == "<()>" * 4


def test_no_test_meets_what_a_later_one_of_its_file_has_left(tmp_path: Path) -> None:
    """A worker that stole twice from the same file kept its server for the earlier tests."""
    (tmp_path / "conftest.py").write_text(STOLEN_ORDER)
    done = run_pytest(tmp_path, SHARING_TESTS, "tests.integration.conftest")
    assert "4 passed" in done.stdout, done.stdout


def test_a_rerun_that_hangs_reaches_the_time_limit(tmp_path: Path) -> None:
    done = run_pytest(tmp_path, HANGING_RERUN, "timeout", "tests.support.time_limit")
    assert "Failed: Timeout" in done.stdout


def test_only_a_listed_test_runs_again(tmp_path: Path) -> None:
    file, _, listed = next(iter(RERUNS)).partition("::")
    path = tmp_path / "tests/integration" / file
    path.parent.mkdir(parents=True)
    path.write_text(f"def {listed}(): assert False\ndef test_other(): assert False\n")
    done = run_pytest(tmp_path, "", "tests.integration.conftest")
    assert "2 failed, 1 rerun" in done.stdout


def test_the_list_is_short_and_names_existing_tests_with_reasons() -> None:
    assert len(RERUNS) <= 10
    for test, reason in RERUNS.items():
        file, _, name = test.partition("::")
        assert f"def {name}(" in (ROOT / "tests/integration" / file).read_text()
        assert reason
