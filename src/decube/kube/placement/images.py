"""Tells from the status of nodes which version of an image each has."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.cri.image_names import repository_of, stored_name
from decube.kube.nodes import is_simulated

if TYPE_CHECKING:
    from decube.kube.api import Container, ContainerImage, Node


def find_image(node: Node, image: str) -> ContainerImage | None:
    """Return what a node reports about an image, if it has it."""
    name, entries = stored_name(image), node.get("status", {}).get("images") or ()
    return next((entry for entry in entries if name in (entry.get("names") or ())), None)


def versions_on(node: Node, image: str) -> set[str]:
    """Return the digests of an image on a node. For one from an archive, its size must do."""
    if (entry := find_image(node, image)) is None:
        return {"simulated"} if is_simulated(node) else set()
    prefix = f"{repository_of(image)}@"
    digests = {name for name in entry.get("names") or () if name.startswith(prefix)}
    return digests or {f"{entry.get('sizeBytes')} bytes"}


def can_continue_on(container: Container, old: Node, new: Node) -> bool:
    """Return False if a new node cannot get a container's image, or has another version of it."""
    policy, image = container.get("imagePullPolicy"), container.get("image", "")
    if policy == "Always":
        return True
    if not (found := versions_on(new, image)):
        return policy != "Never"
    running = versions_on(old, image)
    return not running or not running.isdisjoint(found)
