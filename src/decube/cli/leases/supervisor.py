"""Runs a command while a lease is held, and stops it before the lease expires.

One thread renews the lease, one waits for the command, and the main thread decides. It treats the
lease as lost when two thirds of its TTL have passed since the last renewal. The last third is the
time to stop the command. Time counts on this machine's monotonic clock, from before the last
successful request, so the lease never expires first on the server.
"""

import dataclasses
import os
import queue
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from decube.cli.options import Server
from decube.cli.terminal.errors import LEASE_LOST, report
from decube.cli.terminal.user_command import cannot_run_error, require_executable
from decube.client.rest import RestClient
from decube.client.routes import LEASES
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.durations import Duration
from decube.kit.errors import (
    AlreadyExists,
    DecubeError,
    Exhausted,
    NotFound,
    NotLeader,
    Unavailable,
)
from decube.kit.ids import RandomIds
from decube.kit.process.subprocesses import parent_death_signal
from decube.kit.release import user_environment

_FORWARDED: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)
_GRACE_SHARE: Final = 1 / 6
_REQUESTS_PER_TTL: Final = 6
_UNIQUE_DIGITS: Final = 8
_CLOCK: Final = SystemClock()
_RENEWALS_PER_TTL = 3
# The share of the TTL after which the lease counts as lost. Two renewals have failed by then, and
# the rest of the TTL is the time to stop the command.
_SAFE_SHARE = 2 / 3
_RETRY_SHARE = 1 / 30


@dataclass(frozen=True, kw_only=True)
class LeasedCommand:
    """A command and the lease to hold for it. `wait_s` None waits without a limit."""

    command: tuple[str, ...]
    name: str
    holder: str
    ttl_s: int
    grace_s: float
    wait_s: float | None


@dataclass(frozen=True)
class _CommandExited:
    """The command exited."""

    exit_code: int


@dataclass(frozen=True)
class _LeaseLost:
    """The lease was lost."""

    reason: str


@dataclass(frozen=True)
class _SignalReceived:
    """This process received a signal."""

    signum: int


_Events = queue.SimpleQueue[_CommandExited | _LeaseLost | _SignalReceived]


def run_under_lease(server: Server, spec: LeasedCommand) -> int:
    """Acquire the lease, run the command, release the lease; return the exit code."""
    require_executable(spec.command[0])
    # After a request that times out, there must be time for the next one.
    timeout_s = min(server.timeout.seconds, spec.ttl_s / _REQUESTS_PER_TTL)
    client = server.client()
    renewal_client = dataclasses.replace(server, timeout=Duration.of_seconds(timeout_s)).client()
    request = LeaseRequest(
        name=spec.name, holder=_unique_holder_identity(spec.holder), ttl_s=spec.ttl_s
    )
    lease, sent_s = acquire_lease(client, request, wait_s=spec.wait_s)
    events = _Events()
    renewer = LeaseRenewer(
        renewal_client, lease, sent_s, lost=lambda reason: events.put(_LeaseLost(reason))
    )
    _forward_signals(events)
    try:
        command = _ChildProcess(
            spec.command,
            {
                "DECUBE_LEASE_ID": lease["id"],
                "DECUBE_FENCING_TOKEN": str(lease["fencing_token"]),
            },
        )
        renewer.start()
        threading.Thread(
            target=lambda: events.put(_CommandExited(command.wait())),
            name="wait-for-command",
            daemon=True,
        ).start()
        exit_code = _wait_for_exit(spec, renewer, command, events)
        command.release_terminal()
    finally:
        renewer.release()
    return exit_code


class LeaseRenewer:
    """Renews a lease in a thread until `release`. It calls `lost` at most once."""

    def __init__(
        self,
        client: RestClient,
        lease: dict[str, Any],
        sent_s: float,
        lost: Callable[[str], None],
    ) -> None:
        self._client = client
        self._path = f"{LEASES}/{lease['id']}"
        self._ttl_s: int = lease["ttl_seconds"]
        self._renewed_s = sent_s
        self._lost = lost
        self._released = threading.Event()
        self._thread = threading.Thread(
            target=self._renew_until_released, name="renew-lease", daemon=True
        )
        self.last_error = ""

    @property
    def ttl_s(self) -> int:
        """The TTL, which the store may have raised."""
        return self._ttl_s

    def start(self) -> None:
        """Start to renew the lease."""
        self._thread.start()

    def seconds_until_lease_lost(self) -> float:
        """Return the seconds until the lease must be treated as lost; 0 or less if it is."""
        return self._renewed_s + self._ttl_s * _SAFE_SHARE - _CLOCK.monotonic_s()

    def release(self) -> None:
        """Stop renewing and delete the lease, so that others can acquire it."""
        self._released.set()
        try:
            self._client.call("DELETE", self._path)
        except DecubeError as error:
            report(f"cannot release the lease, which ends after its TTL: {error.message}")

    def _seconds_until_renewal(self) -> float:
        """Count from the last request, as the loss does, so a slow response delays nothing."""
        return _seconds_until_deadline(self._renewed_s + self._ttl_s / _RENEWALS_PER_TTL)

    def _renew_until_released(self) -> None:
        delay_s = self._seconds_until_renewal()
        while not self._released.wait(delay_s):
            sent_s = _CLOCK.monotonic_s()
            try:
                self._client.call("POST", f"{self._path}/renew")
            except NotFound as error:
                if not self._released.is_set():
                    has_name = error.details.get("reason") != "name_lost"
                    self._lost("it has ended" if has_name else "its name was taken from it")
                return
            except DecubeError as error:
                self.last_error = error.message
                delay_s = max(0.1, self._ttl_s * _RETRY_SHARE)
            else:
                self._renewed_s = sent_s
                delay_s = self._seconds_until_renewal()


class _ChildProcess:
    """A command in its own process group. Start it while this process has only one thread.

    It is killed when this process dies, because nobody renews its lease then. It gets the terminal,
    if there is one, so that it can read input and receives Ctrl-C.
    """

    def __init__(self, arguments: Sequence[str], environment: Mapping[str, str]) -> None:
        try:
            self._process = subprocess.Popen(  # noqa: S603 - the user typed it
                arguments,
                env={**user_environment(), **environment},
                process_group=0,
                preexec_fn=parent_death_signal(signal.SIGKILL),  # noqa: PLW1509 - there is one thread
            )
        except OSError as error:
            raise cannot_run_error(arguments[0], error) from error
        self._terminal = _foreground_terminal()
        if self._terminal is not None:
            _set_foreground_process_group(self._terminal, self._process.pid)
            self.send(signal.SIGCONT)  # a read from the terminal before this call stopped it

    def send(self, signum: int) -> None:
        """Send a signal to the whole group, if it still exists."""
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signum)

    def wait(self) -> int:
        """Wait for the exit, and return the exit code, or 128 plus the signal number."""
        code = self._process.wait()
        return 128 - code if code < 0 else code

    def release_terminal(self) -> None:
        """Make this process group the terminal's foreground group again."""
        if self._terminal is not None:
            _set_foreground_process_group(self._terminal, os.getpgrp())


def _wait_for_exit(
    spec: LeasedCommand, renewer: LeaseRenewer, command: _ChildProcess, events: _Events
) -> int:
    """Wait for the command, or stop it when the lease is lost."""
    while (remaining_s := renewer.seconds_until_lease_lost()) > 0:
        try:
            event = events.get(timeout=remaining_s)
        except queue.Empty:
            continue  # the lease was renewed, or the loop ends
        match event:
            case _CommandExited():
                return event.exit_code
            case _SignalReceived():
                command.send(event.signum)
            case _LeaseLost():
                reason = event.reason
                break
    else:
        reason = ": ".join(filter(None, ("it could not be renewed in time", renewer.last_error)))
    report(f"lost the lease {spec.name}: {reason}; stopping {spec.command[0]}")
    command.send(signal.SIGTERM)
    _wait_for_grace_period(events, min(spec.grace_s, renewer.ttl_s * _GRACE_SHARE))
    # Also if the command has ended: its children must not continue without the lease.
    command.send(signal.SIGKILL)
    return LEASE_LOST


def _forward_signals(events: _Events) -> None:
    """Forward signals to the command, except the ones that this process inherited as ignored."""
    for signum in _FORWARDED:
        if signal.getsignal(signum) is not signal.SIG_IGN:
            signal.signal(signum, lambda signum, _frame: events.put(_SignalReceived(signum)))


def _wait_for_grace_period(events: _Events, timeout_s: float) -> None:
    """Wait until the command exits or the timeout passes, ignoring signals."""
    deadline_s = _CLOCK.monotonic_s() + timeout_s
    with suppress(queue.Empty):
        while not isinstance(
            events.get(timeout=_seconds_until_deadline(deadline_s)), _CommandExited
        ):
            pass


def _seconds_until_deadline(deadline_s: float) -> float:
    return max(0.0, deadline_s - _CLOCK.monotonic_s())


def _unique_holder_identity(name: str) -> str:
    """Return a holder name unique to this process, so that no other one takes over its lease."""
    unique = RandomIds().request_id()[:_UNIQUE_DIGITS]
    return f"{name or socket.gethostname()}-{os.getpid()}-{unique}"


@dataclass(frozen=True, kw_only=True)
class LeaseRequest:
    """The lease to acquire. Only this process uses the holder, so a retry returns its own lease."""

    name: str
    holder: str
    ttl_s: int


def acquire_lease(
    client: RestClient, request: LeaseRequest, *, wait_s: float | None
) -> tuple[Any, float]:
    """Acquire the lease; wait at most `wait_s` (None: no limit) while another holder has the name.

    Returns the lease and the time from which its TTL counts. Raises `AlreadyExists` after `wait_s`,
    and `Unavailable` if the server does not respond to the first request.
    """
    body = {"name": request.name, "holder": request.holder, "ttl_seconds": request.ttl_s}
    started_s = _CLOCK.monotonic_s()
    backoff = Backoff(BackoffPolicy(max_s=1.0))
    waiting_for = ""
    while True:
        sent_s = _CLOCK.monotonic_s()
        try:
            return client.call("POST", LEASES, body=body)["lease"], sent_s
        except AlreadyExists as error:
            failure: DecubeError = error
        except (Unavailable, NotLeader, Exhausted) as error:
            if not waiting_for:
                raise
            failure = error
        delay_s = backoff.next_delay_s()
        if wait_s is not None and _CLOCK.monotonic_s() + delay_s > started_s + wait_s:
            raise failure
        holder = str(failure.details.get("holder", ""))
        if holder and holder != waiting_for:
            waiting_for = holder
            report(f"{failure.message}: waiting")
        threading.Event().wait(delay_s)


def _set_foreground_process_group(terminal: int, group: int) -> None:
    with suppress(OSError):  # the group has ended, or the terminal is closed
        os.tcsetpgrp(terminal, group)


def _foreground_terminal() -> int | None:
    """Return the terminal on standard input if this process group is in its foreground."""
    try:
        terminal = sys.stdin.fileno()
        if not os.isatty(terminal) or os.tcgetpgrp(terminal) != os.getpgrp():
            return None
    except OSError, ValueError:
        return None
    # A background process that changes the terminal gets this signal, which would stop it.
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)
    return terminal
