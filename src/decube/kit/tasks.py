"""Tools for asyncio tasks: blocking network calls, cancellation and cooperative batching."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import threading
from itertools import chain, islice
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import socket
    from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable

    Outcome = Callable[[], None]


async def run_in_network_thread[T](call: Callable[[], T]) -> T:
    """Run a blocking network call in its own daemon thread, which outlives a cancellation.

    `asyncio.to_thread` has a small shared pool, and the process waits for it at exit, so one
    unresponsive server could block everything. The caller limits concurrency and sets timeouts.
    """
    loop = asyncio.get_running_loop()
    result: asyncio.Future[T] = loop.create_future()

    def deliver(outcome: Outcome) -> None:
        if not result.done():
            outcome()

    def run() -> None:
        outcome: Outcome
        try:
            outcome = functools.partial(result.set_result, call())
        except Exception as error:  # noqa: BLE001 - raised where the result is awaited
            outcome = functools.partial(result.set_exception, error)
        with contextlib.suppress(RuntimeError):  # the loop was closed
            loop.call_soon_threadsafe(deliver, outcome)

    threading.Thread(target=run, name="decube-network", daemon=True).start()
    return await result


def is_being_cancelled() -> bool:
    """Return whether the current task was cancelled, and not only something that it awaited."""
    task = asyncio.current_task()
    return task is None or task.cancelling() > 0


async def cooperative_batches[T](items: Iterable[T], size: int) -> AsyncIterator[list[T]]:
    """Yield a copy of `items` in batches, and let other tasks run between them."""
    snapshot = list(items)
    for start in range(0, len(snapshot), size):
        yield snapshot[start : start + size]
        await asyncio.sleep(0)


async def cancel_and_wait(*tasks: asyncio.Future[Any]) -> None:
    """Cancel tasks and wait until they have ended. Their results and errors are dropped."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def finish_or_cancel(tasks: Collection[asyncio.Future[Any]], timeout_s: float) -> None:
    """Give tasks some time to finish, then cancel the rest and wait until they have ended."""
    try:
        if tasks:
            await asyncio.wait(tasks, timeout=timeout_s)
    finally:
        await cancel_and_wait(*tasks)


async def delay_cancellation[T](awaitable: Awaitable[T], delay_s_max: float) -> T:
    """Await something. If the caller is cancelled, it still gets some time to finish."""
    task = asyncio.ensure_future(awaitable)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await finish_or_cancel([task], delay_s_max)
        raise


async def wait_at_most(awaitable: Awaitable[object], timeout_s: float | None) -> None:
    """Await something, but cancel it and return normally after a timeout. None is no limit."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await awaitable


async def wait_for_any(*awaitables: Awaitable[object]) -> None:
    """Wait until the first of the awaitables is done, and cancel the others."""
    tasks = [asyncio.ensure_future(awaitable) for awaitable in awaitables]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()


async def run_all[T](*awaitables: Awaitable[T]) -> list[T]:
    """Run awaitables concurrently. The first error cancels the others, and is raised unwrapped."""
    tasks = [asyncio.ensure_future(awaitable) for awaitable in awaitables]
    try:
        return await asyncio.gather(*tasks)
    except BaseException:
        await cancel_and_wait(*tasks)
        raise


async def for_each_concurrently[T](
    items: Iterable[T], function: Callable[[T], Awaitable[object]], *, at_once: int = 32
) -> None:
    """Await `function` for each item, like `run_all` with a limit. The calls start in order.

    Concurrent writes share commits, whereas in a loop each would wait for its own sync.
    """
    rest = iter(items)
    first = list(islice(rest, at_once))
    waiting = chain(first, rest)

    async def work() -> None:
        for item in waiting:
            await function(item)

    await run_all(*(work() for _ in first))


async def map_in_batches[T, R](
    items: Iterable[T], function: Callable[[T], Awaitable[R]], *, at_once: int = 16
) -> AsyncIterator[tuple[T, asyncio.Future[R]]]:
    """Yield each item in order with its finished call, whose `result()` returns or raises.

    The calls of a batch are concurrent. None runs during a yield, so a caller that blocks, as on
    output to a pager, causes no timeouts.
    """
    rest = iter(items)
    while batch := list(islice(rest, at_once)):
        calls = [asyncio.ensure_future(function(item)) for item in batch]
        await asyncio.gather(*calls, return_exceptions=True)
        for item, call in zip(batch, calls, strict=True):
            yield item, call


async def wait_until_readable(source: socket.socket | int) -> None:
    """Wait until a socket or a file descriptor has data, or has reached its end."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(source, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(source)


def first_error(error: BaseException) -> BaseException:
    """Return the first leaf of a possibly nested exception group, or else the error itself."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
