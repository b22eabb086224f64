"""The TLS settings of clients, and the errors of failed handshakes."""

from dataclasses import dataclass
from typing import TYPE_CHECKING
lazy from pathlib import Path

from decube.kit.errors import DecubeError, Invalid, Unavailable, system_reason

if TYPE_CHECKING:
    import ssl


@dataclass(frozen=True, kw_only=True)
class ClientTls:
    """The optional CA, client certificate and key, from `--cacert`, `--cert` and `--key`."""

    cacert: Path | None = None
    cert: Path | None = None
    key_file: Path | None = None

    @property
    def is_given(self) -> bool:
        """Whether a certificate was given, which selects TLS."""
        return bool(self.cacert or self.cert or self.key_file)

    def context(self) -> ssl.SSLContext:
        """Return the TLS context for connections. Raises `Invalid`."""
        from decube.kit.crypto.pem import (  # noqa: PLC0415 - only with TLS
            client_context_from_file,
            load_key_pair,
        )

        if bool(self.cert) != bool(self.key_file):
            missing = "key" if self.cert else "cert"
            raise Invalid(
                f"a client certificate needs --cert and --key: --{missing} is missing",
                field=missing,
            )
        for field, path in (("cacert", self.cacert), ("cert", self.cert), ("key", self.key_file)):
            if path:
                _validate_pem_file(field, path)
        try:
            context = client_context_from_file(self.cacert)
        except OSError as error:
            raise _unusable_file_error("cacert", self.cacert, error) from error
        if self.cert and self.key_file:
            try:
                load_key_pair(context, self.cert, self.key_file)
            except OSError as error:
                raise _unusable_file_error("cert", self.cert, error) from error
        return context


def insecure_tls_context() -> ssl.SSLContext:
    """Return a context that accepts any server certificate, like Go's `InsecureSkipVerify`."""
    import ssl  # noqa: PLC0415 - only with TLS

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def handshake_error(address: str, error: ssl.SSLError) -> DecubeError:
    """Return the error for a failed TLS handshake, with a hint."""
    import ssl  # noqa: PLC0415 - only with TLS

    if isinstance(error, ssl.SSLCertVerificationError):
        return Unavailable(
            f"{address} is not trusted: {error.verify_message}",
            hint="--cacert or DECUBE_CACERT gives the CA that signed its certificate; "
            "`decube certs inspect HOST:PORT` shows its certificate",
        )
    reason = (error.reason or str(error)).lower().replace("_", " ")
    if reason == "wrong version number":
        return Unavailable(f"{address} does not use TLS", hint="write http:// instead of https://")
    if "alert" in reason and ("certificate" in reason or "unknown ca" in reason):
        return Unavailable(
            f"{address} does not accept this client: {reason}",
            hint="--cert and --key, or DECUBE_CERT and DECUBE_KEY, give a certificate that it "
            "trusts",
        )
    return Unavailable(f"TLS with {address} failed: {reason}")


def _validate_pem_file(field: str, path: Path) -> None:
    """Raise `Invalid` with a clear message for a file that OpenSSL would reject obscurely."""
    from decube.kit.crypto.pem import read_pem  # noqa: PLC0415 - only with TLS

    try:
        content = read_pem(path)
    except OSError as error:
        raise _unusable_file_error(field, path, error) from error
    expected = "private key" if field == "key" else "certificate"
    if b"-----BEGIN" not in content:
        reason = f"it is not a {expected} in PEM format"
    elif expected.upper().encode() not in content:
        reason = f"it does not contain a {expected}"
    elif field == "key" and b"ENCRYPTED" in content:
        reason = "it has a passphrase: remove it with `openssl pkey -in KEY -out NEW`"
    else:
        return
    raise Invalid(f"--{field} {path} cannot be used: {reason}", field=field)


def _unusable_file_error(field: str, path: Path | None, error: OSError) -> Invalid:
    import ssl  # noqa: PLC0415 - only with TLS

    if isinstance(error, ssl.SSLError):
        reason = (error.reason or str(error)).lower().replace("_", " ")
    else:
        reason = system_reason(error)
    return Invalid(f"--{field} {path} cannot be used: {reason}", field=field)
