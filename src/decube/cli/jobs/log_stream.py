"""Reads the log of one run, and follows it to the end of the run.

A broken stream continues at its offset, also after a restart of the server. If the run is started
again, the log of the next attempt follows.
"""

import threading
import time
from collections.abc import Callable
from typing import Final, Protocol

from decube.cli.terminal.errors import report
from decube.client.rest import RestClient
from decube.client.routes import RUNS
from decube.kit.errors import DecubeError, Exhausted, NotLeader, Unavailable
from decube.model.runs import missing_log_error

_SILENCE_S_MAX: Final = 60.0
"""A quiet job and a dead connection look the same, so the request is repeated after this time."""
_FAILOVER_SILENCE_S: Final = 5.0
"""The same while the run is unfinished and there are other servers, to leave one that hangs."""
_FAILURES_AFTER_END_MAX: Final = 4


class ChunkPrinter(Protocol):
    """Takes the bytes of a log."""

    def write(self, chunk: bytes) -> None:
        """Print a chunk."""

    def end(self) -> None:
        """Print what was held back."""


class LogStream:
    """Prints one run's log across any number of requests. `query` is the resume position."""

    def __init__(
        self,
        client: RestClient,
        run: str,
        query: dict[str, str],
        printer: ChunkPrinter,
        notify: Callable[[str], None] = report,
    ) -> None:
        self.printer = printer
        self._notify = notify
        self._client = client
        self._run = run
        self._path = f"{RUNS}/{run}/log"
        self.query = query
        self._is_one_attempt = "attempt" in query
        self._is_over = False
        self._is_awaited = False
        self._printed_bytes = 0

    def print_stored(self) -> None:
        """Print the log as far as it exists. Raises `NotFound` if it is missing.

        Servers drop a reader that pauses, such as `less`.
        """
        while True:
            printed_bytes = self._printed_bytes
            try:
                self._print_response({}, _SILENCE_S_MAX)
                if self._is_awaited:
                    self._print_response({"follow": "true"}, _SILENCE_S_MAX)
            except Unavailable:
                if self._printed_bytes == printed_bytes:
                    raise
            else:
                return

    def _print_response(self, extra_query: dict[str, str], silence_s: float) -> bool:
        """Print the body of one response, and return whether the log is now complete."""
        query = {**self.query, **extra_query}
        with self._client.read(self._path, query, idle_timeout_s=silence_s) as (headers, body):
            attempt, offset = headers["decube-log-attempt"], int(headers["decube-log-offset"])
            self.query = {"attempt": attempt, "offset": str(offset)}
            for chunk in body:
                self.printer.write(chunk)
                self._printed_bytes += len(chunk)
                offset += len(chunk)
                self.query["offset"] = str(offset)
        if headers.get("decube-log-missing") == "true":
            raise missing_log_error(self._run)
        self._is_over = headers["decube-run-over"] == "true"
        is_complete, size = (
            headers["decube-log-complete"] == "true",
            int(headers["decube-log-size"]),
        )
        # A response that follows the log for so long has waited for a finished run's last upload.
        has_waited = self._is_over and silence_s >= _SILENCE_S_MAX
        self._is_awaited = self._is_over and not (is_complete or size or offset)
        if self._is_awaited and has_waited and extra_query:
            self._require_arrival()
        return (is_complete or has_waited) and offset >= size

    def _require_arrival(self) -> None:
        """Raise `NotFound` unless the log that a finished run still lacked has arrived, empty."""
        query = {"attempt": self.query["attempt"], "limit": "0"}
        with self._client.read(self._path, query, idle_timeout_s=_SILENCE_S_MAX) as (headers, _):
            has_end = headers["decube-log-complete"] == "true"
            has_arrived = has_end or headers["decube-log-size"] != "0"
            if not has_arrived or headers.get("decube-log-missing") == "true":
                raise missing_log_error(self._run)

    def follow(self, *, is_known: bool) -> None:
        """Print the log until the run finishes.

        An unavailable server is an error only on the first request, unless the run `is_known` to
        exist. A log that stays unreadable after the run's end is one too: its bucket can be down.
        """
        from decube.kit.backoff import Backoff, BackoffPolicy

        # A short limit: a user is waiting.
        backoff = Backoff(BackoffPolicy(max_s=2.0))
        has_begun, is_reported = is_known, False
        failures_after_end = 0
        while True:
            previous_query, began_s = dict(self.query), time.monotonic()
            can_fail_over = len(self._client.urls) > 1 and not self._is_over
            silence_s = _FAILOVER_SILENCE_S if can_fail_over else _SILENCE_S_MAX
            try:
                is_complete = self._print_response({"follow": "true"}, silence_s)
                has_begun, is_reported = True, False
                if is_complete and self._is_one_attempt:
                    return
                # A short last attempt can be over before it was looked for.
                if is_complete and not self._switch_to_next_attempt() and self._is_over:
                    return
            except (Unavailable, NotLeader, Exhausted) as error:
                if not has_begun and self.query == previous_query:
                    raise
                has_begun = True
                failures_after_end += self._is_reported_finished()
                if failures_after_end >= _FAILURES_AFTER_END_MAX:
                    raise
                if not is_reported:
                    self._notify(f"{error.message}; trying again")
                is_reported = True
            if self.query != previous_query:
                failures_after_end = 0
            if self.query != previous_query or time.monotonic() - began_s >= silence_s:
                backoff.reset()
            threading.Event().wait(backoff.next_delay_s())

    def _is_reported_finished(self) -> bool:
        """Return whether the server responds, and says that the run has finished."""
        try:
            return bool(self._client.call("GET", f"{RUNS}/{self._run}")["run"]["finished_at"])
        except DecubeError:
            return False

    def _switch_to_next_attempt(self) -> bool:
        """Switch to the run's next attempt, and return whether there is one."""
        with self._client.read(
            self._path, {"limit": "0"}, idle_timeout_s=_SILENCE_S_MAX
        ) as response:
            latest, current = int(response[0]["decube-log-attempt"]), int(self.query["attempt"])
        if latest == current:
            return False
        attempt = min(current + 1, latest)  # a restore can lower the latest
        self._notify(f"attempt {attempt}:")
        self.query = {"attempt": str(attempt)}
        return True
