"""The annotations with which pods and claims control their backups."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

_PREFIX: Final = "backups.decube.io/"
BEFORE: Final = _PREFIX + "before"
AFTER: Final = _PREFIX + "after"
CONTAINER: Final = _PREFIX + "container"
TIMEOUT: Final = _PREFIX + "timeout"
PAUSE_LIMIT: Final = _PREFIX + "pause-limit"
FROM: Final = _PREFIX + "from"
"""Of a pod: `VOLUME/DIRECTORY,...`, directories that stand for their volumes."""
EXCLUDE_VOLUMES: Final = _PREFIX + "exclude-volumes"
"""Of a pod: the names of volumes that need no backup."""
OF_PODS: Final = (BEFORE, AFTER, CONTAINER, TIMEOUT, PAUSE_LIMIT, FROM, EXCLUDE_VOLUMES)
EXCLUDE: Final = _PREFIX + "exclude"
"""Of a claim or a namespace: "true" if it needs no backup."""
RESTORE: Final = _PREFIX + "restore"
"""Of a claim: the restore that created it."""


def is_backup_annotation(name: str) -> bool:
    """Return whether an annotation has the prefix of backups, also with a mistake after it."""
    return name.startswith(_PREFIX)


def is_included_in_all(namespace: Mapping[str, Any]) -> bool:
    """Return whether a backup of all namespaces includes this one."""
    metadata = namespace["metadata"]
    is_excluded = (metadata.get("annotations") or {}).get(EXCLUDE) == "true"
    is_generated = metadata["name"] in ("kube-public", "kube-node-lease")
    return not (is_excluded or is_generated or "deletionTimestamp" in metadata)
