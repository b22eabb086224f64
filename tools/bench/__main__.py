"""Run the benchmarks and write their page: `make bench`.

Each section starts and stops its own servers. Rounds alternate between the servers, so that a slow
minute of the machine affects both. A failed section is not written and fails the run; the others
are still measured.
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
    agent_failover,
    agents,
    aging,
    api,
    backups,
    clients,
    clusters,
    command_line,
    crds,
    crowd,
    deployments,
    disk,
    envtest,
    idle,
    jobs,
    kubernetes,
    leases,
    migration,
    nodes,
    operations,
    operators,
    orchestrator,
    plans,
    postgres,
    power_cut,
    processes,
    reads,
    scale,
    service_proxy,
    sizes,
    small_machine,
    snapshots,
    start,
    store,
    tables,
    three_servers,
    tikv,
    volumes,
    web_page,
    workflows,
)
from tools.bench import watches as watching
from tools.bench.figures import Bench, Section, Sizes
from tools.bench.report import page, part

if TYPE_CHECKING:
    from collections.abc import Callable

ROUNDS = 3
SECTIONS: dict[str, Callable[[Bench], Section]] = {
    "clients": clients.measure,
    "three_servers": three_servers.measure,
    "operators": operators.measure,
    "operations": operations.measure,
    "store": store.measure,
    "kubernetes": kubernetes.measure,
    "postgres": postgres.measure,
    "postgres_tables": postgres.measure_tables,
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
    "backups": backups.measure,
    "volumes": volumes.measure,
    "migration": migration.measure,
    "api": api.measure,
    "access": access.measure,
    "tables": tables.measure,
    "clusters": clusters.measure,
    "jobs": jobs.measure,
    "workflows": workflows.measure,
    "orchestrator": orchestrator.measure,
    "reads": reads.measure,
    "envtest": envtest.measure,
    "plans": plans.measure,
    "crowd": crowd.measure,
    "nodes": nodes.measure,
    "service_proxy": service_proxy.measure,
    "web_page": web_page.measure,
    "small_machine": small_machine.measure,
    "deployments": deployments.measure,
    "power_cut": power_cut.measure,
    "crds": crds.measure,
    "sizes": sizes.measure,
    "agents": agents.measure,
    "agent_failover": agent_failover.measure,
    "aging": aging.measure,
}


def options() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(prog="python -m tools.bench", description=__doc__)
    parser.add_argument("--only", help=f"comma-separated sections: {', '.join(SECTIONS)}")
    parser.add_argument("--quick", action="store_true", help="a twentieth of all sizes, one round")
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
        help="the page, whose other sections --only keeps; the manual's unless --quick",
    )
    for option, default, what in (
        ("--aging-pods", Sizes.aging_pods, "aging: pods that come and go"),
        ("--crds", Sizes.crds, "crds: their largest number"),
        ("--nodes", Sizes.nodes, "sizes, agents, agent_failover: nodes of the large cluster"),
        ("--pods", Sizes.pods, "sizes, agents: pods of its last step"),
    ):
        parser.add_argument(option, type=int, default=default, help=f"{what} ({default:,})")
    chosen = parser.parse_args()
    chosen.sections = chosen.only.split(",") if chosen.only else list(SECTIONS)
    if unknown := set(chosen.sections) - set(SECTIONS):
        parser.error(f"no such section: {', '.join(sorted(unknown))}")
    if chosen.quick:
        chosen.rounds = 1
    elif chosen.output is None:
        chosen.output = processes.ROOT / "docs/reference/benchmarks.md"
    return chosen


def measured(name: str, bench: Bench) -> Section | None:
    """Measure a section; return None if it fails."""
    began_s = time.monotonic()
    print(f"{name}:", flush=True)
    try:
        return SECTIONS[name](bench)
    except Exception:  # noqa: BLE001 - the root of a section; printed and counted
        traceback.print_exc()
        return None
    finally:
        print(f"{name}: took {time.monotonic() - began_s:.0f} s", flush=True)


def main() -> None:
    """Measure all chosen sections; write the page after each, and print them at the end."""
    chosen = options()
    chosen.dir.mkdir(parents=True, exist_ok=True)
    file_system = processes.require_real_disk(chosen.dir)
    machine = f"{os.cpu_count()} cores, {platform.system()} {platform.machine()}, {file_system}"
    chosen_sizes = Sizes(chosen.aging_pods, chosen.crds, chosen.nodes, chosen.pods)
    sections, failed = [], []
    with tempfile.TemporaryDirectory(dir=chosen.dir, prefix="bench-") as directory:
        bench = Bench(Path(directory), chosen.rounds, chosen.quick, chosen_sizes)
        for name in chosen.sections:
            if (section := measured(name, bench)) is None:
                failed.append(name)
                continue
            sections.append(section)
            # An interrupted run keeps its finished sections.
            if chosen.output:
                keeps_others = chosen.only and chosen.output.exists()
                before = chosen.output.read_text() if keeps_others else ""
                chosen.output.write_text(page(sections, machine, chosen.rounds, before))
    print("".join(map(part, sections)))
    if failed:
        sys.exit(f"bench: these sections failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
