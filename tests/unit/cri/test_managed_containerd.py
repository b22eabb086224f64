"""A containerd that DeCube starts has limits."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.cri.managed_containerd import LOG_BYTES_MAX, ManagedContainerd
from decube.kit.clock import ManualClock

if TYPE_CHECKING:
    from pathlib import Path


async def test_its_output_is_cut(tmp_path: Path) -> None:
    """It grew in memory for as long as containerd ran."""
    output = tmp_path / "decube.log"
    output.write_bytes(b"x" * (LOG_BYTES_MAX + 1))
    clock = ManualClock()
    keeping = asyncio.create_task(ManagedContainerd(tmp_path / "no.sock").supervise(clock))
    await clock.advance(0)
    await clock.advance(10)
    assert output.stat().st_size == 0
    keeping.cancel()
