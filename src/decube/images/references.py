"""The references of the cluster's images: `decube.internal/NAMESPACE/NAME[:TAG]@DIGEST`.

The host is never resolved. Only the namespace and the digest select an image, so no push can change
what a reference means.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

REGISTRY: Final = "decube.internal"
IMAGES_PATH: Final = "/decube/v1/images/"
"""On the port of the Kubernetes API."""
DIGEST: Final = r"sha256:[0-9a-f]{64}"
_COMPONENT: Final = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_NAME: Final = rf"{_COMPONENT}(?:/{_COMPONENT})*(?::\w[\w.-]{{0,127}})?"
_NAME_LENGTH_MAX: Final = 160
_PREFIX: Final = f"{REGISTRY}/"
_REFERENCE: Final = re.compile(
    rf"{re.escape(_PREFIX)}([a-z0-9-]{{1,63}})/[\w./:-]{{1,{_NAME_LENGTH_MAX}}}@({DIGEST})".encode()
)


def validate_name(name: str) -> str:
    """Return the name of an image within its namespace, like `web:1`. Raises `Invalid`."""
    if len(name) > _NAME_LENGTH_MAX or not re.fullmatch(_NAME, name, re.ASCII):
        raise Invalid(
            f'"{name[:_NAME_LENGTH_MAX]}" is not the name of an image: use at most '
            f"{_NAME_LENGTH_MAX} lower-case letters, digits and separators, like web or web:1.2",
            field="name",
        )
    return name


def format_reference(namespace: str, name: str, digest: str) -> str:
    """Return what a pod names as its `image`."""
    return f"{_PREFIX}{namespace}/{name}@{digest}"


def is_cluster_image(image: str) -> bool:
    """Return whether an image's name has the host of the cluster's images."""
    return image.startswith(_PREFIX)


def find_references(content: bytes) -> set[tuple[str, str]]:
    """Return the namespace and digest of each reference in a text, such as a stored object."""
    return {
        (namespace.decode(), digest.decode()) for namespace, digest in _REFERENCE.findall(content)
    }


def move_references(content: bytes, source: str, target: str, digests: Mapping[str, str]) -> bytes:
    """Return a text in which some images of `source` are those of `target`, with new `digests`."""

    def move(found: re.Match[bytes]) -> bytes:
        namespace, digest = found[1].decode(), found[2].decode()
        if namespace != source or digest not in digests:
            return found[0]
        name = content[found.end(1) + 1 : found.start(2) - 1].decode()
        return format_reference(target, name, digests[digest]).encode()

    return _REFERENCE.sub(move, content)


def owning_namespaces(names: Iterable[str]) -> set[str]:
    """Return the namespaces that own an image with these names; none for a registry's image."""
    return {name.split("/")[1] for name in names if is_cluster_image(name)}
