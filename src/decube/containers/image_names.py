"""Normalizes image references as container runtimes do."""

from __future__ import annotations

import re
from typing import Final

from decube.kit.errors import Invalid

DOCKER_HUB: Final = "docker.io"
_FULL_REFERENCE: Final = re.compile(r"[\w.:-]+(?:/[a-z0-9._-]+)+:\w[\w.-]{0,127}", re.ASCII)


def full_name(name: str) -> str:
    """Return a name with its registry and tag: `busybox` is `docker.io/library/busybox:latest`."""
    first, slash, _ = name.partition("/")
    if not slash:
        name = f"{DOCKER_HUB}/library/{name}"
    elif not ("." in first or ":" in first or first == "localhost"):
        name = f"{DOCKER_HUB}/{name}"
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def registry_of(name: str) -> str:
    """Return the host of an image's registry."""
    return full_name(name).partition("/")[0]


def repository_of(name: str) -> str:
    """Return an image's full name without its tag and digest."""
    return full_name(name.partition("@")[0]).rpartition(":")[0]


def validated_full_name(name: str) -> str:
    """Return the full reference for a locally built image. Raises `Invalid`."""
    reference = full_name(name)
    if not _FULL_REFERENCE.fullmatch(reference):
        message = f'"{name}" is not the name of an image: use lower case, such as localhost/web:1'
        raise Invalid(message, field="name")
    return reference


def pull_failure_reason(message: str) -> str:
    """Return containerd's error for a failed pull, without the prefixes that repeat the image."""
    return re.sub(r'failed to (?:pull and unpack image|resolve reference) "[^"]*": ', "", message)
