"""What the controller and the agents know about attaching CSI volumes to nodes."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object


def must_attach(driver: Object | None) -> bool:
    """Return whether the volumes of a driver are attached to a node before they are mounted."""
    return driver is None or driver["spec"].get("attachRequired") is not False


def attachment_name(source: Object, node: str) -> str:
    """Return the name of the VolumeAttachment of a volume and a node."""
    text = f"{source['volumeHandle']}{source['driver']}{node}"
    return f"csi-{sha256(text.encode()).hexdigest()}"


def name_in_use(handle: str, driver: str) -> str:
    """Return how the status of a node names a mounted volume."""
    return f"kubernetes.io/csi/{driver}^{handle}"
