"""Starts a server, with or without the argument parser.

Importing the parser takes as long as opening the store. `decube up` usually has only options with
one value, which this module reads itself. The parser handles everything else, such as help and
mistakes.
"""

import gc
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from decube.cli.parsing.paths import parse_path
from decube.config.load import LoadedSettings, load
from decube.config.settings import Settings
from decube.kit.errors import Invalid

# The keys that each option of `decube up` sets.
OPTION_KEYS: Final = {
    "--data-dir": ("node.data_dir",),
    "--rest-address": ("api.rest.address",),
    "--grpc-address": ("api.grpc.address",),
    "--etcd-address": ("node.listen_address",),
    "--endpoints": ("store.endpoints",),
    "--log-level": ("logging.level",),
    "--lost-secret": ("cluster.lost_secret",),
    "--orchestrator": ("orchestrator.enabled",),
    "--agent": ("orchestrator.enabled", "orchestrator.agent_enabled"),
}
_BOOLEAN_OPTIONS: Final = frozenset({"--agent", "--orchestrator"})


@dataclass(frozen=True)
class StartupOptions:
    """The configuration file, options and `--set` assignments of a command line."""

    config: Path | None = None
    options: tuple[tuple[str, str], ...] = ()
    assignments: tuple[str, ...] = ()

    def load(self, environment: Mapping[str, str] = os.environ) -> LoadedSettings:
        """Load the settings. Raises `Invalid`."""
        flags = [(*split_set_option(assignment), "--set") for assignment in self.assignments]
        for option, value in self.options:
            flags += [(key, value, option) for key in OPTION_KEYS[option]]
            if option == "--data-dir":
                # All durable data goes there, also if the file has other directories.
                flags += [(key, "", option) for key in ("etcd.data_dir", "etcd.wal_dir")]
            if option == "--endpoints":
                flags.append(("store.backend", "etcd", option))
        return load(file=self.config, environment=environment, flags=flags)

    def load_with_kept_defaults(self) -> LoadedSettings:
        """Load them with the earlier defaults that their data directory keeps. Raises `Invalid`."""
        from decube.config.changed_defaults import as_in_directory
        from decube.config.data_path import choose_path

        loaded = self.load()
        return as_in_directory(loaded, choose_path(loaded.settings.node.data_dir, os.environ))


def load_settings(config: Path | None, data_dir: Path | None) -> Settings:
    """Return the settings of `decube up` with this `--config` and `--data-dir`.

    Without both, they are those of the installed server, if this machine has one.
    """
    from decube.cli.server_selection import installed_settings

    if config is None and data_dir is None and "DECUBE_NODE_DATA_DIR" not in os.environ:
        config = installed_settings()
    options = (("--data-dir", str(data_dir)),) if data_dir is not None else ()
    return StartupOptions(config, options).load().settings


def start_server(startup: StartupOptions) -> int:
    """Run a server until it stops, and return the exit code. Raises `DecubeError`."""
    # Until the server is ready, imports are the only source of garbage.
    gc.disable()
    loaded = startup.load()
    from decube.daemon.main import run

    return run(loaded)


def parse_simple_options(arguments: Sequence[str]) -> StartupOptions | None:
    """Parse the arguments of `decube up` if all are known options, else return None."""
    config = os.environ.get("DECUBE_CONFIG") or None
    options: list[tuple[str, str]] = []
    assignments: list[str] = []
    remaining = list(arguments)
    while remaining:
        option, equals, value = remaining.pop(0).partition("=")
        if option in _BOOLEAN_OPTIONS and not equals:
            value = "true"
        elif not equals:
            if not remaining or remaining[0].startswith("-"):
                return None
            value = remaining.pop(0)
        if not value and option != "--lost-secret":
            return None
        if option == "--config":
            config = value
        elif option == "--set":
            assignments.append(value)
        elif option in OPTION_KEYS:
            options.append((option, value))
        else:
            return None
    file = parse_path(config) if config else None
    return StartupOptions(file, tuple(options), tuple(assignments))


def split_set_option(assignment: str) -> tuple[str, str]:
    """Split the value of `--set` into key and value. Raises `Invalid`."""
    key, equals, value = assignment.partition("=")
    if not equals:
        raise Invalid(f'--set "{assignment}" is not KEY=VALUE', field="set")
    return key.strip(), value
