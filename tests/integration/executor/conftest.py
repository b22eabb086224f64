"""An executor and the fake of its server."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.fake_server import JobServer, job_server

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture
def server() -> Iterator[JobServer]:
    """Return the server."""
    with job_server() as running:
        yield running


@pytest.fixture
def executor(server: JobServer, tmp_path: Path) -> Iterator[ExecutorProcess]:
    """Return an executor, which is not started yet."""
    process = ExecutorProcess(tmp_path / "executor", server.address)
    yield process
    process.close()
