"""Reads `registries.yaml`, which has the format of k3s.

    mirrors:
      docker.io:
        endpoint: [https://mirror.example.com]
    configs:
      mirror.example.com:
        auth: {username: shop, password: secret}
        tls: {ca_file: mirror-ca.pem}

A typo can put a password anywhere in the file. So errors name only known fields and valid hosts,
and give the line of everything else.
"""

from __future__ import annotations

import re
import ssl
from typing import TYPE_CHECKING, Final

from decube.cri.registries.docker_config import decode_auth
from decube.cri.registries.settings import (
    ANY_REGISTRY,
    Endpoint,
    RegistrySettings,
    TlsSettings,
    canonical_host,
)
from decube.cri.types import RegistryAuth
from decube.kit.documents.yaml_reader import SCALARS, Scalar, YamlError, parse_document
from decube.kit.errors import Invalid, system_reason
from decube.kit.text import FALSE_SPELLINGS, TRUE_SPELLINGS, read_text

if TYPE_CHECKING:
    from pathlib import Path

_HOST: Final = r"(?:[a-z0-9](?:[a-z0-9._-]*[a-z0-9])?|\[[0-9a-f:]+\])(?::\d{1,5})?"
_URL: Final = re.compile(rf"(?:(https?)://)?({_HOST})((?:/[\w.~-]+)*)/?", re.IGNORECASE | re.ASCII)
_LOOPBACK: Final = re.compile(r"(localhost|127[\d.]+|\[::1\])(:(?!443$)\d+)?")
_AUTH_FIELDS: Final = ("username", "password", "auth", "identity_token", "identitytoken", "token")
_TLS_FILES: Final = ("ca_file", "cert_file", "key_file")


def read_registry_settings(file: Path) -> RegistrySettings:
    """Read the file, and check the certificates that it names. It is optional. Raises `Invalid`."""
    try:
        return _parse_settings(parse_document(read_text(file), SCALARS), file.absolute().parent)
    except FileNotFoundError:
        return RegistrySettings()
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
    except YamlError as error:
        advice = "indent with spaces, write each key once, and put passwords in quotes"
        raise Invalid(f"{file} is not valid YAML{error.position}: {advice}") from None
    except ValueError as error:
        raise Invalid(f"{file}: {error}") from None


def _parse_settings(document: object, directory: Path) -> RegistrySettings:
    sections = _read_fields(document, "the file", ("mirrors", "configs"))
    mirrors = {
        registry: _parse_mirror(entry, f"mirrors.{registry}")
        for registry, entry in _read_hosts(sections.get("mirrors"), "mirrors").items()
    }
    tls, auths = {}, {}
    for host, entry in _read_hosts(sections.get("configs"), "configs").items():
        fields = _read_fields(entry, f"configs.{host}", ("auth", "tls"))
        if "tls" in fields:
            tls[host] = _parse_tls(fields["tls"], f"configs.{host}.tls", directory)
        if "auth" in fields:
            if host == ANY_REGISTRY:
                raise ValueError("configs.*.auth would be sent to every registry: name the host")
            auths[host] = _parse_auth(fields["auth"], f"configs.{host}.auth")
    return RegistrySettings(mirrors, tls, auths)


def _parse_mirror(value: object, path: str) -> tuple[Endpoint, ...]:
    if isinstance(value, dict) and value.get("rewrite"):
        raise ValueError(
            f"{path}.rewrite needs the containerd of k3s: put the prefix in the endpoint, like "
            "https://mirror.example.com/v2/PREFIX"
        )
    urls = _read_fields(value, path, ("endpoint", "rewrite")).get("endpoint", [])
    endpoints = []
    for url in urls if isinstance(urls, list) else [urls]:
        if not (match := _URL.fullmatch(url) if isinstance(url, str) else None):
            raise ValueError(
                f"{path}.endpoint{_line_of(url)} is not a URL like https://mirror.example.com:5000;"
                " credentials belong in configs"
            )
        host = match[2].lower()
        scheme = match[1] or ("http" if _LOOPBACK.fullmatch(host) else "https")
        endpoints.append(Endpoint(scheme.lower(), host, match[3]))
    return tuple(dict.fromkeys(endpoints))


def _parse_auth(value: object, path: str) -> RegistryAuth:
    texts = _read_texts(value, path, _AUTH_FIELDS)
    username, password = texts.get("username", ""), texts.get("password", "")
    identity_token = texts.get("identity_token") or texts.get("identitytoken") or texts.get("token")
    if "auth" in texts and not username:
        try:
            username, password = decode_auth(texts["auth"])
        except ValueError:
            raise ValueError(f"{path}.auth is not USER:PASSWORD in base64") from None
    if bool(username) != bool(password) or not (username or identity_token):
        raise ValueError(f"{path} needs username and password, or auth, or identity_token")
    return RegistryAuth(username=username, password=password, identity_token=identity_token or "")


def _parse_tls(value: object, path: str, directory: Path) -> TlsSettings:
    texts = _read_texts(value, path, (*_TLS_FILES, "insecure_skip_verify"))
    is_insecure = texts.get("insecure_skip_verify", "false").lower()
    if is_insecure not in (*TRUE_SPELLINGS, *FALSE_SPELLINGS):
        raise ValueError(f"{path}.insecure_skip_verify must be true or false")
    ca, cert, key = (str(directory / texts[name]) if name in texts else "" for name in _TLS_FILES)
    if bool(cert) != bool(key):
        raise ValueError(f"{path}: cert_file and key_file go together: set both or none")
    context, subject = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "ca_file"
    try:
        if ca:
            context.load_verify_locations(ca)
        subject = "cert_file with key_file"
        if cert:
            context.load_cert_chain(cert, key, password="")  # Never ask for one on a terminal.
    except ssl.SSLError:
        raise ValueError(f"{path}.{subject} is not a usable certificate in PEM") from None
    except OSError as error:
        raise ValueError(f"cannot read {path}.{subject}: {system_reason(error)}") from None
    return TlsSettings(ca, cert, key, is_insecure in TRUE_SPELLINGS)


def _read_hosts(value: object, path: str) -> dict[str, object]:
    """Return a map whose keys are hosts. As in Docker's file, a key can be a URL."""
    entries: dict[str, object] = {}
    for key, entry in _read_map(value, path).items():
        match = _URL.fullmatch(key)
        if key != ANY_REGISTRY and not (match and match[3] in ("", "/v1", "/v2")):
            raise ValueError(f'a key of {path}{_line_of(key)} is not HOST, HOST:PORT or "*"')
        host = canonical_host(match[2].lower()) if match else ANY_REGISTRY
        if host in entries:
            raise ValueError(f"{path} has {host} twice{_line_of(key)}")
        entries[host] = entry
    return entries


def _read_texts(value: object, path: str, names: tuple[str, ...]) -> dict[str, str]:
    """Return the fields that are not empty, exactly as they were typed."""
    texts = {}
    for name, text in _read_fields(value, path, names).items():
        if not isinstance(text, Scalar) or text.tag.startswith("!"):
            raise ValueError(f"{path}.{name} must be a string: put it in quotes")
        if text:
            texts[name] = str(text)
    return texts


def _read_fields(value: object, path: str, names: tuple[str, ...]) -> dict[str, object]:
    fields = _read_map(value, path)
    for name in fields:
        if name not in names:
            known = ", ".join(names)
            raise ValueError(f"{path} has an unknown field{_line_of(name)}: use {known}")
    return {name: entry for name, entry in fields.items() if entry is not None}


def _read_map(value: object, path: str) -> dict[str, object]:
    if value is not None and not isinstance(value, dict):
        raise ValueError(f"{path}{_line_of(value)} must be a map, with a space after each colon")
    return value or {}


def _line_of(value: object) -> str:
    return f" in line {value.line}" if isinstance(value, Scalar) else ""
