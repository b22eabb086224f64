"""Writes and reads through changing members of an etcd cluster, and a check of each response.

Each client counts. A write creates a key for its number and moves the client's counter, in one
transaction, which does nothing if the counter is higher already: a write that arrives after its
client gave up must not turn the counter back.
"""

from __future__ import annotations

import base64
import http.client
import json
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random  # noqa: TID251 - seeded
from typing import TYPE_CHECKING, Any, Final, Self

from tests.support.effort import tries
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Iterable, Mapping

PREFIX: Final = "load/"
_RESPONSE_S_MAX: Final = 2.0
_WRITES_PER_S_MAX: Final = tries(quick=20, slow=100)


@dataclass
class Ledger:
    """What clients know about their writes."""

    # Revisions of the acknowledged writes, by key.
    written: dict[str, int] = field(default_factory=dict)
    # Keys whose write had no response: it may have been done.
    unknown: set[str] = field(default_factory=set)
    revision: int = 0
    violations: list[str] = field(default_factory=list)
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _revisions: set[int] = field(default_factory=set)

    def acknowledge(self, key: str, revision: int, *, after: int) -> None:
        """Record a write. `after` is the newest revision that its client knew before."""
        with self._lock:
            self.unknown.discard(key)
            self.written[key] = revision
            if revision <= after or revision in self._revisions:
                self.violations.append(f"revision {revision} of {key} is not new: {after}")
            self._revisions.add(revision)
            self.revision = max(self.revision, revision)

    def check(self, found: Mapping[str, int], source: str) -> None:
        """Compare the keys of a store, with their revisions, with the acknowledged writes."""
        for key, revision in self.written.items():
            if found.get(key) != revision:
                present = found.get(key, "nothing")
                self.violations.append(
                    f"{source} has {present} for {key}, written in revision {revision}"
                )
        extra = found.keys() - self.written.keys() - self.unknown
        self.violations += [f"{source} has {key}, which was never written" for key in extra]

    def forget_after(self, revision: int) -> int:
        """Accept the loss of the writes after a backup. Returns their number."""
        lost = [key for key, written in self.written.items() if written > revision]
        for key in lost:
            del self.written[key]
        # A backup can have some of the writes that arrived while it was made.
        self.unknown.update(lost)
        return len(lost)


class CheckedLoad:
    """Clients in threads. As a context manager, they work during the block.

    Each write must have a revision above `after`.
    """

    def __init__(
        self,
        urls: Callable[[], list[str]],
        *,
        name: str,
        clients: int = 3,
        seed: int = 0,
        after: int = 0,
    ) -> None:
        self.ledger = Ledger(revision=after)
        self.prefix = f"{PREFIX}{name}/"
        self._urls = urls
        self._stopped = threading.Event()
        self._clients = [
            threading.Thread(target=self._work, args=(f"{self.prefix}{n}", seed + n))
            for n in range(clients)
        ]

    def __enter__(self) -> Self:
        for client in self._clients:
            client.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        for client in self._clients:
            client.join()

    def _work(self, name: str, seed: int) -> None:
        dice = Random(seed)  # noqa: S311 - no secret
        client = _Client(name, lambda: dice.choice(self._urls()), self.ledger)
        while not self._stopped.wait(1 / _WRITES_PER_S_MAX):
            try:
                client.work()
            except OSError, http.client.HTTPException, RejectedError:
                continue


class _Client:
    """One client, which sends each request to any member."""

    def __init__(self, name: str, choose: Callable[[], str], ledger: Ledger) -> None:
        self._name = name
        self._counter = f"counters/{name}"
        self._choose = choose
        self._ledger = ledger
        self._number = 0
        # The highest number that was acknowledged or read, and its revision.
        self._known = 0
        self._revision = ledger.revision
        self._exists = False

    def work(self) -> None:
        """Write the next number, and read the counter."""
        if not self._exists:
            absent = {"target": "VERSION", "result": "EQUAL", "version": "0"}
            self._txn(absent, _put(self._counter, _text(0)))
            self._exists = True
        self._write()
        self._read()

    def _write(self) -> None:
        self._number += 1
        value = _text(self._number)
        key = f"{self._name}/{value}"
        self._ledger.unknown.add(key)
        lower = {"target": "VALUE", "result": "LESS", "value": _encoded(value)}
        response = self._txn(lower, _put(key, value), _put(self._counter, value))
        if not response.get("succeeded"):
            self._ledger.violations.append(f"{self._counter} is not lower than {value}")
            return
        revision = int(response["header"]["revision"])
        self._ledger.acknowledge(key, revision, after=self._revision)
        self._known, self._revision = self._number, revision

    def _read(self) -> None:
        """Read the counter from any member. It must not be lower than the client knows."""
        response = call(self._choose(), "kv/range", {"key": _encoded(self._counter)})
        found = int(_decoded(response["kvs"][0]["value"])) if "kvs" in response else -1
        if found < self._known:
            self._ledger.violations.append(
                f"{self._counter} was {self._known}, and a later read found {found}"
            )
        self._known = max(self._known, found)

    def _txn(self, condition: Mapping[str, str], *puts: object) -> dict[str, Any]:
        compare = {**condition, "key": _encoded(self._counter)}
        return call(self._choose(), "kv/txn", {"compare": [compare], "success": puts})


class RejectedError(Exception):
    """A member rejected a request, for example because it has no leader."""


class SecureUrl(str):
    """The URL of a member that requires a certificate of its clients."""

    __slots__ = ("context",)
    context: ssl.SSLContext


def call(url: str, path: str, request: Mapping[str, object]) -> dict[str, Any]:
    """Call the gateway of a member. Raises `OSError`, `HTTPException` and `RejectedError`."""
    _, _, host = url.partition("://")
    connection = http.client.HTTPConnection(host, timeout=_RESPONSE_S_MAX)
    if isinstance(url, SecureUrl):
        connection = http.client.HTTPSConnection(host, timeout=_RESPONSE_S_MAX, context=url.context)
    try:
        connection.request("POST", f"/v3/{path}", json.dumps(request))
        response = connection.getresponse()
        text = response.read()
    finally:
        connection.close()
    if response.status != http.client.OK:
        raise RejectedError(text.decode(errors="replace"))
    found: dict[str, Any] = json.loads(text)
    return found


def keys_at(url: str, prefix: str) -> dict[str, int]:
    """Return the keys below a prefix with the revisions that created them."""
    request = {
        "key": _encoded(prefix),
        "range_end": _encoded(prefix[:-1] + chr(ord(prefix[-1]) + 1)),
        "keys_only": True,
    }
    responses = []

    def responds() -> bool:
        with suppress(OSError, http.client.HTTPException, RejectedError):
            responses.append(call(url, "kv/range", request))
        return bool(responses)

    wait_until(responds, f"{url} returns its keys")
    rows: Iterable[dict[str, str]] = responses[0].get("kvs", ())
    return {_decoded(row["key"]): int(row["create_revision"]) for row in rows}


def _put(key: str, value: str) -> dict[str, object]:
    return {"request_put": {"key": _encoded(key), "value": _encoded(value)}}


def _text(number: int) -> str:
    return f"{number:08}"


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decoded(text: str) -> str:
    return base64.b64decode(text).decode()
