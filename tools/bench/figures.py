"""Results of a load on a peer and on DeCube, compared with their targets."""

from __future__ import annotations

import math
import statistics
from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from pathlib import Path

MET, MISSED = "met", "**missed**"


@dataclass(frozen=True)
class Sizes:
    """Sizes of the longest sections, which the command line can change."""

    aging_pods: int = 1_000_000
    crds: int = 1000
    nodes: int = 5000
    pods: int = 150_000


@dataclass(frozen=True)
class Bench:
    """Options of a run: directory of the servers' data, number of rounds, size."""

    directory: Path
    rounds: int
    quick: bool
    sizes: Sizes = field(default_factory=Sizes)

    def sized(self, number: int) -> int:
        """Scale a number of operations or objects: a quick run uses a twentieth."""
        return number // 20 if self.quick else number


@dataclass(frozen=True, slots=True)
class Sample:
    """Result of one load: operations per second, CPU per operation, latencies."""

    rate: float
    cpu_us: float
    p50_ms: float = math.nan
    p99_ms: float = math.nan
    client_cpu_us: float = math.nan

    def __str__(self) -> str:
        """Format it for the terminal."""
        return f"{self.rate:,.0f}/s, {self.cpu_us:.1f} us, {latencies(self)} ms"


@dataclass(frozen=True)
class Row:
    """One load on a peer and on DeCube, with the target ratios."""

    load: str
    peer: str
    peer_sample: Sample
    own: Sample
    rate_target: float | None = None
    cpu_target: float | None = None

    def line(self) -> str:
        """Format the row."""
        rate = self.own.rate / self.peer_sample.rate
        cpu = self.own.cpu_us / self.peer_sample.cpu_us if self.peer_sample.cpu_us else math.nan
        return (
            f"| {self.load} | {self.peer} | {self.peer_sample.rate:,.0f} | {self.own.rate:,.0f} "
            f"| **{rate:.2f}x** | {verdict(self.rate_target, rate, at_least=True)} "
            f"| {self.peer_sample.cpu_us:,.1f} | {self.own.cpu_us:,.1f} "
            f"| **{cpu:.2f}x** | {verdict(self.cpu_target, cpu)} "
            f"| {latencies(self.peer_sample)} | {latencies(self.own)} |"
        )


@dataclass(frozen=True)
class Figure:
    """A value of a peer and of DeCube. Lower values are better."""

    what: str
    unit: str
    peer: float
    own: float
    target: float | None = 1.0

    def line(self) -> str:
        """Format the row."""
        ratio = self.own / self.peer if self.peer else math.nan
        return (
            f"| {self.what} | {amount(self.peer)} | {amount(self.own)} | {self.unit} "
            f"| **{ratio:.2f}x** | {verdict(self.target, ratio)} |"
        )


@dataclass
class Section:
    """A part of the page. `peer` is what the figures compare DeCube with."""

    title: str
    about: str = ""
    peer: str = "etcd 3.7.1"
    rows: list[Row] = field(default_factory=list)
    figures: list[Figure] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)


def verdict(target: float | None, ratio: float, *, at_least: bool = False) -> str:
    """Format the target of a ratio and whether it is met."""
    if target is None:
        return ""
    # Compare the printed value: a ratio shown as 2.50 meets 2.5.
    met = round(ratio, 2) >= target if at_least else round(ratio, 2) <= target
    return f"{'>=' if at_least else '<='} {target:g}x: {MET if met else MISSED}"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    """Format the lines of a table."""
    first, *others = (f"| {' | '.join(cells)} |" for cells in (head, *rows))
    return [first, "|---" * len(head) + "|", *others]


def latencies(sample: Sample) -> str:
    """Format p50 / p99, without latencies that the client did not report."""
    known = [amount(ms) for ms in (sample.p50_ms, sample.p99_ms) if not math.isnan(ms)]
    return " / ".join(known)


def amount(number: float) -> str:
    """Format a number to about three digits."""
    if math.isnan(number):
        return "not known"
    return f"{number:,.0f}" if abs(number) >= 100 else f"{number:,.3g}"  # noqa: PLR2004 - digits


def median(samples: list[Sample]) -> Sample:
    """Return the median of each value separately."""
    return Sample(*(statistics.median(getattr(s, f.name) for s in samples) for f in fields(Sample)))
