"""The files of cgroup v2 yield cAdvisor's figures. Tests with containers cover v1."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.cri.cgroup_stats import CgroupReader, DiskIo

if TYPE_CHECKING:
    from pathlib import Path

FILES = {
    "cpu.stat": "usage_usec 900\nuser_usec 600\nnr_periods 10\nnr_throttled 4\nthrottled_usec 7\n",
    "cpu.max": "50000 100000\n",
    "cpu.weight": "100\n",
    "memory.current": "5000\n",
    "memory.max": "max\n",
    "memory.stat": "anon 3000\nfile 1500\ninactive_file 1000\n",
    "memory.events": "max 2\noom_kill 1\n",
    "io.stat": "999:1 rbytes=4096 wbytes=8192 rios=1 wios=2 dbytes=0 dios=0\n",
}


def test_a_container_of_the_systemd_driver_is_found_and_read(tmp_path: Path) -> None:
    directory = tmp_path / "pod.slice" / "cri-containerd-abc.scope"
    directory.mkdir(parents=True)
    for name, content in FILES.items():
        (directory / name).write_text(content)
    pod = CgroupReader("pod.slice", tmp_path, is_v2=True)
    assert (pod.read_stats(), pod.find_child("gone")) == (None, None)
    assert (container := pod.find_child("abc"))
    assert (pod.read_usage(), container.read_usage()) == (None, (900_000, 4000))
    assert (stats := container.read_stats())
    assert (stats.cpu_ns, stats.cpu_throttled_ns, stats.cpu_shares) == (900_000, 7000, 1024)
    assert (stats.cpu_quota_us, stats.cpu_period_us) == (50_000, 100_000)
    assert (stats.working_set_bytes, stats.rss_bytes, stats.memory_limit_bytes) == (4000, 3000, 0)
    assert (stats.oom_kills, stats.threads) == (1, None)
    assert stats.disks == {"999:1": DiskIo(1, 2, 4096, 8192)}
