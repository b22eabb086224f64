"""Kubernetes' conformance specs pass on real nodes. `make conformance` runs all of them."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from tests.support.tools import ROOT
from tools.signals import restore_signals

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(3600),
    pytest.mark.requires("root", "go", "cc", "e2e.test", "etcd 3.7", "kubectl", "nft", "conntrack"),
]
NAME = f"test-{os.getpid()}"
RUN = (sys.executable, "-m", "tools.conformance", "run", f"--name={NAME}")
WAITS_FOR_MINUTES = "--focus=should not schedule jobs when suspended"


def run(*options: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*RUN, *options], cwd=ROOT, capture_output=True, text=True, check=False)


def leftovers() -> list[Path]:
    cgroups, pattern = Path("/sys/fs/cgroup"), f"decube-lab-{NAME}*"
    directories = (Path(tempfile.gettempdir()), cgroups, cgroups / "memory")
    return [path for directory in directories for path in directory.glob(pattern)]


def test_a_sample_of_the_conformance_specs_passes() -> None:
    done = run("--one-in=2")
    assert done.returncode == 0, done.stdout + done.stderr
    assert not leftovers()


def test_a_spec_that_takes_too_long_fails() -> None:
    done = run(WAITS_FOR_MINUTES, "--spec-timeout=30")
    assert done.returncode == 1, done.stderr
    assert "it took more than 30 s" in done.stdout
    assert done.stdout.endswith("0 of 1 specs passed\n")


def test_an_interrupt_removes_the_lab() -> None:
    """An interrupt during the start of `e2e.test` waited for the end of all its specs."""
    with subprocess.Popen(
        [*RUN, WAITS_FOR_MINUTES],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        text=True,
        preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
    ) as process:
        assert process.stdout.readline().startswith("running 1 specs")
        assert leftovers()
        process.send_signal(signal.SIGINT)
        output, _ = process.communicate(timeout=240)  # The spec would take five minutes.
    assert output.endswith("0 of 1 specs passed\n")
    assert not leftovers()
