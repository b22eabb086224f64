"""The server's configuration file, which DeCube writes once.

A new file has the settings of an installation, overridden by `--config` and then by `--set`. An
existing file stays as it is, and the options must agree with it. Only names that a release has
changed are rewritten; see `old_settings`.
"""

from __future__ import annotations

import os
import re
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.agent.network.overlaps import read_host_subnets
from decube.archives.location.factory import validate_location
from decube.archives.location.history import LOG_HISTORY_FILE, SNAPSHOT_HISTORY_FILE, read_history
from decube.config.keys import setting_value
from decube.config.load import ConfigError, load
from decube.config.sources import read_file, read_flags
from decube.installation.environment_file import parse_environment_file
from decube.installation.old_settings import SettingsFiles, read_settings_file, with_new_names
from decube.installation.server_settings import read_environment_file
from decube.installation.units import server_identity
from decube.kit.documents.manifests import to_yaml
from decube.kit.errors import Conflict, Invalid
from decube.kit.files import create_memfd
from decube.kit.net.addresses import ALL_INTERFACES, is_public_ip
from decube.kit.net.ip_families import IPV6, ip_family_of
from decube.kit.presence import path_exists
from decube.model.free_networks import choose_free_networks

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.config.settings import Settings
    from decube.installation.layout import Installation, Layout
    from decube.kit.net.addresses import Address
    from decube.model.cluster_networks import ClusterNetworks

RawSettings = dict[str, str | tuple[str, ...]]

_HEADER: Final = """\
# The settings of DeCube's server. Keep this file the same on all servers.
# After a change, run `decube install`. `decube config default` describes all settings.
"""
_REQUIRED: Final[RawSettings] = {
    "store.backend": "auto",
    "api.rest.enabled": "true",
    "orchestrator.enabled": "true",
    "security.issue_certificates": "true",
    "access.required": "true",
}
_DEFAULT_PORTS: Final = {
    "node.listen_address": 2379,
    "api.rest.address": 8080,
    "api.grpc.address": 9090,
    "orchestrator.address": 6443,
}
_DEFAULTS: Final[RawSettings] = {"jobs.executor_ttl": "2m"}
_COMMENTS: Final = {
    "  executor_ttl: 2m\n": "  # Running jobs outlast the restart of a server, as in an upgrade.\n"
}
_OPTION_OF_KEY: Final = {
    "node.id": "--name",
    "node.advertise_host": "--host",
    "node.public_ip": "--public-ip",
}
_LOCATION_KEYS: Final = ("snapshot.location", "jobs.log_location")
_LOG_KEYS: Final = ("logging.output", "access.audit.output")
_LOG_STREAMS: Final = ("stdout", "stderr", "auto", "none")


@dataclass(frozen=True)
class ServerSettings:
    """The content of the configuration file, and the settings that the server will have."""

    text: str
    settings: Settings
    has_old_names: bool = False
    """Whether the files on the machine need `rewrite_old_settings` to mean that."""

    @property
    def uses_postgres(self) -> bool:
        """Whether the store is a database, so that servers need no etcd."""
        return self.settings.store.uses_postgres

    def networks(self, *, is_new: bool) -> ClusterNetworks | None:
        """Return the cluster's networks; None if only an existing cluster's store has them."""
        orchestrator = self.settings.orchestrator
        pods, services = orchestrator.pod_network, orchestrator.service_network
        if not (is_new or (pods and services)):
            return None
        values = {"pod_network": pods, "service_network": services}
        return choose_free_networks(
            {name: value for name, value in values.items() if value},
            [local.cidr for local in read_host_subnets()],
        )

    def listeners(self) -> dict[str, Address]:
        """Return the address of each listener by its key."""
        api = self.settings.api
        addresses = {
            "node.listen_address": self.settings.node.listen_address,
            "api.rest.address": api.rest.address,
            "orchestrator.address": self.settings.orchestrator.address,
        }
        return addresses | ({"api.grpc.address": api.grpc.address} if api.grpc.enabled else {})

    def location_directories(self) -> dict[Path, str]:
        """Return the directories of snapshots and job logs that are set, each with its key."""
        values = {key: str(setting_value(self.settings, key)) for key in _LOCATION_KEYS}
        return {Path(value): key for key, value in values.items() if value and "://" not in value}

    def earlier_directories(self, layout: Layout) -> list[Path]:
        """Return the former values of `location_directories`, whose files still expire."""
        paths: set[Path] = set()
        for name in (SNAPSHOT_HISTORY_FILE, LOG_HISTORY_FILE):
            with suppress(OSError, ValueError):
                paths |= {Path(url) for url in read_history(layout.server_data / name)}
        paths -= {layout.server_data, *self.location_directories()}
        return sorted(filter(Path.is_absolute, paths))

    def outside_directories(self, layout: Layout) -> dict[Path, str]:
        """Return the directories that the server writes besides its own, each with its key."""
        paths = self.location_directories()
        for key in _LOG_KEYS:
            if (output := str(setting_value(self.settings, key))) not in _LOG_STREAMS:
                paths[Path(output).parent] = key
        own = (layout.server_data, layout.server_logs)
        return {path: key for path, key in paths.items() if not any(map(path.is_relative_to, own))}


def read_options(config: Path | None, assignments: Mapping[str, str]) -> RawSettings:
    """Return the settings of `--config` and `--set`. Raises `Invalid`."""
    sources = [read_file(config)] if config else []
    sources.append(read_flags((key, value, "--set") for key, value in assignments.items()))
    if problems := [problem for source in sources for problem in source.problems]:
        raise ConfigError(problems)
    given = {key: value.raw for source in sources for key, value in source.given.items()}
    for key in given.keys() & _OPTION_OF_KEY.keys():
        message = f"{key} differs between servers, which share their configuration file"
        raise Invalid(message, field=key, hint=f"leave it out, and use {_OPTION_OF_KEY[key]}")
    return given


def resolve_settings(
    layout: Layout,
    installation: Installation,
    given: RawSettings,
    shared_text: str = "",
    *,
    is_new_cluster: bool = False,
) -> ServerSettings:
    """Return the settings of the server. Raises `Invalid` and `Conflict`.

    `shared_text` is the file of the cluster's other servers, if this one joins them.
    """
    required = {"node.data_dir": str(layout.server_data), **_REQUIRED}
    exists = path_exists(layout.settings)
    if exists:
        text = read_settings_file(layout.settings)
        read_file(layout.settings)  # Its syntax errors name the file.
    elif shared_text:
        text = shared_text
    else:
        manifests: RawSettings = {"orchestrator.manifests_dir": str(layout.manifests)}
        listeners = _default_listeners(installation.host, given)
        # The nodes of an existing cluster may have only the port of VXLAN open.
        is_public = is_new_cluster and is_public_ip(installation.node_ip or installation.host)
        tunnel: RawSettings = {"orchestrator.pod_tunnel": "wireguard"} if is_public else {}
        text = _render(required | listeners | _DEFAULTS | manifests | tunnel | given)
    found = SettingsFiles(text, read_environment_file(layout))
    text, variables = with_new_names(found)
    has_old_names = variables != found.environment or (exists and text != found.config)
    if (_parse(text) | given).get("store.backend") == "postgres":
        required["store.backend"] = "postgres"
    settings = _load(layout, installation, text, variables)
    expected = _load(layout, installation, _render(_parse(text) | given | required), variables)
    differing = [
        key
        for key in (*required, *given)
        if setting_value(settings, key) != setting_value(expected, key)
    ]
    if missing := [f"{key}: {required[key]}" for key in differing if key in required]:
        raise Invalid(
            f"an installation needs these settings: {', '.join(missing)}",
            field="config",
            hint=f"add them to {layout.settings}, or move that file away" if exists else "",
        )
    if differing:
        raise Conflict(
            f"{layout.settings} exists, and has other values for {', '.join(differing)}",
            hint="edit the file, and run `decube install`",
        )
    if settings.orchestrator.agent_enabled:
        message = "orchestrator.agent_enabled must be off: the agent is a service of its own"
        raise Invalid(message, field="orchestrator.agent_enabled")
    for key in _LOCATION_KEYS:
        validate_location(str(setting_value(settings, key)))
    if has_old_names and not exists:
        # Its unit renames both files together: an old password belongs to the old mail server.
        text = found.config
    return ServerSettings(text, settings, has_old_names)


def _default_listeners(host: str, given: RawSettings) -> RawSettings:
    """Listen on all interfaces, also by IPv6 if that is how other machines reach this one."""
    hosts = (host, str(given.get("orchestrator.virtual_address", "")))
    wildcard = "[::]" if IPV6 in map(ip_family_of, hosts) else ALL_INTERFACES
    return {key: f"{wildcard}:{port}" for key, port in _DEFAULT_PORTS.items()}


def _render(values: RawSettings) -> str:
    document: dict[str, Any] = {}
    for key, raw in values.items():
        *sections, name = key.split(".")
        section = document
        for part in sections:
            section = section.setdefault(part, {})
        section[name] = list(raw) if isinstance(raw, tuple) else _plain_scalar(raw)
    lines = to_yaml(document, allow_unicode=True).splitlines(keepends=True)
    return _HEADER + "".join(_COMMENTS.get(line, "") + line for line in lines)


def _plain_scalar(text: str) -> str | int | bool:
    """Return a value that YAML writes as `text`, without quotes where people would omit them."""
    if text.isascii() and text.isdecimal() and not text.startswith("0"):
        return int(text)
    return {"true": True, "false": False}.get(text, text)


def _parse(text: str) -> RawSettings:
    with _as_file(text) as file:
        return {key: value.raw for key, value in read_file(file).given.items()}


def _load(layout: Layout, installation: Installation, text: str, variables: str) -> Settings:
    flags = [
        (key, value, _OPTION_OF_KEY[key]) for key, value in server_identity(installation).items()
    ]
    with _as_file(text) as file:
        try:
            return load(
                file=file, environment=parse_environment_file(variables), flags=flags
            ).settings
        except ConfigError as error:
            pattern = re.escape(str(file)) + ("" if path_exists(layout.settings) else r"(:\d+)?")
            origin = str(layout.settings) if path_exists(layout.settings) else "--set or --config"
            raise ConfigError([re.sub(pattern, origin, line) for line in error.problems]) from None


@contextmanager
def _as_file(text: str) -> Iterator[Path]:
    """Yield a file with a text. It is in memory, because settings can be secret."""
    with os.fdopen(create_memfd("config"), "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        yield Path(f"/proc/self/fd/{file.fileno()}")
