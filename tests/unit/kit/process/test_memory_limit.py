"""The memory limit is found in containers and services, with both versions of control groups."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.kit.process.memory_limit import memory_limit_bytes

if TYPE_CHECKING:
    from pathlib import Path

MACHINE = 8 << 30
SERVICE = "system.slice/decube.service"


@pytest.mark.parametrize(
    ("cgroup", "files", "limit"),
    [
        ("0::/", {"memory.max": "3000"}, 3000),
        (f"0::/{SERVICE}", {f"{SERVICE}/memory.max": "3000"}, 3000),
        (
            f"0::/{SERVICE}",
            {f"{SERVICE}/memory.max": "max", "system.slice/memory.max": "2000"},
            2000,
        ),
        (
            "5:cpu:/\n4:memory:/docker/abc\n0::/",
            {"memory/memory.limit_in_bytes": "3000"},
            3000,
        ),
        (
            f"4:blkio,memory:/{SERVICE}",
            {
                f"memory/{SERVICE}/memory.limit_in_bytes": "3000",
                "memory/memory.limit_in_bytes": "9223372036854771712",
            },
            3000,
        ),
        ("0::/", {"memory.max": "max"}, MACHINE),
        ("4:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712"}, MACHINE),
        ("", {}, MACHINE),
    ],
    ids=[
        "container",
        "service",
        "slice",
        "container-v1",
        "service-v1",
        "none",
        "none-v1",
        "hidden",
    ],
)
def test_the_lowest_limit_applies(
    tmp_path: Path, cgroup: str, files: dict[str, str], limit: int
) -> None:
    """Only a container with version 2 was known, so the alert for memory never fired elsewhere."""
    proc, groups = tmp_path / "proc", tmp_path / "cgroup"
    (proc / "self").mkdir(parents=True)
    (proc / "self" / "cgroup").write_text(cgroup)
    (proc / "meminfo").write_text(f"MemTotal:       {MACHINE // 1024} kB\n")
    for name, text in files.items():
        file = groups / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{text}\n")
    assert memory_limit_bytes(proc, groups) == limit
