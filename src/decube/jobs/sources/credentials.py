"""Validates how a source authenticates itself and its host. Errors never contain a credential."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from decube.jobs.sources.urls import parse_git_url
from decube.kit.crypto.trust import client_context
from decube.kit.errors import Invalid
from decube.kit.text import BYTE_ORDER_MARK

if TYPE_CHECKING:
    from decube.jobs.sources.types import SourceSettings

_LENGTH_MAX: Final = 16 << 10
_FIELDS_OF_KNOWN_HOST: Final = 3


def normalize_text(text: str) -> str:
    """Return a key or a list of hosts as OpenSSH reads it: no BOM, and LF after each line."""
    lines = text.removeprefix(BYTE_ORDER_MARK).strip().splitlines()
    return "".join(f"{line}\n" for line in lines)


def select_credential(settings: SourceSettings, token: str, ssh_key: str) -> str:
    """Return the one of a token and a key that fits the URL, or "". Raises `Invalid`."""
    url = parse_git_url(settings.url)
    given = {"token": token, "ssh_key": ssh_key}
    given |= {name: getattr(settings, name) for name in ("username", "ca", "known_hosts")}
    unused = ("token", "username", "ca") if url.scheme == "ssh" else ("ssh_key", "known_hosts")
    for field in unused:
        if given[field]:
            raise Invalid(f"{field} has no use with a URL for {url.scheme}", field=field)
    if url.scheme == "ssh":
        _validate_known_hosts(settings.known_hosts)
        return _validated_key(normalize_text(ssh_key))
    if settings.ca:
        try:
            client_context(settings.ca)
        except (OSError, ValueError) as error:
            raise Invalid("ca has no certificate in PEM format", field="ca") from error
    token = token.removeprefix(BYTE_ORDER_MARK).strip()
    if len(token) > _LENGTH_MAX or not token.isprintable():
        raise Invalid(f"token is not one line of up to {_LENGTH_MAX} characters", field="token")
    if token and url.scheme == "http" and not _is_loopback(url.host):
        raise Invalid("http:// would send the token unencrypted: use https://", field="url")
    return token


def _validate_known_hosts(text: str) -> None:
    lines = (line for line in text.splitlines() if not line.startswith("#"))
    if not any(len(line.split()) >= _FIELDS_OF_KNOWN_HOST for line in lines):
        raise Invalid(
            "SSH needs known_hosts, with the public key of the host",
            field="known_hosts",
            hint="`ssh-keyscan HOST` prints it: compare it with the key that the host publishes",
        )


def _validated_key(key: str) -> str:
    from cryptography.exceptions import UnsupportedAlgorithm  # noqa: PLC0415 - slow
    from cryptography.hazmat.primitives import serialization  # noqa: PLC0415

    if not key:
        raise Invalid("SSH needs ssh_key, the private part of a deploy key", field="ssh_key")
    if len(key) <= _LENGTH_MAX:
        for load in (serialization.load_ssh_private_key, serialization.load_pem_private_key):
            with suppress(ValueError, TypeError, UnsupportedAlgorithm):
                load(key.encode(), None, unsafe_skip_rsa_key_validation=True)
                return key
    raise Invalid(
        "ssh_key is not a private key without a passphrase",
        field="ssh_key",
        hint="`ssh-keygen -t ed25519 -N '' -f FILE` creates one",
    )


def _is_loopback(host: str) -> bool:
    with suppress(ValueError):
        return ip_address(host).is_loopback
    return host == "localhost"
