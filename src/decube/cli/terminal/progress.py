"""Progress bars on a terminal. Elsewhere nothing is drawn, and rich is not imported."""

import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Final

POLL_S: Final = 0.25
ProgressCallback = Callable[[float, float | None], None]
"""Takes the completed amount and the total, which is None while unknown."""


@contextmanager
def progress_bar(title: str, *, in_bytes: bool) -> Iterator[ProgressCallback]:
    """Draw a progress bar until the context exits."""
    if not sys.stderr.isatty():
        yield lambda _done, _total: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TimeRemainingColumn

    amount = DownloadColumn(binary_units=True) if in_bytes else TextColumn("{task.percentage:.0f}%")
    bar = Progress(
        TextColumn("{task.description}"),
        BarColumn(),
        amount,
        TimeRemainingColumn(),
        console=Console(stderr=True),
        transient=True,
        redirect_stdout=sys.stdout.isatty(),  # Otherwise the lines for a file would go to the bar.
    )
    with bar:
        task = bar.add_task(title, total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total)


def sleep_between_polls() -> None:
    """Sleep between two polls."""
    threading.Event().wait(POLL_S)


def run_with_polling[Result](work: Callable[[], Result], poll: Callable[[], None]) -> Result:
    """Run slow work in a thread, and call `poll` until it is finished.

    The thread is a daemon, so that Ctrl-C ends the command at once.
    """
    future: Future[Result] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - the caller gets it
            future.set_exception(error)

    threading.Thread(target=run, name="decube-request", daemon=True).start()
    while not future.done():
        poll()
        sleep_between_polls()
    return future.result()
