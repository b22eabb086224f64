"""Starts a manager, with or without the argument parser.

The parser takes 6 MB of memory, which a manager would keep. `decube cluster run` usually has at
most a file, which this module reads itself. The parser handles everything else.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from decube.cli.cluster.file import read_text_of
from decube.kit.imports import import_structlog

_FILE: Final = ("--config", "-c")
_VERBOSE: Final = ("--verbose", "-v")


@dataclass(frozen=True)
class Given:
    """The options of `decube cluster run`."""

    config: str = ""
    verbose: bool = False


def start(given: Given) -> int:
    """Run a manager until a signal; return the exit code. Raises `DecubeError`."""
    text, name = read_text_of(given.config)
    from decube.parts.etcd_clusters.configuration.file import read_cluster_file

    file = read_cluster_file(text, name)
    import_structlog()
    from decube.daemon.cluster_manager import run_manager

    return run_manager(file, log_level="debug" if given.verbose else "info")


def read_plainly(arguments: Sequence[str]) -> Given | None:
    """Parse the arguments if they are as usual, else return None."""
    config, verbose = "", False
    left = list(arguments)
    while left:
        option, equals, value = left.pop(0).partition("=")
        if option in _VERBOSE and not equals:
            verbose = True
        elif option in _FILE and (equals or left):
            config = value if equals else left.pop(0)
        else:
            return None
    return Given(config, verbose)
