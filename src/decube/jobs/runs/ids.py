"""Run ids: 19-digit decimal numbers that sort by creation time.

An id is the milliseconds since 1970, followed by a 20-bit sequence number that starts at a random
value, so the runs of one server keep their order. Octavius' protocol carries ids as unsigned 64-bit
integers. They have 19 digits until the year 2248.
"""

from __future__ import annotations

import re
import secrets
import threading
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.model.names import Name, quoted

if TYPE_CHECKING:
    from decube.kit.clock import Clock

_SEQUENCE_BITS: Final = 20
_SEQUENCE_START_MAX: Final = 1 << (_SEQUENCE_BITS - 1)
_AHEAD_MAX: Final = 60_000 << _SEQUENCE_BITS
"""Ids stay ordered if the clock is set back by up to a minute."""
_RUN_ID: Final = re.compile(r"[1-9][0-9]{18}")
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


class RunIdGenerator:
    """Generates increasing run ids on one server, in any thread."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last = 0
        self._lock = threading.Lock()

    def new(self) -> Name:
        """Return a run id above all earlier ones, unless the clock went back over a minute."""
        lowest = _lowest_numeric_id_at(self._clock.now())
        with self._lock:
            self._last += 1
            if self._last < lowest or self._last > lowest + _AHEAD_MAX:
                # A random start makes collisions with other servers unlikely.
                self._last = lowest + secrets.randbelow(_SEQUENCE_START_MAX)
            return Name(str(self._last))


def is_run_id(text: str) -> bool:
    """Return whether a text is a well-formed run id."""
    return _RUN_ID.fullmatch(text) is not None


def validate_run_id(run_id: str) -> Name:
    """Return `run_id` if it is a well-formed run id, or raise `Invalid`."""
    if not is_run_id(run_id):
        raise Invalid(f"{quoted(run_id)} is not the id of a run: ids have 19 digits", field="run")
    return Name(run_id)


def created_at(run_id: str) -> datetime:
    """Return the creation time that is encoded in a run id."""
    return _EPOCH + _MILLISECOND * (int(run_id) >> _SEQUENCE_BITS)


def lowest_id_at(time: datetime) -> str:
    """Return the lowest run id that can be generated at a given time."""
    return str(_lowest_numeric_id_at(time))


def _lowest_numeric_id_at(time: datetime) -> int:
    return (time - _EPOCH) // _MILLISECOND << _SEQUENCE_BITS
