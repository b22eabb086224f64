"""The parent cgroup of all pods, under a name that no agent of this machine uses."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.tools import require

from decube.cri.pods_cgroup import PodsCgroup, PodsLimits, remove_pods_limits

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture
def name() -> Iterator[str]:
    for tool in ("root", "cgroup v1", "no running systemd"):
        require(tool)
    name = f"decube-test-{os.getpid()}"
    yield name
    for cgroup in {path.resolve() for path in Path("/sys/fs/cgroup").glob(f"*/{name}")}:
        cgroup.rmdir()


def test_limits_end_with_the_agent_that_knows_them(name: str) -> None:
    """After a rollback, pods were killed at a limit far below what the node offered."""
    cgroup = PodsCgroup("cgroupfs", name)
    asyncio.run(remove_pods_limits(name))
    assert not cgroup.exists()
    asyncio.run(cgroup.ensure_limits(PodsLimits(memory_bytes=64 << 20)))
    assert cgroup.read_memory().limit_bytes == 64 << 20
    asyncio.run(remove_pods_limits(name))
    assert cgroup.read_memory().limit_bytes == 0
