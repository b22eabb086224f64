"""Acquires a lease by name, and renews it in a thread until it is lost or released.

The remaining time is counted on the monotonic clock of this machine, from before the last
successful request. The server starts to count later, so the lease does not end first there.
"""

import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from decube.cli.failures import report
from decube.client.rest import RestClient
from decube.client.routes import LEASES
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import (
    AlreadyExists,
    DecubeError,
    Exhausted,
    NotFound,
    NotLeader,
    Unavailable,
)

_RENEWALS_A_TTL = 3
# The share of the TTL after which the lease counts as lost. Two renewals have failed by then, and
# the rest of the TTL is the time to stop the command.
_SAFE_SHARE = 2 / 3
_RETRY_SHARE = 1 / 30
_CLOCK = SystemClock()


@dataclass(frozen=True, kw_only=True)
class Wanted:
    """The lease to acquire. Only this process uses the holder, so a retry returns its own lease."""

    name: str
    holder: str
    ttl_s: int


def acquire(client: RestClient, wanted: Wanted, *, wait_s: float | None) -> tuple[Any, float]:
    """Acquire the lease; wait at most `wait_s` (None: no limit) while another holder has the name.

    Returns the lease and the time from which its TTL counts. Raises `AlreadyExists` after `wait_s`,
    and `Unavailable` if the server does not answer the first request.
    """
    body = {"name": wanted.name, "holder": wanted.holder, "ttl_seconds": wanted.ttl_s}
    began_s = _CLOCK.monotonic_s()
    backoff = Backoff(BackoffPolicy(max_s=1.0))
    waiting_for = ""
    while True:
        asked_s = _CLOCK.monotonic_s()
        try:
            return client.call("POST", LEASES, body=body)["lease"], asked_s
        except AlreadyExists as error:
            failure: DecubeError = error
        except (Unavailable, NotLeader, Exhausted) as error:
            if not waiting_for:
                raise
            failure = error
        delay_s = backoff.next_delay_s()
        if wait_s is not None and _CLOCK.monotonic_s() + delay_s > began_s + wait_s:
            raise failure
        holder = str(failure.details.get("holder", ""))
        if holder and holder != waiting_for:
            waiting_for = holder
            report(f"{failure.message}: waiting")
        threading.Event().wait(delay_s)


class Holding:
    """A lease that is renewed until `release`. The renewing thread calls `lost` at most once."""

    def __init__(
        self,
        client: RestClient,
        lease: dict[str, Any],
        asked_s: float,
        lost: Callable[[str], None],
    ) -> None:
        self._client = client
        self._path = f"{LEASES}/{lease['id']}"
        self._ttl_s: int = lease["ttl_seconds"]
        self._renewed_s = asked_s
        self._lost = lost
        self._released = threading.Event()
        self._thread = threading.Thread(target=self._renew, name="renew-lease", daemon=True)
        self.trouble = ""

    @property
    def ttl_s(self) -> int:
        """The TTL, which the store may have raised."""
        return self._ttl_s

    def start(self) -> None:
        """Start to renew the lease."""
        self._thread.start()

    def safe_for_s(self) -> float:
        """Return how long the lease is safe without a renewal; 0 or less means that it is lost."""
        return self._renewed_s + self._ttl_s * _SAFE_SHARE - _CLOCK.monotonic_s()

    def release(self) -> None:
        """Stop the renewals and end the lease, so that others can have it."""
        self._released.set()
        try:
            self._client.call("DELETE", self._path)
        except DecubeError as error:
            report(f"cannot release the lease, which ends after its TTL: {error.message}")

    def _renew(self) -> None:
        delay_s = self._ttl_s / _RENEWALS_A_TTL
        while not self._released.wait(delay_s):
            asked_s = _CLOCK.monotonic_s()
            try:
                self._client.call("POST", f"{self._path}/renew")
            except NotFound as error:
                if not self._released.is_set():
                    has_name = error.details.get("reason") != "name_lost"
                    self._lost("it has ended" if has_name else "its name was taken from it")
                return
            except DecubeError as error:
                self.trouble = error.message
                delay_s = max(0.1, self._ttl_s * _RETRY_SHARE)
            else:
                self._renewed_s = asked_s
                delay_s = self._ttl_s / _RENEWALS_A_TTL
