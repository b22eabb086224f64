"""Deleted local volumes, which their node keeps for some days, so that a user can undelete them.

The claim and its PersistentVolume go away as in Kubernetes. Only the node knows a deleted volume,
so no restore of the store can lose or purge one. A PersistentVolume with its name takes it back.

    claim deleted -> `DELETION` on its volume -> the agent sets the directory aside -> purged
"""

from typing import Final

KEEP_DAYS: Final = 7
KEEP_S: Final = KEEP_DAYS * 24 * 3600.0
UNDELETE_FOR: Final = "volumes.decube.io/undelete-for"
"""The annotation of a claim or its volume that shortens `KEEP_S`. With `0s`, nothing is kept."""
DELETION: Final = "volumes.decube.io/deletion"
"""The annotation of a volume whose claim a user has deleted: a `ClaimDeletion`.

Agents that would erase the files do not know it, so they wait for their upgrade.
"""
DELETED_COUNT: Final = "volumes.decube.io/deleted-volumes"
"""The annotation of a Node with the number of its deleted volumes. Only such nodes are asked."""
UNDELETER: Final = "system:decube:volume-undeleter"
"""The user that switches a claim to an undeleted volume."""
AGENT_TASK: Final = "deleted-volumes"
"""The kind of the requests with which a server asks an agent."""
DELETED_VOLUMES_PATH: Final = "/decube/v1/deleted-volumes/"
