"""The certificates of the listeners, read before anything is opened.

Listeners with the same files share one certificate, so that a problem is reported once. With
`security.issue_certificates` they get that of the Kubernetes API, as soon as the keyring is open.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from decube.config.listeners import (
    LISTENERS,
    listener_tls_settings,
    listeners_without_tls_files,
    requires_client_certificates,
)
from decube.kit.errors import Invalid
from decube.kit.exit_codes import ExitCode, StartFailure

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import datetime

    from decube.config.listeners import ListenerName, ListenerTls
    from decube.config.settings import Settings
    from decube.serving.certificate import ServerCertificate
    from decube.store.embedded import ListenerTls as CoreTls


class Certificates:
    """The certificates by listener. Without TLS there are none."""

    def __init__(self, by_listener: Mapping[ListenerName, ServerCertificate]) -> None:
        self._by_listener = by_listener

    @property
    def by_listener(self) -> Mapping[ListenerName, ServerCertificate]:
        """All certificates, by listener name."""
        return self._by_listener

    def for_listener(self, name: ListenerName) -> ServerCertificate | None:
        """Return the certificate of a listener, None without TLS."""
        return self._by_listener.get(name)

    def use_issued(self, issued: ListenerTls, settings: Settings, now: datetime) -> None:
        """Serve the files that the orchestrator has issued on all listeners. Raises `Invalid`."""
        from decube.serving.certificate import ServerCertificate  # noqa: PLC0415 - TLS only

        # REST does not ask for a certificate, because browsers would prompt their users for one.
        public = ServerCertificate(replace(issued, ca=None, client_auth="none"), now)
        is_required = requires_client_certificates(settings, "etcd")
        etcd = replace(issued, client_auth="require") if is_required else issued
        without_files = listeners_without_tls_files(settings)
        self._by_listener = {
            name: ServerCertificate(etcd, now) if name == "etcd" else public
            for name in LISTENERS
            if name not in without_files
        }


def read_certificates(settings: Settings, now: datetime) -> Certificates:
    """Load and validate the certificates of all enabled listeners. Raises `StartFailure`."""
    if not settings.security.tls_enabled:
        return Certificates({})
    from decube.serving.certificate import ServerCertificate  # noqa: PLC0415 - TLS only

    without_files = listeners_without_tls_files(settings)
    shared: dict[ListenerTls, ServerCertificate] = {}
    by_listener: dict[ListenerName, ServerCertificate] = {}
    for name in LISTENERS:
        tls = listener_tls_settings(settings, name)
        if tls is None or name in without_files:
            continue
        try:
            if tls not in shared:
                shared[tls] = ServerCertificate(tls, now)
            if name in ("rest", "grpc"):
                shared[tls].http_tls()
            if name == "peer" or (name == "etcd" and settings.store.has_front_end):
                _validate_client_usage(shared[tls])
        except Invalid as error:
            raise certificate_failure(error) from error
        by_listener[name] = shared[tls]
    return Certificates(by_listener)


def _validate_client_usage(certificate: ServerCertificate) -> None:
    """Reject a certificate without client authentication usage, which peers require."""
    tls = certificate.tls
    if tls.client_auth == "require" and not certificate.material.leaf.allows_client_auth:
        raise Invalid(
            f"{tls.certificate.key}: {tls.certificate.path}: the certificate is for servers only, "
            "but this server is also a client of its peers: issue one for both, with "
            "`decube certs issue --name NAME --host HOST --client`",
            field=tls.certificate.key,
        )


def core_tls(settings: Settings, tls: ListenerTls | None) -> CoreTls | None:
    """Return the TLS options of a listener in the Rust core, which reads the files itself."""
    if tls is None:
        return None
    from decube.store.embedded import ListenerTls as CoreTls  # noqa: PLC0415 - not on `etcd`

    return CoreTls(
        cert_file=tls.certificate.path,
        key_file=tls.private_key.path,
        ca_file=tls.ca.path if tls.ca else None,
        client_auth=tls.client_auth,
        reload_interval_s=settings.security.reload_interval.seconds,
        handshake_timeout_s=settings.security.handshake_timeout.seconds,
    )


def certificate_failure(error: Invalid) -> StartFailure:
    """Return the `StartFailure` for an invalid certificate."""
    return StartFailure(
        error.message,
        ExitCode.CERTIFICATE_UNUSABLE,
        hint="`decube certs inspect FILE` prints the contents of a file; `decube certs issue "
        "--name NAME --host HOST` creates a new pair",
    )
