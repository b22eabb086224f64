"""Shows the plan and the outcome of `decube migrate kubernetes`, as text or as JSON."""

from __future__ import annotations

import json
import shlex
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from decube.cli.terminal.output import print_line
from decube.cli.terminal.table import escape_controls, print_table
from decube.object_transfer.changes import Action
from decube.object_transfer.holds import hold_group
from decube.object_transfer.items import CLAIM, Note

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.cli.migrate.clusters import Source, WholeCluster
    from decube.object_transfer.items import Key
    from decube.object_transfer.plan import Plan
    from decube.object_transfer.volumes import DataMove
    from decube.object_transfer.writer import Outcome

_EXAMPLES_MAX: Final = 3
_READER: Final = "decube-migrate-reader"


@dataclass(frozen=True)
class PlanView:
    """A plan, with the options that its printed commands need."""

    plan: Plan
    source: Source
    cluster: WholeCluster
    from_url: str
    to_url: str

    def print_plan(self) -> None:
        """Print all that a user should know before the first write."""
        plan = self.plan
        print_line(f"From {self.from_url} to {self.to_url}\n")
        counts = Counter((key.type, action) for key, action in plan.actions.items())
        actions = [action for action in Action if action in plan.actions.values()]
        rows = [
            [name.partition(".")[0], *(str(counts[name, action] or "-") for action in actions)]
            for name in dict.fromkeys(key.type for key in plan.actions)
        ]
        if rows:
            print_table(["KIND", *(action.upper() for action in actions)], rows)
        else:
            print_line("There is nothing to copy.")
        _print_notes("Replaced by DeCube", self._excluded(is_replaced=True), _EXAMPLES_MAX)
        _print_notes("Left out", self._excluded(is_replaced=False), _EXAMPLES_MAX)
        _print_notes("Could not be read, and so not copied", plan.unread)
        _print_notes("Will not work here, and so not copied", _notes(plan.blocked))
        _print_notes("Kept as in the target, unless you add --overwrite", plan.conflicts)
        _print_notes("Copied, but needs your attention", plan.warnings)
        _print_notes("Held until `decube migrate start`", self._held())
        if plan.moves:
            print_line("\nVolumes whose files must move, after you stop their users in the source:")
        for move in plan.moves:
            print_line(escape_controls(f"  {move.key} ({move.size or 'hostPath'})"))
            print_line(
                escape_controls(f"    {command_for_volume(move, self.source, self.cluster)}")
            )
        print_line("")

    def print_outcome(self, outcome: Outcome | None) -> None:
        """Print the result and the next steps. A dry run has no outcome."""
        if outcome is None:
            print_line(f"Dry run: {len(self.plan.writes)} objects would be written.")
            return
        print_line(f"{len(outcome.written)} objects were written.")
        _print_notes("Failed; repeat the command when that is solved", _notes(outcome.failed))
        if not self.plan.is_complete:
            print_line("The migration is incomplete: the plan above says what is missing.")
        if groups := {hold_group(copy.manifest) for copy in self.plan.held}:
            volumes = "move the volumes, " if self.plan.moves else ""
            print_line(f"\nTo switch, stop the held workloads in the source, {volumes}and run:")
            for group in sorted(groups, reverse=True):
                print_line(f"  decube migrate start {group}{self.cluster.as_arguments()}")

    def as_object(self, outcome: Outcome | None) -> dict[str, Any]:
        """Return everything for `-o json`."""
        plan = self.plan
        notes = {
            "replaced": self._excluded(is_replaced=True),
            "left_out": self._excluded(is_replaced=False),
            "unread": plan.unread,
            "blocked": _notes(plan.blocked),
            "conflicts": plan.conflicts,
            "warnings": plan.warnings,
            "held": self._held(),
            "failed": _notes(outcome.failed if outcome else {}),
        }
        return {
            "source": self.from_url,
            "target": self.to_url,
            "dry_run": outcome is None,
            "written": len(outcome.written) if outcome else 0,
            "objects": [
                {"subject": str(key), "action": action} for key, action in plan.actions.items()
            ],
            **{name: [note._asdict() for note in found] for name, found in notes.items()},
            "volumes": [
                {
                    "subject": str(move.key),
                    "size": move.size,
                    "node": move.node,
                    "path": move.path,
                    "command": command_for_volume(move, self.source, self.cluster),
                }
                for move in plan.moves
            ],
        }

    def _excluded(self, *, is_replaced: bool) -> list[Note]:
        excluded = self.plan.copies.excluded.items()
        return _notes({key: why.reason for key, why in excluded if why.is_replaced == is_replaced})

    def _held(self) -> list[Note]:
        return _notes({copy.key: copy.hold or "held by an earlier run" for copy in self.plan.held})


def command_for_volume(move: DataMove, source: Source, cluster: WholeCluster) -> str:
    """Return a shell command that copies the files of a volume."""
    if move.is_block:
        return "# a block device: copy it with dd, or restore the application's own backup"
    path = shlex.quote(move.path)
    pack = shlex.quote(f"sudo tar -C {path} --numeric-owner -cf - .")
    on_node = f"ssh -- {shlex.quote(move.node or 'OLD_NODE')} {pack}"
    if move.key.type != CLAIM:
        unpack = f"sudo mkdir -p {path} && sudo tar -C {path} --numeric-owner -xpf -"
        return f"{on_node} | ssh NEW_NODE {shlex.quote(unpack)}"
    claim = f"{move.key.name} -n {move.key.namespace}"
    receive = f"decube migrate volume {claim}{cluster.as_arguments()}"
    if move.path and move.node:
        return f"{on_node} | {receive}"
    kubectl = shlex.join([*source.kubectl(), "-n", move.key.namespace])
    return (
        f"{kubectl} run {_READER} --image=busybox --override-type=strategic "
        f"--overrides={shlex.quote(_reader_overrides(move.key.name))} -- sleep 86400 && "
        f"{kubectl} wait pod/{_READER} --for=condition=Ready --timeout=5m && "
        f"{kubectl} exec {_READER} -- tar -C /data -cf - . | {receive}; "
        f"{kubectl} delete pod/{_READER} --now"
    )


def _print_notes(title: str, notes: Iterable[Note], subjects_max: int | None = None) -> None:
    """Print notes, grouped by their reason; nothing if there are none."""
    subjects: dict[str, list[str]] = {}
    for note in notes:
        subjects.setdefault(note.reason, []).append(note.subject)
    if subjects:
        print_line(f"\n{title}:")
    for reason, names in subjects.items():
        shown = names[:subjects_max]
        more = f" and {len(names) - len(shown)} more" if shown != names else ""
        print_line(escape_controls(f"  {reason}"))
        print_line(escape_controls(f"    {', '.join(shown)}{more}"))


def _notes(reasons: Mapping[Key, str]) -> list[Note]:
    return [Note(str(key), reason) for key, reason in sorted(reasons.items())]


def _reader_overrides(claim: str) -> str:
    mount = {"name": "data", "mountPath": "/data", "readOnly": True}
    spec = {
        "containers": [{"name": _READER, "volumeMounts": [mount]}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
    }
    return json.dumps({"spec": spec}, separators=(",", ":"))
