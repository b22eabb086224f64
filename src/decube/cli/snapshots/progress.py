"""Slow requests for one snapshot, with a progress bar."""

from contextlib import suppress
from typing import Any, Final

from decube.cli.failures import report
from decube.cli.options import Node
from decube.cli.progress import pause, progress_bar, run_with_polling
from decube.cli.snapshots.output import SNAPSHOT
from decube.client.responses import error_from_code
from decube.client.rest import RestClient
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Unavailable

LONG_S: Final = 6 * 3600.0
"""The timeout of a request that reads a whole snapshot."""
PERCENT: Final = 100.0
_SILENCE_S_MAX: Final = 30.0
"""The time without a status after which `create` ends. A restart of a server is shorter."""
_CLOCK: Final = SystemClock()


def with_progress(
    node: Node, snapshot_id: str, verb: str, phase: str, body: object = None
) -> dict[str, Any]:
    """Request a slow action, and draw its progress while the snapshot is in `phase`."""
    client, path = node.client(), SNAPSHOT.path(snapshot_id)
    client.call("GET", path)  # fails at once if the server or the snapshot is not there
    patient = node.client(LONG_S)
    with progress_bar(phase, in_bytes=False) as draw:

        def poll() -> None:
            # A busy server can miss a request for the progress, and still finish the action.
            with suppress(DecubeError):
                status = client.call("GET", f"{path}/status")
                if status["phase"] == phase:
                    draw(status["progress"], PERCENT)

        try:
            result: dict[str, Any] = run_with_polling(
                lambda: patient.call("POST", f"{path}/{verb}", body=body), poll
            )
        except KeyboardInterrupt:
            report(f"interrupted: the server continues with {phase} {snapshot_id}")
            raise
    return result


def wait_until_completed(client: RestClient, snapshot_id: str) -> None:
    """Wait until the server has created a snapshot. Raises the error of one that failed."""
    answered_s = _CLOCK.monotonic_s()
    with progress_bar("creating", in_bytes=False) as draw:
        while True:
            try:
                status = client.call("GET", f"{SNAPSHOT.path(snapshot_id)}/status")
            except Unavailable as error:
                if _CLOCK.monotonic_s() - answered_s > _SILENCE_S_MAX:
                    hint = f"`decube snapshots get {snapshot_id}` shows whether it was created"
                    error.details = {**error.details, "hint": hint}
                    raise
                pause()
                continue
            answered_s = _CLOCK.monotonic_s()
            if status["phase"] == "failed":
                reason = "; ".join(status["errors"])
                code = str(status.get("error_code", ""))
                raise error_from_code(code, f"snapshot {snapshot_id} failed: {reason}")
            if status["phase"] != "creating":
                return
            draw(status["progress"], PERCENT)
            pause()
