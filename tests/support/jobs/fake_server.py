"""A fake of the server's side of the executors' protocol, with faults.

It keeps the promises of `decube.jobs.protocol` in memory: sessions that end without requests,
attempts that are repeated, reports that can be stale, and logs that are appended by offset.
"""

from __future__ import annotations

import contextlib
import threading
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

import msgspec
from tests.support.waiting import wait_until

from decube.jobs.protocol import (
    Assignment,
    AttemptId,
    LogAppend,
    LogAppends,
    LogOutcome,
    LogOutcomes,
    Registration,
    Report,
    Reports,
    Session,
    Stop,
    Verdicts,
    Work,
    WorkRequest,
)
from decube.jobs.runs.ids import RunIdGenerator
from decube.jobs.types import Task
from decube.kit.boot_clock import seconds_since_boot
from decube.kit.clock import SystemClock

if TYPE_CHECKING:
    from collections.abc import Iterator

FINAL: Final = frozenset({"SUCCEEDED", "FAILED", "CANCELLED", "TIMED_OUT", "LOST"})
_WAIT_S: Final = 0.5


@dataclass
class FakeRun:
    """A run and everything that was reported about it."""

    id: str
    task: Task
    environment: dict[str, str]
    secret_names: tuple[str, ...]
    secret_files: tuple[str, ...] = ()
    job: str = "job"
    state: str = "PENDING"
    attempt: int = 0
    executor: str = ""
    is_cancelled: bool = False
    exit_code: int | None = None
    reason: str = ""
    reports: list[Report] = field(default_factory=list)
    logs: dict[int, bytearray] = field(default_factory=dict)
    ended_logs: set[int] = field(default_factory=set)

    @property
    def log(self) -> bytes:
        """The log of the current attempt."""
        return bytes(self.logs.get(self.attempt, b""))


class RequestRejected(Exception):
    """An error response."""

    def __init__(self, status: int, code: str, **details: object) -> None:
        super().__init__(code)
        self.status = status
        self.body = {"error": {"code": code, "message": code, "details": details}}


class JobServer:
    """The state of the fake. A test changes `lease_s` before executors connect."""

    def __init__(self) -> None:
        self.address = ""
        self.lease_s = 30
        self.ttl_s = 0
        """With 0, it is two thirds of the lease."""
        self.runs: dict[str, FakeRun] = {}
        # A new supervisor kills processes by their run id, also those of concurrent tests.
        self._run_ids = RunIdGenerator(SystemClock())
        self.sessions: dict[str, tuple[str, float]] = {}
        """The name of each session's executor, and when it ends."""
        self.registrations: list[Registration] = []
        self.requests: list[str] = []
        self.open = threading.Event()
        """Requests wait while this is cleared."""
        self.open.set()
        self.lost_responses: list[str] = []
        """Parts of paths: the next request to each is processed, but without a response."""
        self.failures: list[str] = []
        """Parts of paths: the next request to each gets a 503."""
        self.late_responses: list[str] = []
        """Parts of paths: the next request to each gets a response when `late` is set."""
        self.late = threading.Event()
        self.delays_long_polls = False
        """Whether a long poll is processed only after a later poll, as on a slow connection."""
        self.log_bytes_received = 0
        self.reports_with_work = 0
        """Reports that came with requests for work."""
        self._newest: dict[str, WorkRequest] = {}
        self._changed = threading.Condition(threading.RLock())

    def submit(
        self,
        *command: str,
        environment: dict[str, str] | None = None,
        secret_names: tuple[str, ...] = (),
        secret_files: tuple[str, ...] = (),
        job: str = "job",
        **fields: Any,  # noqa: ANN401 - of a task
    ) -> FakeRun:
        """Queue a run, which by default starts again after a loss."""
        with self._changed:
            run_id = self._run_ids.new()
            task = Task(command=command, **{"on_lost": "retry", **fields})
            run = FakeRun(run_id, task, environment or {}, secret_names, secret_files)
            self.runs[run_id] = run
            run.job = job
            self._changed.notify_all()
        return run

    def cancel(self, run: FakeRun) -> None:
        """Ask the run's executor to stop it."""
        with self._changed:
            run.is_cancelled = True
            self._changed.notify_all()

    def wait(self, run: FakeRun, *states: str) -> FakeRun:
        """Wait until a run has one of the states, by default a final one and its whole log."""
        expected = states or tuple(FINAL)
        wait_until(lambda: self._is_in(run, expected), f"run is {expected}, not {run.state}")
        if not states:
            wait_until(lambda: run.attempt in run.ended_logs, "the log is complete")
        return run

    def _is_in(self, run: FakeRun, states: tuple[str, ...]) -> bool:
        with self._changed:
            self._end_sessions()
            return run.state in states

    def register(self, name: str, registration: Registration) -> Session:
        """Begin a session; attempts of this executor that are not resumed are lost."""
        with self._changed:
            self.registrations.append(registration)
            stop = []
            for resumed in registration.resumed:
                run = self.runs.get(resumed.run)
                if (
                    run is None
                    or run.attempt != resumed.attempt
                    or run.state in {"PENDING", *FINAL}
                ):
                    stop.append(resumed)
            kept = set(registration.resumed) - set(stop)
            for session in [
                session_id for session_id, (owner, _) in self.sessions.items() if owner == name
            ]:
                del self.sessions[session]
            self._lose(name, kept)
            session = f"session-{len(self.registrations)}"
            self.sessions[session] = (name, seconds_since_boot() + self.lease_s)
            ttl_s = self.ttl_s or self.lease_s * 2 // 3
            return Session(
                session, self.lease_s, tuple(stop), takes_reports=True, ttl_seconds=ttl_s
            )

    def _lose(self, name: str, kept: set[AttemptId] | frozenset[AttemptId] = frozenset()) -> None:
        for run in self.runs.values():
            is_held = run.executor == name and run.state in ("ASSIGNED", "RUNNING")
            if is_held and AttemptId(run.id, run.attempt) not in kept:
                policy = run.task.loss_policy
                run.state = {"retry": "PENDING", "fail": "LOST", "keep": "RUNNING"}[policy]

    def _end_sessions(self) -> None:
        for session, (name, until_s) in list(self.sessions.items()):
            if seconds_since_boot() >= until_s:
                del self.sessions[session]
                self._lose(name)

    def end(self, session: str) -> None:
        """End a session in order."""
        with self._changed:
            name, _ = self.sessions.pop(session, ("", 0.0))
            self._lose(name)

    def _renew(self, name: str, session: str) -> None:
        self._end_sessions()
        if session not in self.sessions:
            raise RequestRejected(409, "conflict", reason="session_over")
        self.sessions[session] = (name, seconds_since_boot() + self.lease_s)

    def work(self, name: str, request: WorkRequest) -> Work:
        """Assign waiting runs, or wait for some."""
        with self._changed:
            if self.delays_long_polls and request.wait_seconds:
                self._changed.wait_for(lambda: request.session in self._newest, self.lease_s)
            until_s = seconds_since_boot() + request.wait_seconds
            self._renew(name, request.session)
            self.reports_with_work += len(request.reports)
            verdicts = tuple(self._report(report) for report in request.reports)
            if "stale" in verdicts:
                until_s = 0.0
            self._newest[request.session] = request
            self._changed.notify_all()
            while True:
                self._renew(name, request.session)
                is_newest = self._newest[request.session] is request
                work = self._work_now(name, request.free) if is_newest else Work()
                if (
                    work.assignments
                    or work.stop
                    or not is_newest
                    or seconds_since_boot() >= until_s
                ):
                    return msgspec.structs.replace(work, verdicts=verdicts)
                self._changed.wait(min(_WAIT_S, until_s - seconds_since_boot()))

    def _work_now(self, name: str, free: int) -> Work:
        waiting = [run for run in self.runs.values() if run.state == "PENDING"][:free]
        for run in waiting:
            run.state, run.attempt, run.executor = "ASSIGNED", run.attempt + 1, name
        stops = [
            Stop(run.id, run.attempt, "cancelled")
            for run in self.runs.values()
            if run.is_cancelled and run.executor == name and run.state not in FINAL
        ]
        for stop in stops:
            self.runs[stop.run].is_cancelled = False
        return Work(
            tuple(
                Assignment(
                    run=run.id,
                    attempt=run.attempt,
                    job=run.job,
                    task=run.task,
                    environment=run.environment,
                    secret_names=run.secret_names,
                    secret_files=run.secret_files,
                )
                for run in waiting
            ),
            tuple(stops),
        )

    def report(self, name: str, request: Reports) -> Verdicts:
        """Take reports; those about earlier attempts are stale."""
        with self._changed:
            self._renew(name, request.session)
            return Verdicts(tuple(self._report(report) for report in request.reports))

    def _report(self, report: Report) -> Any:  # noqa: ANN401 - a verdict
        run = self.runs[report.run]
        if report.attempt != run.attempt or (run.state in FINAL and run.state != report.state):
            return "stale"
        if run.state != report.state:
            run.reports.append(report)
            run.state, run.exit_code, run.reason = report.state, report.exit_code, report.reason
            if report.state == "LOST" and run.task.on_lost == "retry":
                run.state = "PENDING"
            self._changed.notify_all()
        return "accepted"

    def append(self, chunk: LogAppend) -> LogOutcome:
        """Append to the log of an attempt. Bytes that it has already are ignored."""
        with self._changed:
            run = self.runs[chunk.run]
            log = run.logs.setdefault(chunk.attempt, bytearray())
            if chunk.offset > len(log):
                return LogOutcome(len(log), "conflict", "a gap")
            self.log_bytes_received += len(chunk.content)
            log += chunk.content[len(log) - chunk.offset :]
            if chunk.end:
                run.ended_logs.add(chunk.attempt)
            self._changed.notify_all()
            return LogOutcome(len(log))


class _Handler(BaseHTTPRequestHandler):
    state: JobServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def _handle(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.state.requests.append(f"{self.command} {self.path}")
        self.state.open.wait()
        try:
            if self._is_next(self.state.failures):
                raise RequestRejected(503, "unavailable")  # noqa: TRY301 - as all errors
            status, response = 200, self._respond(body)
        except RequestRejected as rejection:
            status, response = rejection.status, rejection.body
        if self._is_next(self.state.lost_responses):
            self.close_connection = True
            return
        if self._is_next(self.state.late_responses):
            self.state.late.wait()
        encoded = msgspec.json.encode(response)
        head = f"HTTP/1.1 {status} -\r\ncontent-length: {len(encoded)}\r\n\r\n"
        with contextlib.suppress(OSError):
            self.wfile.write(head.encode() + encoded)

    def _is_next(self, parts: list[str]) -> bool:
        for part in parts:
            if part in self.path:
                parts.remove(part)
                return True
        return False

    def _respond(self, body: bytes) -> object:
        url = urlsplit(self.path)
        if url.path.endswith(("/local-access", "/kubernetes")):
            raise RequestRejected(404, "unknown_route")
        _, _, _, kind, name, *rest = url.path.split("/")
        if kind != "executors":
            raise RequestRejected(409, "conflict", reason="access_off")
        if rest == ["logs"]:
            appends = msgspec.json.decode(body, type=LogAppends).appends
            return LogOutcomes(tuple(map(self.state.append, appends)))
        if self.command == "DELETE":
            return self.state.end(rest[1])
        if rest == ["sessions"]:
            return self.state.register(name, msgspec.json.decode(body, type=Registration))
        if rest == ["work"]:
            return self.state.work(name, msgspec.json.decode(body, type=WorkRequest))
        return self.state.report(name, msgspec.json.decode(body, type=Reports))

    do_GET = do_POST = do_PUT = do_DELETE = _handle  # noqa: N815 - names of the library

    def log_message(self, *_: object) -> None:
        """Write no log."""


@contextlib.contextmanager
def job_server() -> Iterator[JobServer]:
    """Run the fake in threads."""
    state = JobServer()
    server = ThreadingHTTPServer(("127.0.0.1", 0), type("Handler", (_Handler,), {"state": state}))
    server.daemon_threads = True
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    state.address = f"127.0.0.1:{server.server_port}"
    try:
        yield state
    finally:
        state.open.set()
        state.late.set()
        server.shutdown()
        thread.join()
        server.server_close()
