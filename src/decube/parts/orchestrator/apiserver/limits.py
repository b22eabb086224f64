"""Limits of the requests that run at the same time, in total and for each user."""

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.model.errors import StatusError

if TYPE_CHECKING:
    from collections.abc import Iterator

_RETRY_S: Final = 1


class Limits(NamedTuple):
    """The numbers of requests that may run."""

    lists: int = 200
    lists_of_user: int = 100
    watches: int = 16_000
    watches_of_user: int = 12_000


LIMITS: Final = Limits()


class Limit:
    """Counts running requests of one sort, such as "lists"."""

    def __init__(self, sort: str, running_max: int, of_user_max: int) -> None:
        self._sort = sort
        self._running_max = running_max
        self._of_user_max = of_user_max
        self._running: Counter[str] = Counter()

    @contextmanager
    def running(self, user: str) -> Iterator[None]:
        """Count a user's request during the block. Raises `StatusError` above a limit."""
        if self._running.total() >= self._running_max:
            raise self._refusal(f"the server runs {self._running_max} {self._sort}")
        if self._running[user] >= self._of_user_max:
            raise self._refusal(f'the user "{user}" runs {self._of_user_max} {self._sort}')
        self._running[user] += 1
        try:
            yield
        finally:
            self._running[user] -= 1
            if not self._running[user]:
                del self._running[user]

    @staticmethod
    def _refusal(state: str) -> StatusError:
        text = f"too many requests: {state}, which is the limit; try again later"
        return StatusError("TooManyRequests", text, retryAfterSeconds=_RETRY_S)
