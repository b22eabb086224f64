"""Reads the credentials in Docker's `config.json` like the kubelet's `credentialprovider`."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, NamedTuple

from decube.cri.image_names import DOCKER_HUB, repository_of
from decube.cri.types import RegistryAuth
from decube.kit.documents.go_base64 import decode_base64
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping


class _Repository(NamedTuple):
    """An image repository, or a pattern for one: a host glob and a path prefix."""

    host: str
    port: str
    path: str

    def matches(self, other: _Repository) -> bool:
        """Return whether this pattern matches a repository, like `URLsMatch`."""
        patterns, labels = self.host.split("."), other.host.split(".")
        return (
            self.port == other.port
            and other.path.startswith(self.path)
            and len(patterns) == len(labels)
            and all(map(fnmatchcase, labels, patterns, strict=False))
        )


def find_credentials(secrets: Iterable[Mapping[str, str]], image: str) -> list[RegistryAuth]:
    """Return an image's credentials, the most specific first, like `BasicDockerKeyring`.

    `secrets` has the `data` of pull Secrets. Malformed entries are skipped.
    """
    keyring = [
        (_parse_key(key), entry) for data in secrets for key, entry in _read_entries(data).items()
    ]
    keyring.sort(key=lambda item: item[0], reverse=True)  # `*` sorts before any name.
    repository = _parse_repository(repository_of(image))
    matching = (entry for pattern, entry in keyring if pattern.matches(repository))
    return list(dict.fromkeys(auth for entry in matching for auth in _read_credentials(entry)))


def decode_auth(encoded: str) -> tuple[str, str]:
    """Return the user and password in an `auth` field, with or without padding.

    Raises `ValueError`.
    """
    letters = "".join(encoded.split()).rstrip("=")
    username, password = decode_base64(letters + "=" * (-len(letters) % 4)).decode().split(":", 1)
    return username, password


def _read_entries(data: Mapping[str, str]) -> Mapping[str, Any]:
    entries = None
    with suppress(ValueError, RecursionError):
        if encoded := data.get(".dockerconfigjson"):
            entries = _fields_of(_decode_json(encoded)).get("auths")
        elif encoded := data.get(".dockercfg"):
            entries = _decode_json(encoded)
    return entries if isinstance(entries, dict) else {}


def _decode_json(encoded: str) -> object:
    """Decode a value of a Secret. Like Go, accept text that is not valid UTF-8."""
    return json.loads(decode(decode_base64(encoded), errors="replace"))


def _fields_of(value: object) -> dict[str, Any]:
    """Return an object's fields by their names in lower case: Go ignores the case."""
    items = value.items() if isinstance(value, dict) else ()
    return {name.lower(): field for name, field in items if field is not None}


def _read_credentials(entry: object) -> Iterator[RegistryAuth]:
    """Yield what an entry offers: Docker prefers a token, and the kubelet `auth` to `username`."""
    fields = {
        name: str(value).encode(errors="replace").decode()
        for name, value in _fields_of(entry).items()
    }
    if token := fields.get("identitytoken"):
        yield RegistryAuth(identity_token=token)
    if token := fields.get("registrytoken"):
        yield RegistryAuth(registry_token=token)
    if encoded := fields.get("auth"):
        try:
            username, password = decode_auth(encoded)
        except ValueError:
            username = password = ""
        # The runtime reads what has no user or is not UTF-8, and reports what is invalid.
        yield RegistryAuth(username=username, password=password, auth="" if username else encoded)
    if username := fields.get("username", ""):
        yield RegistryAuth(username=username, password=fields.get("password", ""))


def _parse_key(key: str) -> _Repository:
    """Parse a key such as `https://index.docker.io/v1/`, ignoring its API version."""
    pattern = _parse_repository(re.sub(r"^(?:https?://)?(?:[^/]*@)?|[?#].*", "", key.strip()))
    return pattern._replace(path=re.sub(r"^v[12](?:/|$)", "", pattern.path))


def _parse_repository(name: str) -> _Repository:
    address, _, path = name.partition("/")
    host, colon, port = address.rpartition(":")
    if not colon or address.endswith("]"):
        host, port = address, ""
    if host.endswith(f".{DOCKER_HUB}"):
        host = DOCKER_HUB
    return _Repository(host.strip("[]"), port, path)
