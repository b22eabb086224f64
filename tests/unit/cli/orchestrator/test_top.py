"""What nodes and pods use is sorted in each format."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.cli.orchestrator.top import sort_metrics

if TYPE_CHECKING:
    from decube.cli.orchestrator.top import SortBy


def test_the_largest_come_first() -> None:
    """Only the table was sorted, not JSON."""
    items = [
        {"metadata": {"name": name}, "usage": {"cpu": cpu, "memory": memory}}
        for name, cpu, memory in (("a", "900m", "1Mi"), ("c", "1", "1Gi"), ("b", "1000000u", "2Ki"))
    ]

    def names(sort_by: SortBy) -> str:
        return "".join(item["metadata"]["name"] for item in sort_metrics(items, sort_by))

    assert [names("name"), names("cpu"), names("memory")] == ["abc", "bca", "cab"]
