"""Reads secrets from the KV engine of Vault or OpenBao, in versions 1 and 2.

Only the server's settings name the address and the credentials. A path is written as for
`vault kv get`, and like that command this asks Vault for the mount and its version first.
Redirects are not followed. Errors become the reason of a run, so they never quote a response.
"""

from __future__ import annotations

import asyncio
import ssl
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.crypto.trust import client_context
from decube.kit.errors import Invalid, NotFound, Unavailable, system_reason
from decube.kit.http.outgoing import OutgoingResponse, send_request
from decube.kit.text import decode
from decube.model.vault_paths import is_below, paths_of

if TYPE_CHECKING:
    from decube.config.sections.jobs import VaultSettings

TIMEOUT_S: Final = 5.0
"""For a whole read with its retries. An executor's request for work waits for it."""
_TRIES_MAX: Final = 3
_BACKOFF: Final = BackoffPolicy(initial_s=0.1, max_s=0.5)
_RESPONSE_BYTES_MAX: Final = 2 << 20
Fields = dict[str, msgspec.Raw]


class VaultUnavailable(Unavailable):
    """Vault cannot be used now, whatever the path is."""


class _Data[T](msgspec.Struct):
    data: T


class _Mount(msgspec.Struct):
    path: str
    type: str
    options: dict[str, str] | None = None


class _Token(msgspec.Struct):
    client_token: str


class _Login(msgspec.Struct):
    auth: _Token


def validate_allowed_path(settings: VaultSettings, namespace: str, path: str) -> None:
    """Raise `Invalid` unless the jobs of a namespace may read a path."""
    if not settings.address:
        raise Invalid("this server has no Vault: an administrator sets jobs.vault.address")
    allowed = paths_of(namespace, settings.namespace_paths if namespace else settings.global_paths)
    if not is_below(path, allowed):
        jobs = f"the jobs of namespace {namespace}" if namespace else "global jobs"
        setting = "jobs.vault." + ("namespace_paths" if namespace else "global_paths")
        paths = f"only below {', '.join(allowed)}" if allowed else "no path"
        raise Invalid(f"{jobs} may read {paths}: see the setting {setting}")


class VaultClient:
    """A client of the server's Vault. It keeps the token of an AppRole until that is rejected."""

    def __init__(self, settings: VaultSettings) -> None:
        self._settings = settings
        self._login_token = ""
        self._tls: ssl.SSLContext | None = None

    async def read(self, namespace: str, path: str) -> dict[str, str]:
        """Return the fields at a path. Raises `Invalid`, `NotFound` and `VaultUnavailable`."""
        validate_allowed_path(self._settings, namespace, path)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                fields = await self._read_with_retries(path)
            return {key: _text_of(raw) for key, raw in fields.items() if bytes(raw) != b"null"}
        except TimeoutError as error:
            raise VaultUnavailable(f"Vault did not respond in {TIMEOUT_S:g} s") from error
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise NotFound("the response is not that of Vault's KV API") from None

    async def _read_with_retries(self, path: str) -> Fields:
        backoff = Backoff(_BACKOFF)
        for _ in range(_TRIES_MAX - 1):
            try:
                return await self._read(path)
            except VaultUnavailable:
                await backoff.pause()
        return await self._read(path)

    async def _read(self, path: str) -> Fields:
        found = await self._get(f"sys/internal/ui/mounts/{path}")
        mount = msgspec.json.decode(found, type=_Data[_Mount]).data
        # Other engines act on a read: they create credentials, for example.
        if mount.type not in ("kv", "generic") or not path.startswith(mount.path):
            raise NotFound("it is not a secret in a KV engine")
        if (mount.options or {}).get("version") != "2":
            return msgspec.json.decode(await self._get(path), type=_Data[Fields]).data
        found = await self._get(f"{mount.path}data/{path.removeprefix(mount.path)}")
        return msgspec.json.decode(found, type=_Data[_Data[Fields]]).data.data

    async def _get(self, path: str) -> bytes:
        is_old_token = bool(self._login_token)
        response = await self._send("GET", path, await self._token())
        if response.status == HTTPStatus.FORBIDDEN and is_old_token:
            self._login_token = ""
            response = await self._send("GET", path, await self._token())
        if response.status == HTTPStatus.NOT_FOUND:
            raise NotFound("it does not exist: write the path as for `vault kv get`, without data/")
        if response.status == HTTPStatus.FORBIDDEN:
            raise NotFound(
                "Vault denies it: check the path, and the policy and lifetime of the server's token"
            )
        return _body_of(response)

    async def _token(self) -> str:
        settings = self._settings
        if not settings.role_id:
            return await _read_credential(settings.token_file, "token_file")
        if not self._login_token:
            secret_id = await _read_credential(settings.secret_id_file, "secret_id_file")
            body = msgspec.json.encode({"role_id": settings.role_id, "secret_id": secret_id})
            response = await self._send("POST", "auth/approle/login", "", body)
            if response.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN):
                # Not retried: Vault locks a role after a few failed logins.
                raise NotFound("Vault rejects jobs.vault.role_id or jobs.vault.secret_id_file")
            login = msgspec.json.decode(_body_of(response), type=_Login)
            self._login_token = login.auth.client_token
        return self._login_token

    async def _send(
        self, method: str, path: str, token: str, body: bytes | None = None
    ) -> OutgoingResponse:
        settings = self._settings
        headers = {"X-Vault-Token": token, "X-Vault-Namespace": settings.namespace}
        try:
            return await send_request(
                method,
                f"{settings.address}/v1/{path}",
                headers={name: value for name, value in headers.items() if value},
                body=body,
                tls=await self._tls_context(),
                timeout_s=TIMEOUT_S,
                bytes_max=_RESPONSE_BYTES_MAX,
            )
        except ssl.SSLError as error:
            self._tls = None  # the file may get the right CA
            raise VaultUnavailable(
                f"Vault has no valid TLS ({error.reason}): check jobs.vault.ca_file"
            ) from error
        except OSError as error:
            reason = system_reason(error) if error.strerror else str(error)
            raise VaultUnavailable(f"cannot reach {settings.address}: {reason}") from error
        except ValueError as error:
            raise NotFound(f"cannot read it: {error}") from error

    async def _tls_context(self) -> ssl.SSLContext | None:
        if self._tls is None and self._settings.address.startswith("https:"):
            ca_file = Path(self._settings.ca_file) if self._settings.ca_file else None
            try:
                self._tls = await asyncio.to_thread(client_context, ca_file=ca_file)
            except OSError as error:
                raise VaultUnavailable("cannot read a CA from jobs.vault.ca_file") from error
        return self._tls


def _body_of(response: OutgoingResponse) -> bytes:
    if response.status == HTTPStatus.SERVICE_UNAVAILABLE:
        raise VaultUnavailable("Vault is sealed, or has no active server")
    if response.status != HTTPStatus.OK:
        raise VaultUnavailable(f"Vault responded with status {response.status}")
    return response.body


def _text_of(raw: msgspec.Raw) -> str:
    """Return a string's text, and the JSON of any other value."""
    text = bytes(raw).decode()
    return msgspec.json.decode(raw, type=str) if text.startswith('"') else text


async def _read_credential(file: str, setting: str) -> str:
    """Read a file each time, because Vault Agent replaces it."""
    if not file:
        raise VaultUnavailable(f"the server has no credentials: set jobs.vault.{setting}")
    try:
        return decode(await asyncio.to_thread(Path(file).read_bytes)).strip()
    except (OSError, ValueError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else "it is not text"
        raise VaultUnavailable(f"cannot read jobs.vault.{setting}: {reason}") from None
