"""`decube jobs logs` and `getlogs`: print the log of a run, and follow it to the end of the run.

A broken stream continues at its offset, also after a restart of the server. If the run is started
again, the log of the next attempt follows.
"""

import sys
import threading
from typing import Annotated, Final, TextIO

from decube.cli.jobs.client import job_client
from decube.cli.jobs.runs import RUN
from decube.cli.options import Server
from decube.cli.other_meanings import join_hints, pointer_for_command
from decube.cli.parsing.declarations import Parameter
from decube.cli.terminal.errors import report
from decube.cli.terminal.log_printer import LogPrinter
from decube.client.rest import RestClient
from decube.kit.errors import Exhausted, Invalid, NotLeader, Unavailable

_SILENCE_S_MAX: Final = 60.0
"""A quiet job and a dead connection look the same, so the request is repeated after this time."""

Follow = Annotated[
    bool,
    Parameter(name=["--follow", "-f"], negative=(), help="Print new output until the run ends."),
]


def getlogs(
    *,
    job_id: Annotated[str, Parameter(help="The id of the run.")],
    follow: Follow = False,
    server: Server = Server(),
) -> None:
    """Print the whole output of a run so far, with the option of Octavius.

    For example:

        decube jobs getlogs --job-id 1851234567890123456 -f
    """
    print_log(job_client(server), job_id, {}, follow=follow)


def logs(
    run: str,
    /,
    *,
    follow: Follow = False,
    tail: Annotated[int | None, Parameter(help="Only this number of last lines.")] = None,
    attempt: Annotated[int, Parameter(help="An earlier attempt; by default the latest.")] = 0,
    server: Server = Server(),
) -> None:
    """Print the output of a run.

    A terminal shows control characters other than colours as text. Files and
    pipes get the bytes as the job wrote them.

    For the output of a pod, use `decube logs`.

    For example:

        decube jobs logs 1851234567890123456 --tail 20 -f
        decube jobs logs 1851234567890123456 --attempt 1 > first.log
    """
    query = {}
    if tail is not None:
        query["tail"] = str(tail)
    if attempt:
        query["attempt"] = str(attempt)
    print_log(job_client(server), run, query, follow=follow)


def print_log(client: RestClient, run: str, query: dict[str, str], *, follow: bool) -> None:
    """Print a run's log. `query` selects the start and the attempt; by default, retries follow."""
    run_id = RUN.parse(run)
    if not (run_id.isascii() and run_id.isdigit()):
        raise Invalid(
            f'"{run}" is not the id of a run: it has 19 digits',
            field="run",
            hint=join_hints("`decube jobs runs` shows the ids", pointer_for_command("jobs logs")),
        )
    stream = _LogStream(client, run_id, query, sys.stdout)
    try:
        if follow:
            stream.follow(is_known=False)
        else:
            stream.print_response({})
    finally:
        stream.printer.end()


def follow_to_end(
    client: RestClient, run: str, output: TextIO, seen: dict[str, str] | None = None
) -> None:
    """Follow the log of an existing run to its end, reconnecting if the server restarts.

    `seen` holds the attempt and the offset up to which the log is already printed.
    """
    stream = _LogStream(client, run, {}, output)
    stream.query = seen or {}
    try:
        stream.follow(is_known=True)
    finally:
        stream.printer.end()


class _LogStream:
    """Prints one run's log across any number of requests. `query` is the resume position."""

    def __init__(self, client: RestClient, run: str, query: dict[str, str], output: TextIO) -> None:
        self.printer = LogPrinter(output)
        self._client = client
        self._path = f"/api/v1/runs/{run}/log"
        self.query = query
        self._is_one_attempt = "attempt" in query
        self._is_over = False

    def print_response(self, extra_query: dict[str, str]) -> bool:
        """Print the body of one response, and return whether the log is now complete."""
        query = {**self.query, **extra_query}
        with self._client.read(self._path, query, idle_timeout_s=_SILENCE_S_MAX) as (headers, body):
            attempt, offset = headers["decube-log-attempt"], int(headers["decube-log-offset"])
            self.query = {"attempt": attempt, "offset": str(offset)}
            for chunk in body:
                self.printer.write(chunk)
                offset += len(chunk)
                self.query["offset"] = str(offset)
        self._is_over = headers["decube-run-over"] == "true"
        return headers["decube-log-complete"] == "true" and offset >= int(
            headers["decube-log-size"]
        )

    def follow(self, *, is_known: bool) -> None:
        """Print the log until the run finishes.

        An unavailable server is an error only on the first request, unless the run `is_known` to
        exist.
        """
        from decube.kit.backoff import Backoff, BackoffPolicy

        # A short limit: a user is waiting.
        backoff = Backoff(BackoffPolicy(max_s=2.0))
        has_begun, is_reported = is_known, False
        while True:
            previous_query = dict(self.query)
            try:
                is_complete = self.print_response({"follow": "true"})
                has_begun, is_reported = True, False
                if is_complete and self._is_one_attempt:
                    return
                # A short last attempt can be over before it was looked for.
                if is_complete and not self._switch_to_latest_attempt() and self._is_over:
                    return
            except (Unavailable, NotLeader, Exhausted) as error:
                if not has_begun and self.query == previous_query:
                    raise
                has_begun = True
                if not is_reported:
                    report(f"{error.message}; trying again")
                is_reported = True
            if self.query != previous_query:
                backoff.reset()
            threading.Event().wait(backoff.next_delay_s())

    def _switch_to_latest_attempt(self) -> bool:
        """Switch to the run's latest attempt, and return whether that is a new one."""
        with self._client.read(
            self._path, {"limit": "0"}, idle_timeout_s=_SILENCE_S_MAX
        ) as response:
            latest = response[0]["decube-log-attempt"]
        if latest == self.query["attempt"]:
            return False
        report(f"attempt {latest}:")
        self.query = {"attempt": latest}
        return True
