"""Validates and normalizes image references, like Go's `distribution/reference`."""

from __future__ import annotations

import re
from typing import Final

from decube.kit.errors import Invalid

DOCKER_HUB: Final = "docker.io"
_LABEL: Final = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_PATH_COMPONENT: Final = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
REFERENCE: Final = re.compile(
    rf"(?:(?:{_LABEL}(?:\.{_LABEL})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?/)?"
    rf"{_PATH_COMPONENT}(?:/{_PATH_COMPONENT})*"
    r"(?::(?P<tag>\w[\w.-]{0,127}))?"
    r"(?P<digest>@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?",
    re.ASCII,
)
"""Registry, repository, tag and digest, like `ReferenceRegexp`."""


def full_name(name: str) -> str:
    """Return a name with its registry and tag: `busybox` is `docker.io/library/busybox:latest`."""
    registry, slash, path = name.partition("/")
    if not slash or not ("." in registry or ":" in registry or registry == "localhost"):
        registry, path = DOCKER_HUB, name
    if registry in (DOCKER_HUB, f"index.{DOCKER_HUB}"):
        name = f"{DOCKER_HUB}/{path}" if "/" in path else f"{DOCKER_HUB}/library/{path}"
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def registry_of(name: str) -> str:
    """Return the host of an image's registry."""
    return full_name(name).partition("/")[0]


def repository_of(name: str) -> str:
    """Return an image's full name without its tag and digest."""
    return full_name(name.partition("@")[0]).rpartition(":")[0]


def stored_name(name: str) -> str:
    """Return the name under which a runtime lists an image. A digest replaces the tag."""
    _, _, digest = name.partition("@")
    return f"{repository_of(name)}@{digest}" if digest else full_name(name)


def validated_full_name(name: str) -> str:
    """Return the full reference for a locally built image. Raises `Invalid`."""
    reference = full_name(name)
    if not (match := REFERENCE.fullmatch(reference)) or match["digest"]:
        message = f'"{name}" is not the name of an image: use lower case, such as localhost/web:1'
        raise Invalid(message, field="name")
    return reference


def pull_failure_reason(message: str) -> str:
    """Return containerd's error for a failed pull, without the prefixes that repeat the image."""
    return re.sub(r'failed to (?:pull and unpack image|resolve reference) "[^"]*": ', "", message)
