"""Parsers that validate and normalize string settings: paths, hosts, origins and so on.

Each raises `ValueError` with the reason and the correct form. They catch the usual copy and paste
mistakes: quotes that a shell would remove, a variable that it would expand.
"""

from __future__ import annotations

import ipaddress
import os
import re
from typing import Final

from decube.kit.net.addresses import parse_address
from decube.kit.text import BYTE_ORDER_MARK
from decube.model.vault_paths import NAMESPACE_SEGMENT, vault_path_error

NODE_ID_LENGTH_MAX: Final = 253
"""The maximum length of a host name, because servers are often named after their host."""

_QUOTES: Final = {'"': '"', "'": "'", "\u201c": "\u201d", "\u2018": "\u2019"}
_MARKS: Final = ('"', "'", "\u201c", "\u201d", "\u2018", "\u2019")
_INVISIBLE: Final = f"{BYTE_ORDER_MARK}\u200b\u200e\u200f"
_VARIABLE: Final = re.compile(r"\$\{?[A-Za-z_]\w*\}?|%[A-Za-z_]\w*%")
_SCHEME: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://")
_HEADER: Final = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
_HOST: Final = re.compile(r"[^\s\"'*$(){}<>\\|,;&?#%=!/@\[\]:]+")
_HOST_LENGTH_MAX: Final = 253


def unquote(text: str) -> str:
    """Strip white space and one pair of quotes, which `docker run --env-file` keeps."""
    bare = _strip_invisible_characters(text)
    inner = bare[1:-1]
    if len(bare) > 1 and _QUOTES.get(bare[0]) == bare[-1] and bare[-1] not in inner:
        return _strip_invisible_characters(inner)
    return bare


def _strip_invisible_characters(text: str) -> str:
    while (shorter := text.strip().strip(_INVISIBLE)) != text:
        text = shorter
    return text


def read_node_id(text: str) -> str:
    """Validate a server's `node.id`."""
    if not (len(text) <= NODE_ID_LENGTH_MAX and text.isprintable()):
        raise ValueError(
            f"is not a valid name: use up to {NODE_ID_LENGTH_MAX} printable characters, like node-1"
        )
    _reject_comment(text, " # ")
    return text


def read_name(text: str) -> str:
    """Validate that a name is printable and has no trailing comment."""
    _validate_printable(text)
    _reject_comment(text, " # ")
    return text


def read_path(text: str) -> str:
    """Read the path of a file or directory; `~` becomes the home directory."""
    _validate_printable(text)
    if text.startswith(_MARKS) or text.endswith(_MARKS):
        raise ValueError(f"{text} has a quotation mark at one end: remove it")
    if scheme := _SCHEME.match(text):
        raise ValueError(f'"{text}" is a URL: write the path without {scheme[0]}')
    if variable := _VARIABLE.search(text):
        raise ValueError(f'"{text}" contains {variable[0]}, which is not replaced: write the path')
    _reject_comment(text, " #")
    if re.match(r"[A-Za-z]:[\\/]", text):
        raise ValueError(f'"{text}" is a path of Windows')
    if not text.startswith("~"):
        return text
    expanded = os.path.expanduser(text)  # noqa: PTH111 - `Path.expanduser` fails without a home
    if expanded == text:
        raise ValueError(f'"{text}": there is no home directory for ~: write the whole path')
    return expanded


def read_location(text: str) -> str:
    """Read a directory or the URL of a bucket."""
    scheme = _SCHEME.match(text)
    if scheme is None:
        return read_path(text)
    _validate_printable(text)
    if "@" in text[scheme.end() :].partition("/")[0] or "?" in text:
        # The text is not shown, because it may contain a password.
        raise ValueError(
            "the URL contains credentials or options: write only a scheme, a bucket and a prefix, "
            "like s3://bucket/prefix; the rest comes from the environment"
        )
    return text


def read_log_output(text: str) -> str:
    """Read `stdout`, `stderr`, their devices, or the path of a file."""
    name = text.lower().removeprefix("/dev/")
    return name if name in ("stdout", "stderr") else read_path(text)


def read_audit_output(text: str) -> str:
    """Read `auto`, `none`, `stdout` or its device, or the path of a file."""
    name = text.lower().removeprefix("/dev/")
    return name if name in ("auto", "none", "stdout") else read_path(text)


def read_host(text: str) -> str:
    """Read a host name or IP address without a port. IPv6 may be in brackets."""
    bare = text[1:-1] if text.startswith("[") and text.endswith("]") else text
    try:
        address = ipaddress.ip_address(bare)
    except ValueError:
        if text:
            _validate_host_name(text)
        return text
    if address.is_unspecified:
        raise ValueError(f"{bare} means all interfaces: write the name or address of one host")
    return bare


def read_certificate_name(text: str) -> str:
    """Parse a host for a certificate's SANs, which may be a wildcard such as `*.example`."""
    host = text.removeprefix("*.")
    if not host or not host.isascii():
        raise ValueError(f'"{text}" is not a host in ASCII: write other names as xn--...')
    return text.removesuffix(host) + read_host(host).rstrip(".").lower()


def _validate_host_name(text: str) -> None:
    if _SCHEME.match(text):
        raise ValueError(f'"{text}" is a URL: write only the host')
    host, colon, port = text.rpartition(":")
    if colon and port.isdecimal():
        raise ValueError(
            f'"{text}" has a port: write only the host, {host}; for mapped ports there are '
            "node.advertise_address and api.rest.advertise_address"
        )
    if not _HOST.fullmatch(text) or len(text) > _HOST_LENGTH_MAX:
        raise ValueError(f'"{text}" is not a host name')
    if re.fullmatch(r"\d+(\.\d+){3,}", text):
        raise ValueError(f'"{text}" is not a valid IP address')


def read_destination(text: str) -> str:
    """Read the `host:port` that a client connects to."""
    if not text:
        return text
    address = parse_address(text)
    if address.is_any or not address.port:
        raise ValueError(f'"{text}" is not an address to connect to: write host:port of one server')
    read_host(address.host)
    return str(address)


def read_endpoint(text: str) -> str:
    """Read the endpoint of an etcd: `host:port`, optionally with http:// or https://."""
    scheme = _SCHEME.match(text)
    bare = text[scheme.end() :] if scheme else text
    if "@" in bare:
        # The text is not shown, because it may contain a password.
        raise ValueError(
            "an endpoint contains a user: write host:port, and the user in store.username"
        )
    if scheme and scheme[0].lower() not in ("http://", "https://"):
        raise ValueError(f'"{text}" has an unknown scheme: use http:// or https://')
    read_destination(bare.removesuffix("/"))
    return text[: scheme.end()].lower() + bare if scheme else text


def read_network(text: str) -> str:
    """Read a network like `127.0.0.0/8`, or a single address."""
    try:
        return str(ipaddress.ip_network(text))
    except ValueError as error:
        raise ValueError(f'"{text}" is not a network: {error}') from error


def read_mail_server(text: str) -> str:
    """Read the URL of a mail server, `smtps://HOST` or `smtp://HOST`, with or without a port."""
    if not text:
        return text
    scheme = _SCHEME.match(text)
    bare = (text[scheme.end() :] if scheme else text).removesuffix("/")
    if "@" in bare:
        # The text is not shown, because it may contain a password.
        raise ValueError("the URL contains a user: write it in mail_username")
    if scheme is None or scheme[0].lower() not in ("smtp://", "smtps://"):
        raise ValueError(f'"{text}" is not a mail server: write it like smtps://{bare}')
    has_port = bare.rpartition(":")[2].isdecimal() and not bare.endswith("]")
    read_destination(bare if has_port else f"{bare}:25")
    return scheme[0].lower() + bare


def read_base_url(text: str) -> str:
    """Read the URL of a server: http:// or https://, a host and optionally a port."""
    if not text:
        return text
    if not re.fullmatch(r"https?://[\w.:\[\]-]+/?", text, re.ASCII):
        # The text is not shown, because it may contain a password.
        raise ValueError("write a URL like https://host:8200, without a user or a path")
    return text.removesuffix("/")


def read_vault_path(text: str) -> str:
    """Read a path of Vault."""
    if reason := vault_path_error(text.strip("/")):
        raise ValueError(f'"{text}" {reason}')
    return text.strip("/")


def read_vault_pattern(text: str) -> str:
    """Read a path of Vault that differs for each namespace."""
    # In `{namespace}-prod`, the namespace `a-prod` could own the path of the namespace `a`.
    if NAMESPACE_SEGMENT not in text.split("/"):
        raise ValueError(f'"{text}" needs {NAMESPACE_SEGMENT} as a whole segment between slashes')
    if reason := vault_path_error(text.strip("/").replace(NAMESPACE_SEGMENT, "name")):
        raise ValueError(f'"{text}" {reason}')
    return text.strip("/")


def read_issuer(text: str) -> str:
    """Read the URL of an OIDC issuer. Tokens repeat it, so it must have one spelling."""
    if not re.fullmatch(r"https?://[^\s/?#@]+(/[^\s?#]*)?", text):
        raise ValueError("it is not the URL of an issuer: write it like https://HOST/oidc")
    return text.rstrip("/")


def read_origin(text: str) -> str:
    """Read a web page's origin, which has a scheme and no path. `*` stands for any text in it."""
    bare = text.removesuffix("/")
    if "*" in bare or bare == "null":
        return bare
    scheme = _SCHEME.match(bare)
    if scheme is None:
        raise ValueError(f'"{text}" is not an origin: write it like https://{text}')
    if "/" in bare[scheme.end() :]:
        raise ValueError(f'"{text}" has a path, and an origin ends after the host and port')
    return bare.lower()


def read_header(text: str) -> str:
    """Read the name of an HTTP header."""
    if not _HEADER.fullmatch(text):
        raise ValueError(f'"{text}" is not the name of a header, like Content-Type')
    return text


def _reject_comment(text: str, mark: str) -> None:
    """Reject a trailing comment, which env files do not support."""
    if mark in text:
        raise ValueError(f'"{text}" contains a comment: put the comment on its own line')


def _validate_printable(text: str) -> None:
    for char in text:
        if not char.isprintable():
            raise ValueError(f"contains an invisible character (U+{ord(char):04X}): remove it")


def read_secret_id(text: str) -> str:
    """Validate the id of a secret or key, or the word `keyring`."""
    if not re.fullmatch(r"[0-9a-f]{8}|keyring", text):
        raise ValueError("expected the id that the failed start names, like 5f0c1d2e")
    return text
