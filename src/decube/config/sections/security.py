"""Section `security`: TLS of the listeners."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from decube.config.sections.base import Section, path_setting
from decube.kit.durations import Duration, parse_duration


class ListenerSecurity(Section, frozen=True, kw_only=True):
    """Values of one listener that override the keys of `security` with the same names."""

    cert_file: Annotated[str, path_setting("Its certificate. It needs `key_file`.")] = ""
    key_file: Annotated[str, path_setting("Private key of that certificate.")] = ""
    ca_file: Annotated[str, path_setting("CAs of its clients.")] = ""
    client_auth: Annotated[
        Literal["auto", "none", "request", "require"],
        Meta(
            description="As `security.client_auth`. `auto`: the value there, or `require` if this "
            "listener has its own `ca_file`. The gRPC listener does not support `request`."
        ),
    ] = "auto"


class SecurityListeners(Section, frozen=True, kw_only=True):
    """Per-listener overrides of the TLS settings."""

    rest: ListenerSecurity = ListenerSecurity()
    grpc: ListenerSecurity = ListenerSecurity()
    etcd: ListenerSecurity = ListenerSecurity()
    peer: ListenerSecurity = ListenerSecurity()


class SecuritySettings(Section, frozen=True, kw_only=True):
    """TLS: one certificate for all listeners, or one for each. See `decube manual tls`."""

    tls_enabled: Annotated[
        bool, Meta(description="Whether all listeners use TLS (1.2 and above).")
    ] = False
    issue_certificates: Annotated[
        bool,
        Meta(
            description="Whether all listeners use TLS with a certificate that the server issues "
            "and renews from the orchestrator's CA, instead of the files in this section."
        ),
    ] = False
    cert_file: Annotated[
        str,
        path_setting(
            "Certificate (PEM) of the listeners, followed by its intermediate certificates."
        ),
    ] = ""
    key_file: Annotated[
        str, path_setting("Private key (PEM, without a passphrase) of the certificate.")
    ] = ""
    ca_file: Annotated[str, path_setting("CAs (PEM) whose client certificates are accepted.")] = ""
    client_auth: Annotated[
        Literal["auto", "none", "request", "require"],
        Meta(
            description="Whether clients need a certificate of `ca_file`. `request`: a certificate "
            "is optional, but must be valid. `auto`: `require` with a `ca_file`, else `none`."
        ),
    ] = "auto"
    reload_interval: Annotated[
        Duration,
        Meta(description="Interval at which changed files are loaded, for new connections."),
    ] = parse_duration("5s")
    handshake_timeout: Annotated[Duration, Meta(description="Time limit of a TLS handshake.")] = (
        parse_duration("15s")
    )
    listeners: SecurityListeners = SecurityListeners()

    @property
    def has_tls(self) -> bool:
        """Whether the listeners use TLS, with certificates of the operator or of the server."""
        return self.tls_enabled or self.issue_certificates
