"""The page of the benchmarks: its summary, and sections that come from different runs."""

from __future__ import annotations

from pathlib import Path

import pytest
from tools.bench import aging, clients, reads, sizes, small_machine
from tools.bench.figures import Bench, Section, Sizes
from tools.bench.kubesim import Load
from tools.bench.report import page
from tools.servers import ROOT

BENCH = Bench(Path("unused"), rounds=1, quick=False)


def written(*runs: Section, before: str = "") -> str:
    for section in runs:
        before = page([section], "2 cores", 1, before)
    return before


def summary_rows(text: str) -> list[str]:
    return [line for line in text.partition("\n## ")[0].splitlines() if line.startswith("| ")][1:]


def clients_section(speed: float) -> Section:
    def run(speed: float) -> clients.Run:
        load = Load(3000, 30 / speed, 50 / speed, 0, "application/json", 20 / speed, 1, 1)
        return clients.Run([load, load], [load], [load], 800 / speed)

    return clients.section(BENCH, run(1), run(speed), run(2))


def steps(*p99s_ms: float, pods: int = 15_000) -> list[sizes.Step]:
    return [
        sizes.Step(number * pods, 100, 500, 5, p99_ms, 5, 0, 900)
        for number, p99_ms in enumerate(p99s_ms, 1)
    ]


def test_the_summary_quotes_sections_of_different_runs() -> None:
    rounds = [aging.Point(3000 * number, 401 - number, 2, 200) for number in range(1, 101)]
    text = written(
        clients_section(4),
        aging.section(BENCH, rounds, aged=rounds[-5:], new=rounds[:5]),
        sizes.section(BENCH, steps(20, 1500)),
        small_machine.section({"server": 150, "agent": 60}),
        before=(ROOT / "docs/reference/benchmarks.md").read_text(),
    )
    rows = [row.split(" | ", 1)[1] for row in summary_rows(text)]
    assert rows[:8] == [
        "400/s | Kubernetes: 100/s | **4.00x** | >= 4x: met |",
        "200/s | Kubernetes: 100/s | **2.00x** | >= 3x: **missed** |",
        "5 ms | Kubernetes: 20 ms | **0.25x** | <= 0.1x: **missed** |",
        "12.5 ms | Kubernetes: 50 ms | **0.25x** | <= 0.3x: met |",
        (
            "200 MiB with 100 nodes and 3,000 pods | Kubernetes: 800 MiB | **0.25x** "
            "| <= 0.15x: **missed** |"
        ),
        "210 MB with 20 pods |  |  | 256 MB: met |",
        "5,000 nodes and 15,000 pods, p99 20 ms |  |  | 5,000 nodes and 150,000 pods: **missed** |",
        "303/s after 300,000 pods | a new server: 398/s | **0.76x** | >= 0.9x: **missed** |",
    ]
    store, jobs = rows[8:]
    assert "etcd" in store
    assert "Celery" in jobs


def test_a_run_replaces_only_its_own_section() -> None:
    other = Section("Leases", lines=["- stays"])
    text = written(other, clients_section(3), clients_section(4))
    assert text == written(clients_section(4), other)
    assert "- stays" in text
    assert sum("not measured" in row for row in summary_rows(text)) == 5


@pytest.mark.parametrize(
    ("pods", "completed", "result"),
    [(150_000, 10, "met"), (50_000, 10, "not tried"), (150_000, 0, "**missed**")],
)
def test_only_a_run_of_the_full_size_meets_the_target(
    pods: int, completed: int, result: str
) -> None:
    bench = Bench(Path("unused"), rounds=1, quick=False, sizes=Sizes(pods=pods))
    section = sizes.section(bench, steps(*[20] * completed, pods=pods // 10))
    assert f"150,000 pods: {result})" in written(section)
    assert f"up to {pods:,} pods" in section.about


def test_reads_scale_until_the_shared_part_needs_a_core() -> None:
    costs = [reads.Cost("etcd", "GET", 200, 25), reads.Cost("etcd", "cached GET", 200, 0)]
    assert reads.section(costs).lines[2:] == [
        "| etcd | GET | 200 | 25 | 8 |",
        "| etcd | cached GET | 200 | 0 | not known |",
    ]


def test_a_drift_that_all_control_planes_share_does_not_change_the_ratios() -> None:
    def run(*seconds: float) -> clients.Run:
        loads = [Load(1000, turn_s, 1, 0, "", 1, 1, 1) for turn_s in seconds]
        return clients.Run(loads, loads, loads, 100)

    lines = clients.section(BENCH, run(8, 32), run(2, 8), run(2, 32)).lines
    assert [line for line in lines if line.startswith("| pods per second")] == [
        (
            "| pods per second | 62.5 | 250 | **4.00x** | >= 4x: met "
            "| 125 | **2.00x** | >= 3x: **missed** |"
        ),
        "| pods per second | 4.00x to 4.00x | 1.00x to 4.00x |",
    ]
