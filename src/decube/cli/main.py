"""The entry point of `decube`: dispatches a command and turns errors into exit codes."""

import contextlib
import errno
import faulthandler
import gc
import os
import sys
from collections.abc import Sequence
from itertools import takewhile
from typing import TYPE_CHECKING, Final, NoReturn

from decube.cli.client_package import is_client_package, missing_module_error, reject_server_command
from decube.cli.terminal.errors import INTERRUPTED, PIPE_CLOSED, report_error
from decube.kit.errors import NO_SPACE_ERRNOS, DecubeError, Exhausted
from decube.kit.imports import block_import
from decube.kit.text import escape_unencodable_output

if TYPE_CHECKING:
    from decube.cli.parsing.child_process import Service

_OUTPUT_FULL: Final = (*NO_SPACE_ERRNOS, errno.EIO)
_GC_THRESHOLD: Final = 50_000
"""Allocations between collections: a command's imports make up to 40,000, and little garbage."""


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the command line and exit."""
    if sys.__stderr__ is not None:
        faulthandler.enable(sys.__stderr__)  # otherwise a crash in native code leaves no trace
    code = run(sys.argv[1:] if arguments is None else arguments)
    if "obstore" in sys.modules:
        _exit_without_finalizing(code)
    gc.freeze()  # otherwise Python searches all objects for garbage, several times, as it exits
    sys.exit(code)


def run(arguments: Sequence[str]) -> int:
    """Run a command and return its exit code; errors are reported on stderr."""
    # Otherwise gRPC writes a line of its own to stderr for each failed handshake.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    # Its handlers abort some of the programs that this process starts.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")
    escape_unencodable_output()
    try:
        code = _dispatch_available_command(expand_aliases(arguments))
        if sys.stdout is not None:
            sys.stdout.flush()
    except DecubeError as error:
        return report_error(error)
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:
        _discard_output()  # the reader has closed the pipe
        return PIPE_CLOSED
    except OSError as error:
        # A server reports errors of its data directory itself, so this is about our output.
        if error.errno not in _OUTPUT_FULL:
            raise
        _discard_output()
        return report_error(
            Exhausted(f"cannot write the output: {os.strerror(error.errno).lower()}")
        )
    return code


def _exit_without_finalizing(code: int) -> NoReturn:
    """Exit without finalizing Python, because a thread of obstore's runtime can still be in it.

    Such a thread returns a result with `loop.call_soon_threadsafe`, which releases the GIL while it
    wakes the loop. If Python is finalized before the thread has the GIL again, CPython ends the
    thread with `pthread_exit`, which unwinds through Rust and aborts the process (exit code 134).
    The threads cannot be joined. This function does the rest of Python's normal exit.
    """
    import logging

    logging.shutdown()
    with contextlib.suppress(OSError):
        sys.stdout.flush()
    os._exit(code)


def _discard_output() -> None:
    """Discard buffered output: Python would report the same error again at its exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def expand_aliases(arguments: Sequence[str]) -> Sequence[str]:
    """Rewrite `help`, `--version` and `--config` to commands."""
    if not arguments:
        return arguments
    first, rest = arguments[0], arguments[1:]
    if first.partition("=")[0] == "--config":
        return ["up", *arguments]
    if first == "help":
        return [*rest, "--help"]
    if first == "--version":
        return ["version", *rest]
    return arguments


def _dispatch_available_command(arguments: Sequence[str]) -> int:
    reject_server_command(arguments)
    try:
        return _dispatch_command(arguments)
    except ImportError as error:
        if not is_client_package():
            raise
        raise missing_module_error() from error


def _dispatch_command(arguments: Sequence[str]) -> int:  # noqa: PLR0911 - one for each command
    if arguments and arguments[0] == "up" and "--help" not in arguments:
        _import_msgspec()
        from decube.cli.server.start import parse_simple_options, start_server

        startup = parse_simple_options(arguments[1:])
        if startup is not None:
            return start_server(startup)
    # Only the full parser knows which options of other commands accept an empty value.
    is_simple = all(word.split("=", 1)[-1] for word in arguments)
    if is_simple and list(arguments[:2]) == ["cluster", "run"]:
        _import_msgspec()
        from decube.cli.cluster import start as manager

        manager_options = manager.parse_simple_options(arguments[2:])
        if manager_options is not None:
            return manager.run_cluster_manager(manager_options)
    if is_simple and list(arguments[:2]) == ["executor", "start"]:
        _import_msgspec()
        from decube.cli.executor import start as executor

        executor_options = executor.parse_simple_options(arguments[2:])
        if executor_options is not None:
            return executor.run_executor_until_signal(executor_options)
    if arguments and arguments[0] == "__kubeconfig-credential":
        _import_msgspec()
        from decube.cli.orchestrator.credential_plugin import print_credential

        return print_credential()
    if arguments and arguments[0] == "__envtest":
        _import_msgspec()
        from decube.cli.dev.envtest_stand_ins import run_stand_in

        return run_stand_in(arguments[1:])
    if arguments and arguments[0] == "__complete":
        from decube.cli.completion_candidates import print_candidates

        return print_candidates(arguments[1:])
    return _parse_and_run(arguments)


def _parse_and_run(arguments: Sequence[str]) -> int:
    gc.set_threshold(_GC_THRESHOLD)
    may_be_service = list(takewhile(str.isalpha, arguments)) in (["agent"], ["executor", "start"])
    if may_be_service and "cyclopts" not in sys.modules and hasattr(os, "fork"):
        from decube.cli.parsing.child_process import parse_in_child_process

        if (service := parse_in_child_process(lambda: _parse_service(arguments))) is not None:
            return service.run()
    from decube.cli.commands import run_command

    return run_command(arguments)


def _parse_service(arguments: Sequence[str]) -> Service | None:
    from decube.cli.commands import parse_service

    return parse_service(arguments)


def _import_msgspec() -> None:
    """Import msgspec without `typing_extensions`, for processes that must start fast or be small.

    msgspec imports three names from there if it can, else from typing. The package takes a sixth
    of the time until the etcd port is open, and 5 MB.
    """
    with block_import("typing_extensions"):
        import msgspec  # noqa: F401
