"""Transfers small files concurrently, because their time is that of a round trip.

A large file goes alone, in the caller's thread: it fills the link by itself, and can be
interrupted. `concurrent.futures` is slow to import, and its threads delay the exit of a process.
"""

from __future__ import annotations

from threading import Thread
from typing import TYPE_CHECKING, Final

from decube.client.idle_connections import CONNECTIONS_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

BATCH_BYTES_MAX: Final = 1 << 20


def transfer_in_batches[File, Result](
    transfer: Callable[[File], Result], files: Iterable[File], size_of: Callable[[File], int]
) -> Iterator[Result]:
    """Yield the result of each file in order, up to the first error. No transfer outlasts that."""
    batch: list[File] = []
    for file in files:
        if len(batch) == CONNECTIONS_MAX or sum(map(size_of, (*batch, file))) > BATCH_BYTES_MAX:
            yield from _transfer_batch(transfer, batch)
            batch = []
        batch.append(file)
    yield from _transfer_batch(transfer, batch)


def _transfer_batch[File, Result](
    transfer: Callable[[File], Result], batch: list[File]
) -> Iterator[Result]:
    if len(batch) <= 1:
        yield from map(transfer, batch)
        return
    outcomes: dict[int, Result | Exception] = {}

    def run(index: int, file: File) -> None:
        try:
            outcomes[index] = transfer(file)
        except Exception as error:  # noqa: BLE001 - raised in the caller's thread
            outcomes[index] = error

    threads = [
        Thread(target=run, args=(index, file), name="decube-transfer", daemon=True)
        for index, file in enumerate(batch)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for index in range(len(batch)):
        if isinstance(outcome := outcomes[index], Exception):
            raise outcome
        yield outcome
