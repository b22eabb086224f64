"""The output of `decube snapshots`: the table, progress bars, and the effects of a restore."""

import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from decube.cli.options import Server
from decube.cli.resources import Object, RestResource
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import format_size
from decube.cli.terminal.progress import progress_bar, run_with_polling, sleep_between_polls
from decube.cli.terminal.table import Columns, escape_controls
from decube.client.responses import error_from_code
from decube.client.rest import RestClient
from decube.client.routes import SNAPSHOTS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Unavailable

_SLOW_REQUEST_S: Final = 6 * 3600.0
"""The timeout of a request that reads a whole snapshot."""
_PERCENT: Final = 100.0
_SILENCE_S_MAX: Final = 30.0
"""The time without a status after which `create` ends. A restart of a server is shorter."""
_CLOCK: Final = SystemClock()
_SHOWN_MAX: Final = 20
"""The number of lines for each kind and outcome."""
_RBAC_KINDS: Final = ("role", "rolebinding", "clusterrole", "clusterrolebinding")
_RBAC_STEP: Final = (
    "no restore in place brings back roles, bindings or their subjects, even from a snapshot that "
    "has them. If you need them after restoring one, apply them again (`helm upgrade`), or use "
    "`decube history KIND/NAME -n NAMESPACE` and its `--revert REVISION`"
)
_NEXT_STEPS: Final = {
    ("run", "in_doubt"): (
        "afterwards `decube jobs runs --state in_doubt` lists the runs that wait for a decision; "
        "decide with `decube jobs retry` or `decube jobs cancel`"
    ),
    ("schedule", "skipped"): "`decube jobs schedule trigger NAME` makes up for a skipped time",
    ("etcd-user", "valid"): "change passwords and roles with etcdctl if they were changed since",
}


def _snapshot_table_row(snapshot: Object) -> tuple[str, ...]:
    is_damaged = snapshot["status"] == "completed" and snapshot.get("error")
    return (
        snapshot["id"],
        snapshot["name"],
        "damaged" if is_damaged else snapshot["status"],
        snapshot["kind"],
        snapshot["created_at"],
        snapshot["etcd_revision"] or "-",
        format_size(snapshot["size_bytes"]) if snapshot["size_bytes"] else "-",
        format_size(snapshot["stored_bytes"]) if snapshot["stored_bytes"] else "-",
    )


SNAPSHOT: Final = RestResource(
    name="snapshot",
    route=SNAPSHOTS,
    identity="id",
    form="snap-...",
    columns=Columns(
        ("ID", "NAME", "STATUS", "KIND", "CREATED", "REVISION", "SIZE", "STORED"), required=2
    ),
    row=_snapshot_table_row,
    id_pattern=r"snap-[0-9]{8}T[0-9]{9}Z-[0-9a-f]{8}",
    is_distributed=True,
)


def request_with_progress_bar(
    server: Server, snapshot_id: str, verb: str, phase: str, body: object = None
) -> dict[str, Any]:
    """Send a slow request for a snapshot, and draw its progress while it is in `phase`."""
    client, path = server.client(), SNAPSHOT.path(snapshot_id)
    client.call("GET", path)  # fails at once if the server or the snapshot is not there
    slow_client = server.client(_SLOW_REQUEST_S)
    with progress_bar(phase, in_bytes=False) as draw:

        def poll() -> None:
            # A busy server can miss a request for the progress, and still finish the action.
            with suppress(DecubeError):
                status = client.call("GET", f"{path}/status")
                if status["phase"] == phase:
                    draw(status["progress"], _PERCENT)

        try:
            result: dict[str, Any] = run_with_polling(
                lambda: slow_client.call("POST", f"{path}/{verb}", body=body), poll
            )
        except KeyboardInterrupt:
            report(f"interrupted: the server continues with {phase} {snapshot_id}")
            raise
    return result


def wait_until_completed(client: RestClient, snapshot_id: str) -> None:
    """Wait until the server has created a snapshot. Raises the error of one that failed."""
    responded_s = _CLOCK.monotonic_s()
    with progress_bar("creating", in_bytes=False) as draw:
        while True:
            try:
                status = client.call("GET", f"{SNAPSHOT.path(snapshot_id)}/status")
            except Unavailable as error:
                if _CLOCK.monotonic_s() - responded_s > _SILENCE_S_MAX:
                    hint = f"`decube snapshots get {snapshot_id}` shows whether it was created"
                    error.details = {**error.details, "hint": hint}
                    raise
                sleep_between_polls()
                continue
            responded_s = _CLOCK.monotonic_s()
            if status["phase"] == "failed":
                reason = "; ".join(status["errors"])
                code = str(status.get("error_code", ""))
                raise error_from_code(code, f"snapshot {snapshot_id} failed: {reason}")
            if status["phase"] != "creating":
                return
            draw(status["progress"], _PERCENT)
            sleep_between_polls()


def print_restore_consequences(
    consequences: Sequence[Mapping[str, str]], *, is_in_place: bool = False
) -> None:
    """Print what a restore affects to stderr, where the confirmation prompt follows."""
    if not consequences:
        return
    lines = ["The restore affects:"]
    counts: Counter[tuple[str, str]] = Counter()
    for entry in consequences:
        group = (entry["kind"], entry["outcome"])
        counts[group] += 1
        if counts[group] <= _SHOWN_MAX:
            lines.append(escape_controls(f"{entry['kind']}/{entry['name']}: {entry['message']}"))
    lines += [
        f"and {count - _SHOWN_MAX} more: {kind}, {outcome}; --dry-run -o json lists all"
        for (kind, outcome), count in counts.items()
        if count > _SHOWN_MAX
    ]
    steps = [f"Next: {step}." for group, step in _NEXT_STEPS.items() if group in counts]
    if is_in_place and any(kind in _RBAC_KINDS for kind, _ in counts):
        steps.append(f"Next: {_RBAC_STEP}.")
    print("\n  ".join(lines), *steps, sep="\n", file=sys.stderr)
