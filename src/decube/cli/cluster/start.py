"""Starts a manager, bypassing the argument parser where possible.

The parser takes 6 MB of memory, which a long-running manager would keep. This module parses the
common arguments of `decube cluster run` itself, and leaves everything else to the parser.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from decube.cli.cluster.file import read_config_file
from decube.kit.imports import import_structlog

_FILE: Final = ("--config", "-c")
_VERBOSE: Final = ("--verbose", "-v")


@dataclass(frozen=True)
class RunOptions:
    """The options of `decube cluster run`."""

    config: str = ""
    verbose: bool = False


def run_cluster_manager(options: RunOptions) -> int:
    """Run a manager until a signal; return the exit code. Raises `DecubeError`."""
    text, name = read_config_file(options.config)
    from decube.etcd_clusters.configuration.file import read_cluster_file

    file = read_cluster_file(text, name)
    import_structlog()
    from decube.daemon.cluster_manager import run_manager

    return run_manager(file, log_level="debug" if options.verbose else "info")


def parse_simple_options(arguments: Sequence[str]) -> RunOptions | None:
    """Parse `--config` and `--verbose`. Return None if there is any other argument."""
    config, verbose = "", False
    remaining = list(arguments)
    while remaining:
        option, equals, value = remaining.pop(0).partition("=")
        if option in _VERBOSE and not equals:
            verbose = True
        elif option in _FILE and (equals or remaining):
            config = value if equals else remaining.pop(0)
        else:
            return None
    return RunOptions(config, verbose)
