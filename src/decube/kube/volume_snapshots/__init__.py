"""Kubernetes' VolumeSnapshots, for the volumes of the built-in provisioner.

The objects, names and finalizers are those of external-snapshotter, so its controller can run too.

    VolumeSnapshot -> VolumeSnapshotContent -> the leader asks the node's agent -> readyToUse

A node deletes a snapshot only for the deletion of its content, never because that is absent.
"""

from typing import Final

GROUP: Final = "snapshot.storage.k8s.io"
API_VERSION: Final = f"{GROUP}/v1"
SNAPSHOTS: Final = "volumesnapshots"
CONTENTS: Final = "volumesnapshotcontents"
CLASSES: Final = "volumesnapshotclasses"
LOCAL_CLASS: Final = "local"
"""The VolumeSnapshotClass that is created when the first snapshot needs it."""
IS_DEFAULT_CLASS: Final = "snapshot.storage.kubernetes.io/is-default-class"
SNAPSHOT_FINALIZERS: Final = (
    "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection",
    "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection",
)
CONTENT_FINALIZER: Final = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"
CLAIM_FINALIZER: Final = "snapshot.storage.kubernetes.io/pvc-as-source-protection"
SNAPSHOT_COUNT: Final = "volumes.decube.io/snapshots"
"""The annotation of a Node with the number of its snapshots. Only such nodes are asked."""
AGENT_TASK: Final = "volume-snapshots"
"""The kind of the requests with which the leader asks an agent; see `messages.py`."""
FOUND_ON_NODE: Final = "volumes.decube.io/found-on-node"
"""The annotation of a content that was created for a node's snapshot: its former owner's uid."""
