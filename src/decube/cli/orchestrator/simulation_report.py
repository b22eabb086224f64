"""Shows the result of `decube simulate cluster`."""

from typing import TYPE_CHECKING

from decube.cli.output import print_line
from decube.cli.table import print_table

if TYPE_CHECKING:
    from decube.parts.orchestrator.simulation.trial import TrialResult


def print_report(trial: "TrialResult") -> None:
    """Print how the pods were placed, how full the nodes are, and why pods wait."""
    usage, seconds = trial
    placed = usage.running + usage.ended
    rate = f", {placed / seconds:,.0f} a second" if seconds else ""
    print_line(f"{placed:,} of {usage.pods:,} pods ran within {seconds:.1f} s{rate}")
    print_line("")
    rows = [
        (name, *(f"{100 * part:.0f} %" for part in (share.total, share.fullest, share.emptiest)))
        for name, share in usage.shares.items()
    ]
    print_table((f"{usage.nodes:,} NODES", "REQUESTED", "FULLEST", "EMPTIEST"), rows)
    if usage.waiting:
        print_line("")
        print_table(
            ("WAITING", "REASON"),
            [(f"{number:,}", reason) for reason, number in usage.waiting.items()],
        )
