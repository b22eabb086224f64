"""Tells from the status of nodes which version of an image each has."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.cri.image_names import repository_of, stored_name
from decube.kube.nodes import is_simulated
from decube.kube.pods import init_and_regular_containers

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import Container, ContainerImage, Node, Pod


def find_image(node: Node, image: str) -> ContainerImage | None:
    """Return what a node reports about an image, if it has it."""
    name, entries = stored_name(image), node.get("status", {}).get("images") or ()
    return next((entry for entry in entries if name in (entry.get("names") or ())), None)


def versions_on(node: Node, image: str) -> set[str]:
    """Return the versions of an image on a node: none if it lacks the image."""
    if (entry := find_image(node, image)) is None:
        return {"simulated"} if is_simulated(node) else set()
    return versions_of(image, entry.get("names") or (), entry.get("sizeBytes", 0))


def versions_of(image: str, names: Iterable[str], size_bytes: int) -> set[str]:
    """Return the digests among an image's names. For one from an archive, its size must do."""
    prefix = f"{repository_of(image)}@"
    return {name for name in names if name.startswith(prefix)} or {f"{size_bytes} bytes"}


def can_continue_on(pod: Pod, old: Node, new: Node) -> bool:
    """Return False if a new node cannot get one of a pod's images, or has another version of it."""
    containers = init_and_regular_containers(pod["spec"])
    return all(_can_keep_version(container, old, new) for container in containers)


def _can_keep_version(container: Container, old: Node, new: Node) -> bool:
    policy, image = container.get("imagePullPolicy"), container.get("image", "")
    if policy == "Always":
        return True
    if not (found := versions_on(new, image)):
        return policy != "Never"
    running = versions_on(old, image)
    return not running or not running.isdisjoint(found)
