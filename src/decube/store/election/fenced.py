"""Fencing: a store for a leader, which rejects writes once its term has ended.

A process can be paused between any two instructions for longer than the TTL of its lease, and does
not notice. Checking the clock therefore makes no write safe; the store itself must reject it. Each
transaction is nested in one that compares the election key's create revision with the term. When
that term is over, nothing is written, and `NotLeader` names the present leader.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Internal, NotLeader
from decube.store.election.election import READ_HOLDER, Election, compare_term, observation
from decube.store.types import Txn, TxnResult
from decube.store.wrappers import WRITES, DelegatingStore

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.election.election import Observation
    from decube.store.protocol import Store
    from decube.store.types import Revision


class FencedStore(DelegatingStore):
    """A `Store` whose writes raise `NotLeader` after one term of leadership.

    Leases and compactions are not transactions and cannot carry the compare. The term is checked
    right before them, so a late one can still be executed: use them only where that is harmless.
    A transaction can have 127 operations at one level, because the nesting takes one of 128.
    """

    def __init__(self, store: Store, term: Revision) -> None:
        super().__init__(store)
        self._term = term
        self._election = Election(store)

    async def txn(self, request: Txn) -> TxnResult:
        """Evaluate a transaction if the term is still current; see `Store.txn`."""
        fenced = Txn(
            compares=(compare_term(self._term),), success=(request,), failure=(READ_HOLDER,)
        )
        response = await self._store.txn(fenced)
        (result,) = response.results
        if not response.succeeded:
            raise self._not_leader(observation(result))
        if not isinstance(result, TxnResult):
            raise Internal("a nested transaction returned another result")
        return result

    async def _call[Result](
        self, operation: str, call: Callable[[Store], Awaitable[Result]]
    ) -> Result:
        if operation in WRITES:
            observed = await self._election.observe()
            if observed.leader is None or observed.leader.term != self._term:
                raise self._not_leader(observed)
        return await call(self._store)

    def _not_leader(self, observed: Observation) -> NotLeader:
        return NotLeader(
            f"the term of leadership that began at revision {self._term} is over",
            leader=observed.leader.candidate.address if observed.leader else None,
        )
