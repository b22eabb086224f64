"""The marks of the two kinds of temporary pods that the leader creates for applications.

Anybody who may create a pod can set them, so neither grants anything.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.metadata import annotations_of, labels_of

if TYPE_CHECKING:
    from decube.kube.api import Pod

SURGE: Final = "decube.io/surge"
"""An annotation. A ReplicaSet tolerates one such pod beyond its replicas."""
PREFETCH: Final = "decube.io/prefetch"
"""A label with the uid of a ReplicaSet. The node only pulls the pod's image, and runs nothing.

The pod then succeeds. If its status has the reason `NOT_PULLED`, the message says why.
"""
IMAGE_BYTES: Final = "decube.io/image-bytes"
"""An annotation of such a pod: the size of its image on another node, if that is known."""
NOT_PULLED: Final = "ImageNotPulled"


def is_surge(pod: Pod) -> bool:
    """Return whether a pod is to take the place of a replica on another node."""
    return SURGE in annotations_of(pod)


def is_prefetch(pod: Pod) -> bool:
    """Return whether a pod only asks its node to pull an image."""
    return PREFETCH in labels_of(pod)
