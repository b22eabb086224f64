"""Prints what a restore means for runs, schedules, credentials and bindings."""

import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from decube.cli.table import in_one_line

_SHOWN_MAX: Final = 20
"""For each kind and outcome."""
_NEXT_STEPS: Final = {
    ("run", "in_doubt"): (
        "afterwards `decube jobs runs --state in_doubt` lists the runs that wait for a decision; "
        "decide with `decube jobs retry` or `decube jobs cancel`"
    ),
    ("schedule", "skipped"): "`decube jobs schedule trigger NAME` makes up for a skipped time",
    ("etcd-user", "valid"): "change passwords and roles with etcdctl if they were changed since",
}


def print_consequences(consequences: Sequence[Mapping[str, str]]) -> None:
    """Write the list to stderr, where a question follows. Standard output has only the result."""
    if not consequences:
        return
    lines = ["The restore affects:"]
    counts: Counter[tuple[str, str]] = Counter()
    for item in consequences:
        group = (item["kind"], item["outcome"])
        counts[group] += 1
        if counts[group] <= _SHOWN_MAX:
            lines.append(in_one_line(f"{item['kind']}/{item['name']}: {item['message']}"))
    lines += [
        f"and {count - _SHOWN_MAX} more: {kind}, {outcome}; --dry-run -o json lists all"
        for (kind, outcome), count in counts.items()
        if count > _SHOWN_MAX
    ]
    steps = [f"Next: {step}." for group, step in _NEXT_STEPS.items() if group in counts]
    print("\n  ".join(lines), *steps, sep="\n", file=sys.stderr)
