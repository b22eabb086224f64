"""Freed blocks leave the process."""

from __future__ import annotations

import subprocess
import sys

import pytest

START = """
from pathlib import Path
from threading import Thread
from decube.kit.process.memory import freeze_startup_objects, release_large_blocks_on_free
from decube.kit.process.memory import use_single_malloc_arena

def resident_mib():
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096 >> 20

def use_and_free(size, number):
    # A small block after each one keeps glibc from shortening its heap.
    used = [(bytearray(b"x") * size, bytearray(b"x") * 2000) for _ in range(number)]
    assert resident_mib() - before > 90
    return [small for _, small in used]
"""
LARGE_BLOCKS = """
release_large_blocks_on_free()
bytearray(8 << 20)
before = resident_mib()
used = use_and_free(1 << 20, 100)
"""
FREE_MEMORY = """
before = resident_mib()
used = use_and_free(100_000, 1000)
assert resident_mib() - before > 90
freeze_startup_objects()
"""
AFTER_A_BURST = """
import asyncio, decube._native
from decube.kit.clock import ManualClock
from decube.kit.process.memory import trim_heap_periodically

async def pass_time():
    clock = ManualClock()
    trimming = asyncio.create_task(trim_heap_periodically(clock))
    await asyncio.sleep(0)
    await clock.advance(10)
    trimming.cancel()

before = resident_mib()
used = use_and_free(100_000, 1000)
asyncio.run(pass_time())
"""
MEMORY_OF_OTHERS = """
use_single_malloc_arena()
before = resident_mib()
used = use_and_free(100_000, 1000)
before = resident_mib()
found = []
thread = Thread(target=lambda: found.extend(bytearray(b"x") * 90_000 for _ in range(900)))
thread.start()
thread.join()
"""


def growth_mib(program: str) -> int:
    """Return by how much a program has grown at its end."""
    whole = f"{START}{program}print(resident_mib() - before)"
    return int(subprocess.check_output([sys.executable, "-c", whole]))


pytestmark = pytest.mark.requires("glibc")


def test_large_blocks_are_returned_to_the_system() -> None:
    """After its first backup, a manager of etcd kept 20 MB that it did not use."""
    assert growth_mib(LARGE_BLOCKS) < 10


def test_free_memory_is_returned_to_the_system() -> None:
    """A server kept 16 MB that only its imports had used."""
    assert growth_mib(FREE_MEMORY) < 10


def test_the_memory_of_a_burst_is_returned_to_the_system() -> None:
    assert growth_mib(AFTER_A_BURST) < 10


def test_threads_use_memory_that_others_have_freed() -> None:
    """A server had 12 MB more, because the thread of the imports had a heap of its own."""
    assert growth_mib(MEMORY_OF_OTHERS) < 10
