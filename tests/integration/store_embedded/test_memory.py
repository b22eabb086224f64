"""The memory settings of a process with a store. The test runs such a process."""

from __future__ import annotations

import subprocess
import sys

import pytest

SCRIPT = """
import asyncio
from pathlib import Path
from decube.store.embedded import EmbeddedOptions, EmbeddedStore

async def main():
    store = await EmbeddedStore.open(EmbeddedOptions())
    print(Path("/proc/self/status").read_text())
    await store.close()

asyncio.run(main())
"""


@pytest.mark.requires("transparent huge pages")
def test_a_process_with_a_store_disables_huge_pages() -> None:
    """With huge pages, idle connections need much more memory."""
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    status = dict(line.split(":\t", 1) for line in done.stdout.splitlines() if ":\t" in line)
    assert status["THP_enabled"] == "0"
