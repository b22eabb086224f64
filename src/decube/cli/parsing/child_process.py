"""Parses the command line of an agent or executor in a child process.

cyclopts takes 3.5 MB of memory, which such a process would keep for its whole life.
"""

import contextlib
import io
import os
import pickle
import sys
from collections.abc import Callable
from typing import NamedTuple


class Service(NamedTuple):
    """What a long-running command returns instead of running: a function and its argument.

    Both must be defined in modules that do not import cyclopts.
    """

    function: Callable[..., int]
    flags: object

    def run(self) -> int:
        """Run until a signal, and return the exit code. Raises `DecubeError`."""
        return self.function(self.flags)


def parse_in_child_process(parse: Callable[[], Service | None]) -> Service | None:
    """Return the result of `parse`, and print its warnings.

    After any failure, return None and print nothing: the caller parses again, and reports it.
    """
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb") as source, os.fdopen(writing, "wb") as sink:
        try:
            child = os.fork()
        except OSError:
            return None
        if child == 0:
            try:
                with contextlib.redirect_stderr(io.StringIO()) as warnings:
                    sink.write(pickle.dumps((parse(), warnings.getvalue())))
                sink.flush()
            finally:
                os._exit(0)
        sink.close()
        result = source.read()
    with contextlib.suppress(ChildProcessError):  # SIGCHLD is ignored
        os.waitpid(child, 0)
    service, text = pickle.loads(result) if result else (None, "")  # noqa: S301 - from our child
    if not isinstance(service, Service):
        return None
    print(text, end="", file=sys.stderr)
    return service
