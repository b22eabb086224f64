"""Locks out the credentials of retired machines, which a CA or a signature would still vouch for.

    /decube/access/retired/worker-1    1767225600

The value is the name's *generation*: the time of its last retirement, in seconds since 1970. A
credential of the node or executor with that name is valid only if its own generation is not lower.
A node's certificate gets the current generation when its machine joins, and keeps it in renewals.
So the clocks of servers do not matter, and one without a generation is from before all retirements.

Rows are never deleted, and their values only rise: of two copies, the higher one is valid. Bearer
tokens have no generation, because retiring deletes them.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from decube.access.users import EXECUTOR_PREFIX, NODE_PREFIX
from decube.kit.errors import Unauthenticated, Unavailable
from decube.objects.cache import Cache
from decube.objects.kind import ROOT
from decube.store.types import KeyRange, Put, RangeRequest, Txn, has_revision

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

RETIRED_MACHINES: Final = f"{ROOT}access/retired/".encode()
MACHINE_USER_PREFIXES: Final = (NODE_PREFIX, EXECUTOR_PREFIX)
"""With a machine's name, each is a user whose credentials the machine holds."""
_TRIES_MAX: Final = 16


class Retired(Unauthenticated):
    """The credential was valid until its machine was retired."""


class RetiredMachines:
    """A watch cache of the generations of retired machines."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self.cache = Cache(
            store,
            KeyRange.prefix(RETIRED_MACHINES),
            view=lambda row: decode_generation(row.value),
            clock=clock,
        )

    def check(self, user: User) -> User:
        """Return the user of a certificate or JWT. Raises `Retired` and `Unavailable`."""
        if not user.name.startswith(MACHINE_USER_PREFIXES):
            return user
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


def decode_generation(value: bytes) -> float:
    """Return a stored generation. A damaged one locks out all, until the next retirement."""
    return int(value) if value.isdigit() and len(value) < 20 else math.inf  # noqa: PLR2004


async def read_generation(store: Store, name: str) -> int:
    """Return the generation for a machine that joins now; 0 if its name was never retired."""
    return (await _read(store, name))[0]


async def raise_generation(store: Store, name: str, generation: int) -> None:
    """Store a generation, unless a higher one is stored. Store errors propagate."""
    key = RETIRED_MACHINES + name.encode()
    for _ in range(_TRIES_MAX):
        stored, revision = await _read(store, name)
        write = Txn(
            compares=(has_revision(key, revision),), success=(Put(key, b"%d" % generation),)
        )
        if stored >= generation or (await store.txn(write)).succeeded:
            return
    raise Unavailable(f"other requests are retiring {name}: try again")


async def _read(store: Store, name: str) -> tuple[int, int]:
    """Return a generation, 0 for a damaged one, and the revision of its row."""
    request = RangeRequest(range=KeyRange(RETIRED_MACHINES + name.encode()))
    for row in (await store.range(request)).kvs:
        generation = decode_generation(row.value)
        return (0 if math.isinf(generation) else int(generation)), row.mod_revision
    return 0, 0
