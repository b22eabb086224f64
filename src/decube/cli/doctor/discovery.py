"""Finds out what runs on this machine: an installation, a server started by hand, or nothing."""

from __future__ import annotations

import json
import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from decube.cli.dev.directory import default_directory
from decube.cli.server.start import StartupOptions, parse_simple_options
from decube.config.changed_defaults import as_in_directory
from decube.config.data_path import SYSTEM_DIRECTORY
from decube.daemon.data_directory import LOCK_FILE, NODE_FILE
from decube.daemon.health.client import query_health
from decube.doctor.target import Target
from decube.installation.local_server import LocalServer
from decube.installation.server_settings import load_server_settings, read_service_environment
from decube.kit.errors import Invalid, NotFound, Unavailable
from decube.kit.text import expand_home

if TYPE_CHECKING:
    from decube.installation.layout import Installation, Layout


def find_target(
    layout: Layout, config: Path | None, data_dir: Path | None, urls: tuple[str, ...]
) -> Target:
    """Inspect the machine. `config` or `data_dir` selects a server. Raises `NotFound`."""
    if data_dir is not None and not data_dir.is_dir():
        raise NotFound(f"there is no data directory {data_dir}", hint="--data-dir selects another")
    is_selected = config not in (None, layout.settings) or data_dir not in (
        None,
        layout.server_data,
    )
    target = Target(
        layout=layout, environment=os.environ, server_urls=urls, is_selected=is_selected
    )
    try:
        if not is_selected and (installation := layout.read_installation()):
            target = _with_installation(target, installation)
            return (
                target if target.is_restricted else _with_installed_settings(target, installation)
            )
        target = _with_server(target, data_dir or _find_data_directory(config))
        agents = [target.server.directory / "agent"] if target.server else []
        agents += [] if is_selected else [layout.agent_data]
        agent_data = next((path for path in agents if os.access(path / "lock", os.F_OK)), None)
        target = replace(target, agent_data=agent_data)
        if target.server is None:
            return target
        startup, environment = _startup_of_server(target.server.directory, config)
        directory = target.server.directory
        target = replace(target, environment=environment, config_file=startup.config)
        loaded = as_in_directory(startup.load(environment), directory)
        return replace(target, loaded=loaded)
    except Invalid as error:
        return replace(target, configuration_error=error.message)


def _with_server(target: Target, directory: Path | None) -> Target:
    if directory is None:
        return target
    if (directory / "decube-dev").exists():  # Its node and executor have their own directories.
        directory /= "server"
    try:
        health = query_health(directory, "")
    except Unavailable:
        health = None
    is_restricted = directory.exists() and not os.access(directory, os.R_OK | os.X_OK)
    return replace(
        target, server=LocalServer(directory), health=health, is_restricted=is_restricted
    )


def _with_installation(target: Target, installation: Installation) -> Target:
    layout, is_server = target.layout, "server" in installation.roles
    if os.geteuid() != 0:
        return replace(target, installation=installation, environment={}, is_restricted=True)
    return replace(
        _with_server(target, layout.server_data if is_server else None),
        installation=installation,
        agent_data=layout.agent_data if "node" in installation.roles else None,
        server_urls=target.server_urls or (() if is_server else installation.rest_urls),
        config_file=layout.settings,
    )


def _with_installed_settings(target: Target, installation: Installation) -> Target:
    loaded = None
    if target.server:
        loaded = load_server_settings(target.layout, installation)
        loaded = as_in_directory(loaded, target.server.directory)
    return replace(target, environment=read_service_environment(target.layout), loaded=loaded)


def _find_data_directory(config: Path | None) -> Path | None:
    """Return the configured data directory, or a default one that a server has used."""
    if configured := StartupOptions(config).load().settings.node.data_dir:
        return Path(configured).absolute()
    state = expand_home(Path(os.environ.get("XDG_STATE_HOME") or "~/.local/state"))
    defaults = (
        Path(".decube").absolute(),
        default_directory(os.environ) / "server",
        SYSTEM_DIRECTORY,
        state / "decube",
    )
    used = [path for path in defaults if os.access(path / LOCK_FILE, os.F_OK)]
    return min(used, key=lambda path: not (path / NODE_FILE).exists(), default=None)


def _startup_of_server(
    directory: Path, config: Path | None
) -> tuple[StartupOptions, dict[str, str]]:
    """Return the options and variables of the running server, else those of this command."""
    if config is None:
        with suppress(OSError, ValueError, KeyError):
            process = Path(f"/proc/{int(json.loads((directory / NODE_FILE).read_bytes())['pid'])}")
            arguments = _read_words(process / "cmdline")
            environment = dict(word.split("=", 1) for word in _read_words(process / "environ"))
            startup = parse_simple_options(arguments[arguments.index("up") + 1 :])
            if startup is not None:
                file = startup.config or environment.get("DECUBE_CONFIG")
                path = (process / "cwd").readlink() / file if file else None
                return StartupOptions(path, startup.options, startup.assignments), environment
    return StartupOptions(config), dict(os.environ)


def _read_words(file: Path) -> list[str]:
    return [os.fsdecode(word) for word in file.read_bytes().split(b"\0")[:-1]]
