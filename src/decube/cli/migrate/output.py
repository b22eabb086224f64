"""Prints the progress of `decube migrate`, and asks before the switch."""

from __future__ import annotations

import asyncio
import sys
from contextlib import ExitStack
from typing import Any, Final

from decube.cli.terminal.errors import report
from decube.cli.terminal.output import as_json, print_line
from decube.cli.terminal.progress import ProgressCallback, progress_bar
from decube.kit.errors import Invalid

_STAGE_MESSAGES: Final = {
    "checked": "{source_url} ({source_program}) has {keys:,} keys at revision"
    " {source_revision:,}, and {target_url} ({target_program}) {state}",
    "copied": "{keys:,} keys; changes are followed",
    "repeated": "all keys are compared and copied again: {reason}",
    "compared": "{keys:,} keys are equal",
    "switched": "clients can use {target_url} now{duration}{source_state}",
    "finished": "{compared}{next_step}",
}
_NOTICEABLE_REVISION_GAP: Final = 300_000
_PROMPT: Final = "Press Enter to switch, or Ctrl-C to stop: the next start continues. "
_LONG_GAP_PROMPT: Final = "Press Enter to start nevertheless, or Ctrl-C to stop. "


class MigrationPrinter:
    """Prints a line for each stage, and draws the progress between them."""

    def __init__(self, *, is_json: bool, asks: bool, is_attended: bool, **names: str) -> None:
        self.has_switched = False
        self._is_json = is_json
        self._asks = asks
        self._is_attended = is_attended
        self._names = names
        self._activity = ""
        self._bar = ExitStack()
        self._draw: ProgressCallback = lambda _done, _total: None

    def report_stage(self, stage: str, **details: object) -> None:
        """Print that the migration has reached a stage."""
        self.close()
        self.has_switched |= stage == "switched" or bool(details.get("switched"))
        if self._is_json:
            print_line(as_json({"stage": stage, **details}))
        else:
            fields = {**self._names, **details, **_message_fields(details)}
            print_line(f"{stage:<9} {_STAGE_MESSAGES[stage].format(**fields)}")
        if isinstance(below := details.get("below"), int):
            _warn_about_long_revision_gap(below)

    def report_progress(self, activity: str, done: int, total: int | None) -> None:
        """Update the progress bar."""
        if activity != self._activity:
            self.close()
            self._activity = activity
            self._draw = self._bar.enter_context(progress_bar(activity, in_bytes=False))
        self._draw(done, total)

    async def confirm_long_revision_gap(self) -> None:
        """Wait for Enter, if there is a terminal and no `--yes`."""
        if self._is_attended:
            await _wait_for_enter(_LONG_GAP_PROMPT)

    async def wait_for_confirmation(self) -> None:
        """Wait for Enter, unless the cutover was confirmed in advance."""
        self.close()
        if self._asks:
            await _wait_for_enter(_PROMPT)

    def close(self) -> None:
        """Remove the progress bar."""
        self._bar.close()
        self._activity = ""


async def _wait_for_enter(prompt: str) -> None:
    import termios

    # An Enter from before must not confirm.
    termios.tcflush(sys.stdin.fileno(), termios.TCIFLUSH)
    sys.stderr.write(prompt)
    sys.stderr.flush()
    loop, typed = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(sys.stdin.fileno(), typed.set)
    try:
        await typed.wait()
    finally:
        loop.remove_reader(sys.stdin.fileno())
    if not sys.stdin.readline():
        raise Invalid("not confirmed: clients continue to use the source", field="yes")


def _warn_about_long_revision_gap(below: int) -> None:
    from decube.store.migration.preflight import REVISION_GAP_LONG, describe_revision_gap

    if below > REVISION_GAP_LONG:
        report(
            f"warning: the revision of the target {describe_revision_gap(below)}",
            "to avoid that, start the target at the source's revision, or add --without-revision "
            "and restart all clients after the switch: "
            "see `decube manual from-etcd#a-high-revision`",
        )


def _message_fields(details: dict[str, Any]) -> dict[str, str]:
    """Return the variable phrases of the stage messages."""
    state = "has a copy from an earlier start" if details.get("continues") else "is ready"
    if details.get("switched"):
        state = "has taken over: only the last comparison is left"
    if details.get("below", 0) > _NOTICEABLE_REVISION_GAP:
        from decube.store.migration.preflight import describe_revision_gap

        state += f", but its revision {describe_revision_gap(details['below'])}"
    compared = "a store was compacted before all keys were compared again"
    if details.get("keys") is not None:
        compared = f"{details['keys']:,} keys were equal at the switch"
    if details.get("ignored_deletes"):
        compared += f"; {details['ignored_deletes']:,} later deletes there were not repeated"
    duration = f"; the switch took {details['seconds']} s" if details.get("seconds") else ""
    return {"state": state, "compared": compared, "duration": duration}
