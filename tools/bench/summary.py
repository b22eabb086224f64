"""The ten rows at the top of the page, copied from the text of its sections.

The page is the only record of earlier runs, so rows are found in its text. A row whose section is
not there says so.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from tools.bench.figures import table

if TYPE_CHECKING:
    from collections.abc import Mapping


class Headline(NamedTuple):
    """A row. `cells` are DeCube's figure, the peer's, the ratio and the target.

    They are templates for the groups of `pattern`, which matches the start of a line of `section`.
    """

    what: str
    section: str
    pattern: str
    cells: tuple[str, str, str, str]


def _row(first_cell: str, cells: int) -> str:
    """Return a pattern for a row of a table, with a group for each cell after the first."""
    return rf"\| {first_cell} \|" + r" ([^|]*) \|" * cells


def _beside_kubernetes(what: str, first_cell: str, unit: str) -> Headline:
    cells = (rf"\2{unit}", rf"Kubernetes: \1{unit}", r"\3", r"\4")
    return Headline(what, _CLIENTS, _row(first_cell, 4), cells)


_CLIENTS = "Orchestrator with client-go"
HEADLINES = (
    _beside_kubernetes("Pods started", "pods per second", "/s"),
    Headline(
        "Pods started, with the objects in etcd",
        _CLIENTS,
        _row("pods per second", 7),
        (r"\5/s", r"Kubernetes: \1/s", r"\6", r"\7"),
    ),
    _beside_kubernetes("Server CPU per pod", "server CPU per pod[^|]*", " ms"),
    _beside_kubernetes("One replica, from the request to Running", "one replica[^|]*", " ms"),
    Headline(
        "Memory of the control plane",
        _CLIENTS,
        _row("memory, ([^|]*), MiB", 4),
        (r"\3 MiB with \1", r"Kubernetes: \2 MiB", r"\4", r"\5"),
    ),
    Headline(
        "Memory of server, agent and containerd",
        "A small machine",
        r"- small machine (with \d+ pods): (.*) \(target: (.*)\)",
        (r"\2 \1", "", "", r"\3"),
    ),
    Headline(
        "Largest simulated cluster with a p99 of writes below 1 s",
        "Large clusters",
        r"- largest size within the objective: (.*) \(target: (.*)\)",
        (r"\1", "", "", r"\2"),
    ),
    Headline(
        "Pods started by an aged server",
        "Aging",
        _row("pods per second (after [^|]*)", 4),
        (r"\3/s \1", r"a new server: \2/s", r"\4", r"\5"),
    ),
    Headline(
        "Durable writes to the store",
        "The store",
        _row("put", 5),
        (r"\3/s", r"\1: \2/s", r"\4", r"\5"),
    ),
    Headline(
        "Jobs that run a command",
        "Jobs",
        r"- commands, \d+ at once: (\S+); (Celery on Redis: \S+); (\S+) \(target: (.*)\)",
        (r"\1", r"\2", r"**\3**", r"\4"),
    ),
)


def summary(sections: Mapping[str, str]) -> str:
    """Format the rows, from the text of the sections by their titles."""
    rows = []
    for what, title, pattern, cells in HEADLINES:
        if found := re.search(f"^{pattern}", sections.get(title, ""), re.MULTILINE):
            rows.append(
                (f"[{what}](#{title.lower().replace(' ', '-')})", *map(found.expand, cells))
            )
        else:
            rows.append((what, "not measured", "", "", ""))
    return "\n".join(table(("", "DeCube", "compared with", "ratio", "target"), rows)) + "\n"
