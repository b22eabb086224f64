"""What nodes and pods use, in the columns of kubectl."""

from collections.abc import Iterable, Mapping
from typing import Any, Final, Literal, NamedTuple

SortBy = Literal["name", "cpu", "memory"]
Item = Mapping[str, Any]

_MILLI: Final = 10**6
_MEBIBYTE: Final = 1024**2 * 10**9


class Usage(NamedTuple):
    """The billionths of processor cores and of bytes of memory that a node or pod uses."""

    namespace: str
    name: str
    cpu: int
    memory: int


def usage_of(item: Item) -> Usage:
    """Return what a measured node uses, or a pod with all its containers."""
    measured = [item] if "usage" in item else item["containers"]
    cpu, memory = (
        sum(_billionths(one["usage"][name]) for one in measured) for name in ("cpu", "memory")
    )
    metadata = item["metadata"]
    return Usage(metadata.get("namespace", ""), metadata["name"], cpu, memory)


def in_order(items: Iterable[Item], sort_by: SortBy) -> list[Item]:
    """Return what was measured by name, or the largest first."""

    def place(item: Item) -> tuple[int, Usage]:
        use = usage_of(item)
        return 0 if sort_by == "name" else -getattr(use, sort_by), use

    return sorted(items, key=place)


def pod_row(use: Usage) -> tuple[str, ...]:
    """Return the cells of a pod after its namespace."""
    return use.name, _cores(use), _mebibytes(use)


def node_row(use: Usage, allocatable: Mapping[str, str]) -> tuple[str, ...]:
    """Return the cells of a node, with the shares of what its pods can have."""
    cpu, memory = (_billionths(allocatable.get(name, "0")) for name in ("cpu", "memory"))
    shares = _percent(use.cpu, cpu), _percent(use.memory, memory)
    return use.name, _cores(use), shares[0], _mebibytes(use), shares[1]


def _billionths(quantity: str) -> int:
    from decube.parts.orchestrator.model.quantities import parse_quantity

    return parse_quantity(quantity).nano


def _cores(use: Usage) -> str:
    return f"{-(-use.cpu // _MILLI)}m"  # rounded up, like kubectl does


def _mebibytes(use: Usage) -> str:
    return f"{use.memory // _MEBIBYTE}Mi"


def _percent(used: int, whole: int) -> str:
    return f"{100 * used // whole}%" if whole else "<unknown>"
