"""Messages at the start and stop of a server: warnings, its addresses, a first command."""

from __future__ import annotations

import os
import shlex
import sys
from typing import TYPE_CHECKING

import structlog

from decube.config.listeners import ListenerName, listener_tls_settings
from decube.config.warnings import collect_config_warnings
from decube.daemon.backends.postgres import POSITION_FILE
from decube.kit.banner import format_banner, own_command
from decube.kit.presence import path_exists
from decube.server_state import with_scheme

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.listeners import ListenerName
    from decube.config.load import LoadedSettings
    from decube.config.settings import Settings
    from decube.serving.node_info import NodeInfo

_log = structlog.get_logger("decube.daemon")


def log_warnings(
    loaded: LoadedSettings, data_directory: Path, *, was_primary: bool, is_access_controlled: bool
) -> None:
    """Log warnings about the settings, also where they differ from those of the previous start."""
    if not loaded.settings.orchestrator.enabled and path_exists(_kubeconfig(data_directory)):
        _log.warning(
            "this server has run the orchestrator, which is off now: its Kubernetes objects are"
            " kept, but not served",
            hint=f"start it with --orchestrator, or delete {_kubeconfig(data_directory)}",
            setting="orchestrator.enabled",
        )
    if loaded.settings.store.backend == "embedded" and path_exists(data_directory / POSITION_FILE):
        _log.warning(
            "this server has used PostgreSQL, but now serves its embedded store, which has none of"
            " the writes to that database",
            hint=f"set store.backend to postgres, or delete {data_directory / POSITION_FILE}",
            setting="store.backend",
        )
    if was_primary:
        _log.warning(
            "this data directory belongs to a primary, but its writes are not replicated now:"
            " set replication.role to primary if it has standbys, or if another server replaced it",
            setting="replication.role",
        )
    for warning in collect_config_warnings(loaded, is_access_controlled=is_access_controlled):
        _log.warning(warning.text, **warning.fields)


def _kubeconfig(data_directory: Path) -> Path:
    return data_directory / "kubernetes" / "kubeconfig"


def report_ready(info: NodeInfo, settings: Settings, data_directory: Path, store: str) -> None:
    """Report the listen addresses: as a banner on a terminal, otherwise as a log event."""
    if not sys.stdout.isatty():
        _log.info(
            "ready",
            node=info.node_id,
            version=info.version,
            rest=info.address,
            grpc=info.grpc_address,
            etcd=info.etcd_address,
            data_dir=str(data_directory),
            store=store,
            pid=os.getpid(),
            try_this=example_client_command(info, settings),
        )
        return
    rows = [
        *_web_page_rows(info),
        ("kubectl", _kubectl_hint(settings, data_directory)),
        ("REST", f"{with_scheme(info.address)}, described at /docs" if info.address else "off"),
        ("gRPC", info.grpc_address or "off"),
        ("etcd", info.etcd_address or "off"),
        ("Data", f"{data_directory} ({store})"),
    ]
    title = f"DeCube {info.version} is ready: {info.node_id}"
    sys.stdout.write(format_banner(title, rows, example_client_command(info, settings)) + "\n")
    sys.stdout.flush()


def _web_page_rows(info: NodeInfo) -> list[tuple[str, str]]:
    if not info.address:
        return []
    page = f"{with_scheme(info.address)}/"
    return [("Web page", page), ("", f"sign in with `{own_command()} login --web`")]


def _kubectl_hint(settings: Settings, data_directory: Path) -> str:
    if not settings.orchestrator.enabled:
        return f"off without --orchestrator; `{own_command()} dev` starts a whole cluster"
    return f"export KUBECONFIG={shlex.quote(str(_kubeconfig(data_directory)))}"


def log_stopping() -> None:
    """Log that the server stops after a signal."""
    _log.info("stopping: open requests can finish")


def example_client_command(info: NodeInfo, settings: Settings) -> str:
    """Return an example command for the startup message, with placeholders for TLS files."""
    if info.address:
        return f"curl{_client_tls_flags(settings, 'rest')} {with_scheme(info.address)}/health"
    files = _client_tls_flags(settings, "etcd")
    return f"etcdctl{files} --endpoints={info.etcd_address} endpoint status"


def _client_tls_flags(settings: Settings, name: ListenerName) -> str:
    """Return the TLS options of a client, which are the same for curl and etcdctl."""
    tls = listener_tls_settings(settings, name)
    if tls is None:
        return ""
    client_pair = " --cert CLIENT.pem --key CLIENT.key" if tls.client_auth == "require" else ""
    return f" --cacert CA.pem{client_pair}"
