"""A candidate of the election in its own process, which a test can pause.

`python -m tests.support.replication.leading_writer ETCD_ADDRESS NAME TTL_S` prints `leading` when
it is the leader. For each line of its input, it then writes with the store of its *first* term,
even if that term has ended, and prints the result as JSON.
"""

from __future__ import annotations

import asyncio
import json
import sys
from typing import TYPE_CHECKING

from tests.support.store.backends import remote

from decube.kit import logging
from decube.kit.errors import NotLeader
from decube.store.election.election import Candidate
from decube.store.election.leadership import Leadership
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from decube.store.election.fenced import FencedStore

KEY = b"/test/written-by"


async def lead_and_write(etcd_address: str, name: str, ttl_s: float) -> None:
    """Become the leader, then write for each line of the input."""
    first_term: asyncio.Future[FencedStore] = asyncio.get_running_loop().create_future()

    async def work(store: FencedStore) -> None:
        if not first_term.done():
            first_term.set_result(store)

    async with remote(etcd_address) as store:
        leadership = Leadership(store, Candidate(name, name), ttl_s=ttl_s, work=(work,))
        running = asyncio.create_task(leadership.run())
        fenced = await first_term
        print("leading", flush=True)  # noqa: T201 - to the test
        while await asyncio.to_thread(sys.stdin.readline):
            response: dict[str, object] = {"is_leader": leadership.is_leader}
            try:
                response["written"] = (
                    await fenced.txn(Txn(success=(Put(KEY, name.encode()),)))
                ).revision
            except NotLeader as error:
                response["refused"] = error.leader
            print(json.dumps(response), flush=True)  # noqa: T201 - to the test
        running.cancel()
        await asyncio.wait([running])


if __name__ == "__main__":
    logging.configure(level="error", form="json", output="stderr")
    asyncio.run(lead_and_write(sys.argv[1], sys.argv[2], float(sys.argv[3])))
