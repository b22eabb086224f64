"""The delay between two steps of a workflow, as their commands see it."""

from __future__ import annotations

import statistics
from itertools import pairwise
from typing import TYPE_CHECKING, Any

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import JOBS, RUNS
from tools.bench import commands, processes
from tools.bench.figures import MET, MISSED, Bench, Section

if TYPE_CHECKING:
    from pathlib import Path

STEPS = 21
WORKFLOWS = 20
TARGET_MS = 50
ABOUT = f"""\
A chain of {STEPS} steps on one executor. Each step's command writes the time as its first and its
last action, so a delay includes the end of one process, all durable writes, and the start of the
next."""
_NOW = 'date +%s%N >> "$times"'
_LOADS = {
    "plain": "from the end of a step to the start of the next",
    "value": "with a value from each step to the next",
    "file": "with a file from each step to the next",
}


def chain(load: str) -> dict[str, Any]:
    """Return a workflow in which each step needs the one before."""
    action, produces, takes = {
        "plain": (":", {}, None),
        "value": ('echo V=1 >> "$DECUBE_OUTPUTS"', {"outputs": ["V"]}, {"value": "V"}),
        "file": ('echo $$ > "$DECUBE_RESULTS/f"', {"results": ["f"]}, {"file": "f"}),
    }[load]
    command = ["sh", "-ec", f"{_NOW}; {action}; {_NOW}"]
    steps: list[dict[str, Any]] = [
        {"name": f"step-{number}", "command": command, **produces} for number in range(STEPS)
    ]
    for earlier, step in pairwise(steps):
        step["needs"] = [earlier["name"]]
        step["inputs"] = [{"step": earlier["name"], **takes}] if takes else []
    return {"name": load, "env_vars": {"args": [{"name": "times"}]}, "steps": steps}


def delays_ms(client: RestClient, job: str, times: Path) -> list[float]:
    """Run a chain, and return the delay before each step but the first."""
    times.write_text("")
    run = client.call("POST", RUNS, body={"job": job, "arguments": {"times": str(times)}})["run"]
    run = client.call("GET", f"{RUNS}/{run['id']}", query={"wait": "60"})["run"]
    if run["state"] != "SUCCEEDED":
        raise RuntimeError(f"the workflow {job} is {run['state']}: {run['reason']}")
    times_ns = [int(line) for line in times.read_text().split()]
    return [(start - end) / 1e6 for end, start in zip(times_ns[1::2], times_ns[2::2], strict=False)]


def measure(bench: Bench) -> Section:
    """Measure chains that pass nothing, a value and a file."""
    directory, lines = bench.directory / "workflows", []
    with (
        processes.decube(directory, ready="rest") as server,
        commands.executor(server, directory / "executor"),
    ):
        client = with_local_token(RestClient(server.address("rest"), 90))
        for load, title in _LOADS.items():
            client.call("POST", JOBS, body=chain(load))
            cpu_s, count = server.cpu_s(), bench.sized(WORKFLOWS)
            delays = [
                ms for _ in range(count) for ms in delays_ms(client, load, directory / "times")
            ]
            cpu_ms = 1000 * (server.cpu_s() - cpu_s) / (count * STEPS)
            median = statistics.median(delays)
            p99 = statistics.quantiles(delays, n=100, method="inclusive")[-1]
            lines.append(
                f"- {title}: median {median:.0f} ms, p99 {p99:.0f} ms, {cpu_ms:.1f} ms of the "
                f"server's CPU a step (target: below {TARGET_MS} ms: "
                f"{MET if median < TARGET_MS else MISSED})"
            )
    return Section("Workflows", about=ABOUT, lines=lines)
