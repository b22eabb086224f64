"""Locks out the credentials of retired machines, which a CA or a signature would still vouch for.

    /decube/access/retired/worker-1    1767225600

The value is the name's *generation*: the time of its last retirement, in seconds since 1970. A
credential of the node or executor with that name is valid only if its own generation is not lower.
A node's certificate gets the current generation when its machine joins, and keeps it in renewals.
So the clocks of servers do not matter, and one without a generation is from before all retirements.

Rows are never deleted, and their values only rise: of two copies, the higher one is valid. Bearer
tokens have no generation, because retiring deletes them.

A row `user:NAME` does the same for the certificates and signed tokens of a person. Their generation
is the beginning of their validity.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import quote, unquote

from decube.access.users import EXECUTOR_PREFIX, NODE_PREFIX
from decube.kit.errors import Compacted, Unauthenticated, Unavailable
from decube.objects.cache import Cache
from decube.objects.kind import ROOT
from decube.store.row_format import RowFormat
from decube.store.table import RowDamaged, Table

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

RETIRED_MACHINES: Final = f"{ROOT}access/retired/".encode()
MACHINE_USER_PREFIXES: Final = (NODE_PREFIX, EXECUTOR_PREFIX)
"""With a machine's name, each is a user whose credentials the machine holds."""
USER_ROW_PREFIX: Final = "user:"
_DIGITS_MAX: Final = 19


def _parse_generation(value: bytes) -> int:
    if not value.isdigit() or len(value) > _DIGITS_MAX:
        raise ValueError("it is not a time")
    return int(value)


GENERATIONS: Final = Table(
    RETIRED_MACHINES,
    RowFormat[int](lambda generation: b"%d" % generation, _parse_generation),
    "retired machines",
    beyond_quota=True,
    withdraws_access=True,
)


class Retired(Unauthenticated):
    """The credential was valid until its machine was retired."""


class RetiredMachines:
    """A watch cache of the generations of retired machines."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self.cache = Cache(store, GENERATIONS.keys(), view=_view_generation, clock=clock)

    def check(self, user: User) -> User:
        """Return the user of a certificate or JWT. Raises `Retired` and `Unavailable`."""
        if not user.name.startswith(MACHINE_USER_PREFIXES):
            return self._check_person(user)
        if not self.cache.loads:
            raise Unavailable("this server does not know yet which machines are retired")
        name = user.name.split(":", 2)[2]
        entry = self.cache.get(RETIRED_MACHINES + name.encode())
        if entry is not None and user.generation < entry.view:
            raise Retired(
                f'the machine "{name}" was retired: run `decube uninstall` on it, or `decube join` '
                "with a new token"
            )
        return user

    async def follow(self, revoke: Callable[[dict[str, int]], None]) -> None:
        """Call `revoke` with the generations of all users whenever they change, until cancelled."""
        await self.cache.wait_until_loaded()
        while True:
            if len(self.cache):
                revoke(self._generations_of_users())
            with suppress(Compacted):
                await self.cache.run_handler(
                    self.cache.revision, lambda _events: revoke(self._generations_of_users())
                )

    def _generations_of_users(self) -> dict[str, int]:
        generations: dict[str, int] = {}
        for entry in self.cache.entries():
            name = entry.row.key.removeprefix(RETIRED_MACHINES).decode(errors="replace")
            if name.startswith(USER_ROW_PREFIX):
                users = [unquote(name.removeprefix(USER_ROW_PREFIX))]
            else:
                users = [prefix + name for prefix in MACHINE_USER_PREFIXES]
            generations |= dict.fromkeys(users, int(min(entry.view, 10**_DIGITS_MAX)))
        return generations

    def _check_person(self, user: User) -> User:
        """Admit everybody until the cache is loaded: administrators need no store."""
        if user.method not in ("certificate", "signed-token"):
            return user
        entry = self.cache.get(RETIRED_MACHINES + row_name_of_user(user.name).encode())
        if entry is not None and user.generation < entry.view:
            raise Retired(
                "this credential was revoked with those of its user: get a new one, and for a "
                "certificate wait five minutes after the revocation, since it is backdated"
            )
        return user


def row_name_of_user(user: str) -> str:
    """Return the name of the row that locks out a person's credentials."""
    return USER_ROW_PREFIX + quote(user, safe="", errors="replace")


def decode_generation(value: bytes) -> float:
    """Return a stored generation. A damaged one locks out all, until the next retirement."""
    with suppress(ValueError):
        return _parse_generation(value)
    return math.inf


async def read_generation(store: Store, name: str) -> int:
    """Return the generation for a machine that joins now; 0 if its name was never retired."""
    with suppress(RowDamaged):  # `RetiredMachines` locks the machine out, whatever it gets.
        return await GENERATIONS.row(name).get(store) or 0
    return 0


async def raise_generation(store: Store, name: str, generation: int) -> None:
    """Store a generation, unless a higher one is stored. Store errors propagate."""
    row = GENERATIONS.row(name)
    await row.update(store, lambda stored: max(stored, generation), default=0, repairs=True)


def _view_generation(row: KeyValue) -> float:
    with suppress(RowDamaged):
        return GENERATIONS.decode(row).value
    return math.inf
