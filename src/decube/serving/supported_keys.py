"""Finds keys that earlier releases accepted on the REST and gRPC ports, and rustls does not.

`decube config check` and `decube upgrade` name them while the old server still runs. Missing or
otherwise wrong files are left to the start: a configuration is often checked on another machine.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from decube.config.listeners import listener_tls_settings, listeners_without_tls_files
from decube.kit.clock import SystemClock
from decube.kit.crypto.certificates import certificate_info, read_certificates
from decube.kit.errors import Invalid
from decube.serving.certificate import ServerCertificate

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.config.settings import Settings


def check_supported_keys(settings: Settings) -> list[str]:
    """Raise `Invalid` for a key with which a server cannot start; return warnings about CAs."""
    warnings = []
    for certificate in _readable_certificates(settings):
        tls, material = certificate.tls, certificate.material
        try:
            certificate.http_tls()
        except Invalid as error:
            raise Invalid(
                f"{error.message} (the key is {material.leaf.key})",
                field=error.field,
                hint="replace the pair by one with a P-256, P-384, P-521 or Ed25519 key, or an RSA "
                "key of 2048 to 8192 bits: `decube certs issue --name NAME --host HOST`",
            ) from error
        if tls.ca is not None and material.ca_pem:
            warnings += [
                f"{tls.ca.key}: {tls.ca.path}: the CA {ca.subject} has an Ed448 key, so its "
                "clients cannot connect: give them certificates of another CA"
                for ca in map(certificate_info, read_certificates(material.ca_pem))
                if ca.key == "Ed448"
            ]
    return list(dict.fromkeys(warnings))


def _readable_certificates(settings: Settings) -> Iterator[ServerCertificate]:
    for name in ("rest", "grpc"):
        tls = listener_tls_settings(settings, name)
        if tls is not None and name not in listeners_without_tls_files(settings):
            with suppress(Invalid):
                yield ServerCertificate(tls, SystemClock().now())
