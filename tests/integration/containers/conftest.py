"""A container runtime for all tests of this directory, and an executor that uses it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.fake_server import JobServer, job_server
from tests.support.nodes.containerd import Containerd, private_containerd
from tests.support.nodes.simulated_runtime import SimulatedRuntime

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run the tests of a module on all its `RUNTIMES`."""
    runtimes = getattr(metafunc.module, "RUNTIMES", ())
    if runtimes and "containerd" in metafunc.fixturenames:
        metafunc.parametrize("containerd", runtimes, indirect=True, scope="package")


@pytest.fixture(scope="package")
def containerd(request: pytest.FixtureRequest) -> Iterator[Containerd]:
    """Return the runtime: containerd, or the simulated one for tests that ask for both."""
    kind = SimulatedRuntime if getattr(request, "param", "") == "simulated" else Containerd
    with private_containerd(kind=kind) as running:
        yield running


@pytest.fixture
def server() -> Iterator[JobServer]:
    """Return the server of the executor."""
    with job_server() as running:
        yield running


@pytest.fixture
def executor(
    server: JobServer, containerd: Containerd, tmp_path: Path
) -> Iterator[ExecutorProcess]:
    """Return an executor, which is not started yet."""
    process = ExecutorProcess(tmp_path / "executor", server.address)
    yield process
    process.close()
    containerd.remove_pods()
