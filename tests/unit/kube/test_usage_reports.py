"""The cache of the usage that nodes report."""

from __future__ import annotations

import pytest

from decube.kit.clock import SystemClock
from decube.kit.errors import Exhausted
from decube.kube.usage import reports


def test_only_new_nodes_count_against_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reports, "_NODES_MAX", 2)
    cache = reports.ResourceUsageCache(SystemClock())

    def report(*names: str) -> None:
        usage = {"windowSeconds": 10, "cpuNanoCores": 1, "memoryBytes": 1}
        nodes = [{"name": name, **usage} for name in names]
        cache.store_reports(reports.parse_usage_reports({"nodes": nodes}))

    report("a")
    report("a", "b", "b")
    with pytest.raises(Exhausted):
        report("c")
