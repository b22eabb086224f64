"""Run the benchmarks and write their page: `make bench`.

Each section starts and stops its own servers. Rounds alternate between the servers, so that a slow
minute of the machine affects both. A failed section appears on the page and in the exit code; the
others are still measured.
"""

from __future__ import annotations

import argparse
import os
import platform
import sys
import tempfile
import time
import traceback
from pathlib import Path
from typing import TYPE_CHECKING

from tools.bench import (
    access,
    api,
    clusters,
    command_line,
    crowd,
    disk,
    envtest,
    idle,
    jobs,
    kubernetes,
    leases,
    migration,
    nodes,
    orchestrator,
    processes,
    scale,
    service_proxy,
    snapshots,
    start,
    store,
    tables,
    tikv,
    web_page,
    workflows,
)
from tools.bench import watches as watching
from tools.bench.figures import Bench, Section
from tools.bench.report import page

if TYPE_CHECKING:
    from collections.abc import Callable

ROUNDS = 3
SECTIONS: dict[str, Callable[[Bench], Section]] = {
    "store": store.measure,
    "kubernetes": kubernetes.measure,
    "tikv": tikv.measure,
    "watches": watching.measure,
    "scale": scale.measure,
    "disk": disk.measure,
    "large": disk.measure_large,
    "idle": idle.measure,
    "start": start.measure,
    "command_line": command_line.measure,
    "leases": leases.measure,
    "snapshots": snapshots.measure,
    "migration": migration.measure,
    "api": api.measure,
    "access": access.measure,
    "tables": tables.measure,
    "clusters": clusters.measure,
    "jobs": jobs.measure,
    "workflows": workflows.measure,
    "orchestrator": orchestrator.measure,
    "envtest": envtest.measure,
    "crowd": crowd.measure,
    "nodes": nodes.measure,
    "service_proxy": service_proxy.measure,
    "web_page": web_page.measure,
}


def options() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(prog="python -m tools.bench", description=__doc__)
    parser.add_argument("--only", help=f"comma-separated sections: {', '.join(SECTIONS)}")
    parser.add_argument("--quick", action="store_true", help="few operations and one round")
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument(
        "--dir",
        type=Path,
        default=processes.ROOT / "target",
        help="directory for the servers' data, on a real disk",
    )
    parser.add_argument(
        "--output",
        type=Path,
        help="the page, whose other sections stay; a complete run writes docs/benchmarks.md",
    )
    chosen = parser.parse_args()
    chosen.sections = chosen.only.split(",") if chosen.only else list(SECTIONS)
    if unknown := set(chosen.sections) - set(SECTIONS):
        parser.error(f"no such section: {', '.join(sorted(unknown))}")
    if chosen.quick:
        chosen.rounds = 1
    elif not chosen.only and chosen.output is None:
        chosen.output = processes.ROOT / "docs" / "benchmarks.md"
    return chosen


def measured(name: str, bench: Bench) -> tuple[Section, bool]:
    """Measure a section; return it and whether it succeeded."""
    began_s = time.monotonic()
    print(f"{name}:", flush=True)
    try:
        section, succeeded = SECTIONS[name](bench), True
    except Exception as error:  # noqa: BLE001 - the root of a section; printed and counted
        traceback.print_exc()
        section, succeeded = Section(name, lines=[f"- not measured: {error}"]), False
    print(f"{name}: took {time.monotonic() - began_s:.0f} s", flush=True)
    return section, succeeded


def main() -> None:
    """Measure all chosen sections; write the page after each, and print it at the end."""
    chosen = options()
    chosen.dir.mkdir(parents=True, exist_ok=True)
    file_system = processes.require_real_disk(chosen.dir)
    machine = f"{os.cpu_count()} cores, {platform.system()} {platform.machine()}, {file_system}"
    text, all_succeeded = "", True
    before = ""
    if chosen.only and chosen.output and chosen.output.exists():
        before = chosen.output.read_text()
    with tempfile.TemporaryDirectory(dir=chosen.dir, prefix="bench-") as name:
        bench = Bench(Path(name), chosen.rounds, chosen.quick)
        sections: list[Section] = []
        for chosen_name in chosen.sections:
            section, succeeded = measured(chosen_name, bench)
            sections.append(section)
            all_succeeded &= succeeded
            # An interrupted run keeps its finished sections.
            text = page(sections, machine, chosen.rounds, before)
            if chosen.output:
                chosen.output.write_text(text)
    print(text)
    sys.exit(not all_succeeded)


if __name__ == "__main__":
    main()
