"""Runs the credential plugin of a kubeconfig, like client-go's `plugin/pkg/client/auth/exec`.

The plugin returns a token, a client certificate, or both. They are kept until they expire or the
server rejects them. Requests that wait together share one run.
"""

from __future__ import annotations

import asyncio
import os
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from decube.client.kubernetes.credentials import validate_token
from decube.client.kubernetes.kubeconfig_entries import Entry, parse_json_or_yaml
from decube.client.kubernetes.kubeconfig_file import encode_pem_data
from decube.kit.clock import Clock, SystemClock
from decube.kit.crypto.pem import load_pem_pair
from decube.kit.errors import Unavailable, system_reason
from decube.kit.text import decode

if TYPE_CHECKING:
    import ssl

ATTENDED_S_MAX: Final = 600.0
"""A user may have to sign in with a browser."""
UNATTENDED_S_MAX: Final = 60.0
OUTPUT_BYTES_MAX: Final = 1 << 20
_REASON_LENGTH_MAX: Final = 500
_GROUP: Final = "client.authentication.k8s.io"
_VERSIONS: Final = (f"{_GROUP}/v1", f"{_GROUP}/v1beta1", f"{_GROUP}/v1alpha1")
_HINT: Final = "run it by hand, with the `args` and `env` of `exec` in the kubeconfig"
_CLOCK: Final = SystemClock()


class _Variable(msgspec.Struct):
    name: str
    value: str | None = None


class _ExecConfig(msgspec.Struct, rename="camel"):
    command: str
    api_version: str
    args: list[str] | None = None
    env: list[_Variable] | None = None
    install_hint: str | None = None
    provide_cluster_info: bool | None = None
    interactive_mode: Literal["Never", "IfAvailable", "Always", ""] | None = None


class _Status(msgspec.Struct, rename="camel"):
    token: str | None = None
    client_certificate_data: str | None = None
    client_key_data: str | None = None
    expiration_timestamp: object = None


class _ExecCredential(msgspec.Struct, rename="camel"):
    status: _Status


class ExecPlugin:
    """A `CredentialSource`. Only if it `is_attended` may the plugin use the terminal."""

    runs_program = True

    def __init__(
        self,
        user: Entry,
        cluster: Entry,
        tls: ssl.SSLContext | None,
        *,
        is_attended: bool,
        clock: Clock = _CLOCK,
    ) -> None:
        """Validate the user's `exec`. Raises `ValueError` and `OSError`."""
        try:
            config = msgspec.convert(user.fields["exec"], _ExecConfig)
        except msgspec.ValidationError as error:
            raise ValueError(f"`exec` of its user is not valid: {error}") from error
        if config.api_version not in _VERSIONS:
            raise ValueError(f"`exec` of its user needs the apiVersion {_VERSIONS[0]}")
        self._config = config
        self._program = config.command
        if os.sep in config.command:
            self._program = str(Path.cwd() / user.path(config.command))
        self._cluster = _cluster_info(cluster) if config.provide_cluster_info else {}
        self._tls = tls
        self._is_attended = is_attended
        self._clock = clock
        self._lock = asyncio.Lock()
        self._header: str | None = None
        self._expires_at: datetime | None = None
        self._runs = 0

    async def authorization(self) -> str:
        """Return the header; a certificate goes into the TLS context. Raises `Unavailable`."""
        runs = self._runs
        async with self._lock:
            is_expired = self._expires_at is not None and self._expires_at <= self._clock.now()
            if self._header is None or (is_expired and runs == self._runs):
                self._header = self._apply(await self._run())
                self._runs += 1
            return self._header

    def defer_until_rejected(self) -> None:
        """Send no header until the server responds with 401: the user has a certificate."""
        self._header = ""

    def invalidate(self, rejected: str) -> None:
        """Run the plugin for the next request, unless it has replaced this header already."""
        if rejected == self._header:
            self._header = None

    async def _run(self) -> bytes:
        config = self._config
        has_terminal = self._is_attended and os.isatty(0)
        if config.interactive_mode == "Always" and self._is_attended and not has_terminal:
            raise self._error("needs a terminal, as its interactiveMode is Always")
        is_interactive = has_terminal and config.interactive_mode != "Never"
        try:
            process = await asyncio.create_subprocess_exec(
                self._program,
                *config.args or (),
                env=self._environment(is_interactive=is_interactive),
                stdin=None if is_interactive else DEVNULL,
                stdout=PIPE,
                stderr=None if self._is_attended else PIPE,
            )
        except (OSError, ValueError) as error:
            reason = system_reason(error) if isinstance(error, OSError) else str(error)
            raise self._error(f"cannot be run: {reason}", config.install_hint) from error
        limit_s = ATTENDED_S_MAX if self._is_attended else UNATTENDED_S_MAX
        try:
            async with asyncio.timeout(limit_s):
                output, errors = await asyncio.gather(_read(process.stdout), _read(process.stderr))
                await process.wait()
        except TimeoutError as error:
            raise self._error(f"has not ended within {limit_s:.0f} s") from error
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    process.kill()
                with suppress(TimeoutError):  # its children may hold the pipes
                    await asyncio.wait_for(process.wait(), 1)
        if process.returncode:
            reason = " ".join(errors.decode(errors="replace").split())[-_REASON_LENGTH_MAX:]
            raise self._error(f"failed with exit code {process.returncode}: {reason}".rstrip(": "))
        return output

    def _environment(self, *, is_interactive: bool) -> dict[str, str]:
        spec = {"interactive": is_interactive, **self._cluster}
        request = {"kind": "ExecCredential", "apiVersion": self._config.api_version, "spec": spec}
        return {
            **os.environ,
            **{variable.name: variable.value or "" for variable in self._config.env or ()},
            "KUBERNETES_EXEC_INFO": msgspec.json.encode(request).decode(),
        }

    def _apply(self, output: bytes) -> str:
        """Use the plugin's output, and return the header. Errors do not quote it: it is secret."""
        try:
            credential = msgspec.convert(parse_json_or_yaml(decode(output)), _ExecCredential)
            status, token = credential.status, validate_token(credential.status.token or "")
        except ValueError:
            raise self._error("did not print an ExecCredential with a valid status") from None
        certificate, key = status.client_certificate_data, status.client_key_data
        if bool(certificate) != bool(key) or not (token or key):
            raise self._error("returned neither a token nor a certificate with its key")
        if certificate and key and self._tls is not None:
            try:
                load_pem_pair(self._tls, certificate.encode(), key.encode())
            except OSError as error:
                raise self._error(f"returned an invalid certificate or key: {error}") from error
        self._expires_at = _parse_expiry(status.expiration_timestamp)
        return token and f"Bearer {token}"

    def _error(self, reason: str, hint: str | None = None) -> Unavailable:
        message = f"the credential plugin {self._config.command} {reason}"
        return Unavailable(message, hint=" ".join((hint or _HINT).split()))


def _parse_expiry(timestamp: object) -> datetime | None:
    """Without a valid time, credentials are kept until the server rejects them."""
    try:
        return msgspec.convert(timestamp, datetime).astimezone()
    except ValueError, OverflowError:
        return None


async def _read(pipe: asyncio.StreamReader | None) -> bytes:
    """Read a pipe to its end, and return its beginning."""
    content = bytearray()
    while pipe is not None and (chunk := await pipe.read(OUTPUT_BYTES_MAX)):
        content += chunk[: OUTPUT_BYTES_MAX - len(content)]
    return bytes(content)


def _cluster_info(cluster: Entry) -> dict[str, object]:
    """Return the `spec.cluster` of `provideClusterInfo`."""
    fields: dict[str, object] = {
        **{name: cluster.text(name) for name in ("server", "tls-server-name", "proxy-url")},
        **{
            name: cluster.flag(name) for name in ("insecure-skip-tls-verify", "disable-compression")
        },
        "certificate-authority-data": encode_pem_data(cluster.pem("certificate-authority")),
    }
    extensions = {item.get("name"): item for item in cluster.fields.get("extensions") or ()}
    config = extensions.get(f"{_GROUP}/exec", {}).get("extension")
    return {
        "cluster": {name: value for name, value in fields.items() if value} | {"config": config}
    }
