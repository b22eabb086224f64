"""Warnings about valid settings that are dangerous, or probably a mistake.

`decube config check` prints them and still succeeds, because the settings can be intended, for
example on a protected network. `decube up` logs them at each start.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.config.clusters import is_joinable_on_postgres
from decube.config.keys import keys, setting_value
from decube.config.listeners import configured_addresses, requires_client_certificates
from decube.config.replication import describe_unused_peers, unused_peers
from decube.config.store_addresses import store_addresses
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.config.load import LoadedSettings
    from decube.config.settings import Settings


_ACCESS_CONTROL_HINT: Final = "`decube access init` lets only known users in"


@dataclass(frozen=True, slots=True)
class ConfigWarning:
    """A warning about the settings, with structured `fields` for the log."""

    text: str
    fields: Mapping[str, object] = field(default_factory=dict)

    def __str__(self) -> str:
        """Return the message followed by its fields."""
        values = (_format_field(value) for value in self.fields.values())
        return f"{self.text}: {'; '.join(values)}" if self.fields else self.text


def collect_config_warnings(
    loaded: LoadedSettings, *, is_access_controlled: bool = False
) -> list[ConfigWarning]:
    """Return all warnings about the settings."""
    settings = loaded.settings
    is_access_controlled = is_access_controlled or settings.access.required
    exposed = _warn_exposed_listeners(settings, is_access_controlled=is_access_controlled)
    warnings = [
        *_warn_ineffective_settings(loaded),
        *exposed,
        *_warn_unauthenticated_etcd(settings),
        *_warn_unreachable_advertised_host(settings),
        *_warn_padded_secrets(settings),
        *_warn_empty_signing_key(settings),
        *_warn_missing_snapshot_directory(settings),
        *_warn_kept_defaults(loaded, is_access_controlled=is_access_controlled),
    ]
    if peers := unused_peers(settings):
        text, hint = describe_unused_peers(peers)
        warnings.append(ConfigWarning(text, {"hint": hint}))
    if settings.api.rest.enabled and "*" in settings.api.rest.cors_origins:
        text = "every web page that a user on this network opens can call the REST API"
        warnings.append(ConfigWarning(text, {"setting": "api.rest.cors_origins"}))
    if settings.access.insecure_open_routes:
        text = "every client of this server can take over its Kubernetes cluster and its jobs"
        hint = "give scripts a token, and remove the setting: see `decube manual access`"
        warnings.append(
            ConfigWarning(text, {"setting": "access.insecure_open_routes", "hint": hint})
        )
    if settings.store.backend == "etcd":
        text = "with the backend etcd this server has no etcd API: clients use the endpoints"
        warnings.append(ConfigWarning(text, {"endpoints": list(settings.store.endpoints)}))
    is_reachable = settings.node.advertise_address or is_joinable_on_postgres(settings)
    if settings.store.has_front_end and not is_reachable:
        warnings += _warn_unreachable_server(settings)
    return warnings


def _warn_kept_defaults(
    loaded: LoadedSettings, *, is_access_controlled: bool
) -> Iterator[ConfigWarning]:
    for kept in loaded.kept_defaults:
        if is_access_controlled or not kept.needs_access_control:
            text = f"{kept.risk}, because an upgrade has kept the earlier default"
            hint = f"{kept.remedy}; see `decube manual upgrade#changed-defaults`"
            yield ConfigWarning(text, {"setting": kept.key, "hint": hint})


def _warn_unauthenticated_etcd(settings: Settings) -> Iterator[ConfigWarning]:
    """Warn if the orchestrator's data is in an etcd that anonymous clients can write to."""
    store = settings.store
    if not settings.orchestrator.enabled or store.backend not in ("cluster", "etcd"):
        return
    requires_certificates = requires_client_certificates(settings, "etcd")
    if not (requires_certificates or store.cert_file or store.username):
        text = "every client that reaches etcd can take over the Kubernetes cluster"
        hint = "let etcd require client certificates: see `decube manual tls`"
        yield ConfigWarning(text, {"setting": "store.backend", "hint": hint})


def _warn_missing_snapshot_directory(settings: Settings) -> Iterator[ConfigWarning]:
    """Warn if a cluster lacks its directory. It creates none, because a disk may be unmounted."""
    location = settings.snapshot.location
    if settings.store.backend != "cluster" or not location or "://" in location:
        return
    try:
        Path(location).expanduser().stat()
    except FileNotFoundError:
        text = "the directory of snapshot.location does not exist"
        hint = "mount or create it: a new cluster waits for it, and backups fail without it"
        yield ConfigWarning(text, {"path": location, "hint": hint})
    except OSError, RuntimeError:
        return  # The server can run as another user.


def _warn_unreachable_server(settings: Settings) -> Iterator[ConfigWarning]:
    """Warn if other servers of a shared store cannot forward writes to this one."""
    listening = settings.node.listen_address
    clusters = store_addresses(settings)
    if listening.is_loopback and not all(cluster.is_loopback for cluster in clusters):
        text = "servers on other machines cannot reach this one, which has to write for them"
        yield ConfigWarning(text, {"setting": "node.listen_address", "address": str(listening)})


def _warn_unreachable_advertised_host(settings: Settings) -> Iterator[ConfigWarning]:
    """Warn if a host is advertised although no listener accepts other machines."""
    host, listeners = settings.node.advertise_host, configured_addresses(settings).values()
    if not host or Address(host, 0).is_loopback:
        return
    if all(address.is_loopback for _, address in listeners):
        text = "other machines cannot reach node.advertise_host: all listeners are on loopback"
        hint = "listen on an address of that host, or remove the setting"
        addresses = {key: str(address) for key, address in listeners}
        yield ConfigWarning(text, {"listeners": addresses, "hint": hint})


def _warn_ineffective_settings(loaded: LoadedSettings) -> Iterator[ConfigWarning]:
    by_reason: dict[str, list[str]] = {}
    for key in loaded.ineffective_keys():
        by_reason.setdefault(str(key.no_effect), []).append(key.path)
    if by_reason:
        yield ConfigWarning("these settings have no effect", {"settings": by_reason})


def _warn_exposed_listeners(
    settings: Settings, *, is_access_controlled: bool
) -> Iterator[ConfigWarning]:
    """Warn about listeners that other machines can reach without authentication or TLS."""
    unchecked, unencrypted = {}, {}
    for name, (key, address) in configured_addresses(settings).items():
        if name in ("peer", "kubernetes"):
            continue  # they authenticate all clients
        if address.is_loopback:
            continue
        if is_access_controlled and name in ("rest", "grpc"):
            if not settings.security.has_tls:
                unencrypted[key] = str(address)
        elif not requires_client_certificates(settings, name):
            unchecked[key] = str(address)
    if unchecked:
        missing = "authentication" if settings.security.has_tls else "TLS or authentication"
        text = f"other machines can read and change everything without {missing}"
        hint = {} if is_access_controlled else {"hint": _ACCESS_CONTROL_HINT}
        yield ConfigWarning(text, {"listeners": unchecked, **hint})
    if unencrypted:
        text = "tokens of users travel between machines without encryption"
        yield ConfigWarning(
            text, {"listeners": unencrypted, "hint": "`decube manual tls` describes TLS"}
        )


def _warn_padded_secrets(settings: Settings) -> Iterator[ConfigWarning]:
    """Warn about secrets with surrounding white space or quotes, a likely paste error."""
    for key in keys().values():
        value = str(setting_value(settings, key.path)) if key.secret else ""
        if value != value.strip():
            text = "the secret begins or ends with white space, which counts as a part of it"
            yield ConfigWarning(text, {"setting": key.path})
        elif len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
            text = "the secret has quotation marks around it, which count as a part of it"
            yield ConfigWarning(text, {"setting": key.path})


def _warn_empty_signing_key(settings: Settings) -> Iterator[ConfigWarning]:
    if settings.notifications.signing_secret == "whsec_":  # noqa: S105 - only the prefix
        text = "webhooks are not signed, because there is no key after whsec_"
        hint = "append the output of `openssl rand -base64 32`"
        yield ConfigWarning(text, {"setting": "notifications.signing_secret", "hint": hint})


def _format_field(value: object) -> str:
    if isinstance(value, dict):
        return "; ".join(
            f"{', '.join(detail)} ({name})" if isinstance(detail, list) else f"{name} ({detail})"
            for name, detail in value.items()
        )
    return ", ".join(value) if isinstance(value, list) else str(value)
