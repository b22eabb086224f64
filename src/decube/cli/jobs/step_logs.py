"""Prints the logs of a workflow's steps, each line after its step and its machine or item.

Finished logs are printed one after another, in the order of the steps. Each log that still grows
is followed by a thread.
"""

import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TextIO

from decube.cli.jobs.log_stream import LogStream
from decube.cli.jobs.workflow import StepEntry, Workflow, has_several_runs, run_label
from decube.cli.resources import Object
from decube.cli.terminal.errors import exit_code_for_error, report
from decube.cli.terminal.live_region import LiveRegion
from decube.cli.terminal.log_printer import LogPrinter
from decube.client.rest import RestClient
from decube.kit.errors import DecubeError, Invalid, NotFound
from decube.model.names import quoted

_STREAMS_MAX: Final = 32
"""Further logs wait until one of these has ended."""
_LINE_BYTES_MAX: Final = 64 << 10
_CATCH_UP_S: Final = 3.0


class StepLog(NamedTuple):
    """The run of a step on one machine, and the name by which its lines are marked."""

    name: str
    run: Object


@dataclass(frozen=True)
class LogSelection:
    """Selects logs by step, machine and item; "" selects all. `query` selects a part of each."""

    step: str = ""
    machine: str = ""
    query: dict[str, str] = field(default_factory=dict)
    item: str = ""

    def validate(self, workflow: Workflow) -> None:
        """Raise `NotFound` or `Invalid` if the selection can never match a log."""
        run_id = workflow.run["id"]
        if self.step and workflow.find(self.step).step["kind"] == "approval":
            raise Invalid(f"step {self.step} is an approval, and has no log", field="step")
        if "attempt" in self.query and not self.is_single(workflow):
            raise Invalid(
                "--attempt needs one log: add --step, and --machine or --item", field="attempt"
            )
        items = {run.get("item") for entry in workflow.entries() for run in entry.step["runs"]}
        if self.item and self.item not in items and self.is_over(workflow):
            raise NotFound(
                f"run {run_id} has no item {quoted(self.item)}",
                field="item",
                hint=f"`decube jobs steps {run_id}` shows the items",
            )
        machines = {
            run["executor"] for entry in self._entries(workflow) for run in entry.step["runs"]
        }
        if self.machine and self.machine not in machines and self.is_over(workflow):
            known = ", ".join(sorted(machines - {""}))
            raise NotFound(
                f"{f'step {self.step} of ' if self.step else ''}run {run_id} did not use the "
                f'machine "{self.machine}"',
                field="machine",
                hint=f"its machines are {known}" if known else "it used no machine",
            )

    def is_single(self, workflow: Workflow) -> bool:
        """Return whether at most one log can match, now or later."""
        if not self.step:
            return False
        step = workflow.find(self.step).step
        key = self.machine if step["is_fan_out"] else self.item
        return step["kind"] != "workflow" and (bool(key) or not has_several_runs(step))

    def is_over(self, workflow: Workflow) -> bool:
        """Return whether no further log can match."""
        scope = workflow.find(self.step).step if self.step else workflow.run
        return bool(scope["finished_at"] or workflow.run["finished_at"])

    def logs(self, workflow: Workflow) -> Iterator[StepLog]:
        """Yield the selected logs that have begun."""
        of_item: set[str] = set()  # with the runs of the workflows that the item has started
        for entry in workflow.entries():
            of_item.update(
                run["id"]
                for run in entry.step["runs"]
                if run.get("item") == self.item or entry.run_id in of_item
            )
        for path, _, step in self._entries(workflow):
            for run in step["runs"] if step["kind"] != "workflow" else ():
                is_selected = not self.item or run["id"] in of_item
                if is_selected and run["attempt"] and self.machine in ("", run["executor"]):
                    label = f"/{run_label(step, run)}" if has_several_runs(step) else ""
                    yield StepLog(path + label, run)

    def _entries(self, workflow: Workflow) -> list[StepEntry]:
        prefix = f"{self.step}/" if self.step else ""
        return [entry for entry in workflow.entries() if f"{entry.path}/".startswith(prefix)]


class StepLogs:
    """Prints each selected log once. `exit_code` is that of the first log that was unreadable."""

    def __init__(
        self, client: RestClient, selection: LogSelection, output: TextIO, region: LiveRegion
    ) -> None:
        self.exit_code = 0
        self._client = client
        self._selection = selection
        self._output = output
        self._region = region
        self._begun: set[str] = set()
        self._threads: dict[str, threading.Thread] = {}
        self._broken_pipe: BrokenPipeError | None = None

    def print_so_far(self, workflow: Workflow) -> None:
        """Print what the logs contain now."""
        is_single = self._selection.is_single(workflow)
        for log in self._selection.logs(workflow):
            self._print(log, is_single=is_single, follow=False)

    def follow_new(self, workflow: Workflow) -> None:
        """Begin to print the logs that are new. Once the steps are over, wait for their ends."""
        is_single, is_over = self._selection.is_single(workflow), self._selection.is_over(workflow)
        for log in self._selection.logs(workflow):
            run_id, has_ended = log.run["id"], bool(log.run["finished_at"])
            if run_id in self._begun:
                # The last lines of a step come before the first ones of the next.
                if has_ended and run_id in self._threads:
                    self._threads[run_id].join(None if is_over else _CATCH_UP_S)
            elif has_ended or is_over or is_single:
                self._begun.add(run_id)
                self._print(log, is_single=is_single, follow=True)
            elif len(self._threads) < _STREAMS_MAX:
                self._begun.add(run_id)
                self._threads[run_id] = threading.Thread(
                    target=self._follow_in_thread, args=(log,), daemon=True
                )
                self._threads[run_id].start()
        self._threads = {key: thread for key, thread in self._threads.items() if thread.is_alive()}
        if self._broken_pipe is not None:
            raise self._broken_pipe

    def _follow_in_thread(self, log: StepLog) -> None:
        try:
            self._print(log, is_single=False, follow=True)
        except BrokenPipeError as error:
            self._broken_pipe = error

    def _print(self, log: StepLog, *, is_single: bool, follow: bool) -> None:
        def notify(message: str) -> None:
            with self._region.suspended():
                report(f"{log.name}: {message}")

        output = self._output
        printer = LogPrinter(output) if is_single else _MarkedLines(log.name, output, self._region)
        stream = LogStream(self._client, log.run["id"], self._selection.query, printer, notify)
        try:
            if follow:
                stream.follow(is_known=True)
            else:
                stream.print_stored()
        except DecubeError as error:
            # For example, only another server has this log. The others are still printed.
            notify(error.message)
            self.exit_code = self.exit_code or exit_code_for_error(error)
        finally:
            with suppress(BrokenPipeError):
                printer.end()


class _MarkedLines:
    """Writes a log in whole lines, each after `[name]`, so that several can share a stream."""

    def __init__(self, name: str, output: TextIO, region: LiveRegion) -> None:
        self._mark = f"[{name}] ".encode()
        self._output = output
        self._region = region
        self._unfinished = b""

    def write(self, chunk: bytes) -> None:
        *lines, self._unfinished = (self._unfinished + chunk).split(b"\n")
        if len(self._unfinished) > _LINE_BYTES_MAX:
            lines.append(self._unfinished)
            self._unfinished = b""
        if lines:
            printer = LogPrinter(self._output)
            with self._region.suspended():
                printer.write(b"".join(self._mark + line + b"\n" for line in lines))
                printer.end()

    def end(self) -> None:
        if self._unfinished:
            self.write(b"\n")
