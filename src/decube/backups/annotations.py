"""The annotations with which pods and claims control their backups."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from collections.abc import Mapping

_PREFIX: Final = "backups.decube.io/"
BEFORE: Final = _PREFIX + "before"
AFTER: Final = _PREFIX + "after"
CONTAINER: Final = _PREFIX + "container"
TIMEOUT: Final = _PREFIX + "timeout"
PAUSE_LIMIT: Final = _PREFIX + "pause-limit"
FREEZE_LIMIT: Final = _PREFIX + "freeze-limit"
"""Of a pod or a claim: how long a backup may freeze the pods."""
FROM: Final = _PREFIX + "from"
"""Of a pod: `VOLUME/DIRECTORY,...`, directories that stand for their volumes."""
EXCLUDE_VOLUMES: Final = protocol.EXCLUDE_VOLUMES
"""Of a pod: the names of volumes, and the paths of `VOLUME`s, that need no backup."""
VERIFY: Final = _PREFIX + "verify"
"""Of a pod: "false" if it cannot become ready in the scratch copy of `verify --restore`."""
OF_PODS: Final = (
    VERIFY,
    BEFORE,
    AFTER,
    CONTAINER,
    TIMEOUT,
    PAUSE_LIMIT,
    FREEZE_LIMIT,
    FROM,
    EXCLUDE_VOLUMES,
)
EXCLUDE: Final = _PREFIX + "exclude"
"""Of a claim or a namespace: "true" if it needs no backup."""
RESTORE: Final = _PREFIX + "restore"
"""Of a claim: the restore that created it."""
IDLE_COPY: Final = _PREFIX + "idle-copy"
"""Of a namespace: it is a restored copy, and has `EXCLUDE` only until it runs."""
VERIFICATION: Final = _PREFIX + "verification"
"""Of a scratch namespace: `NAMESPACE/ID` of its verification."""


def is_backup_annotation(name: str) -> bool:
    """Return whether an annotation has the prefix of backups, also with a mistake after it."""
    return name.startswith(_PREFIX)


def is_included_in_all(namespace: Mapping[str, Any]) -> bool:
    """Return whether a backup of all namespaces includes this one."""
    metadata = namespace["metadata"]
    is_excluded = (metadata.get("annotations") or {}).get(EXCLUDE) == "true"
    is_generated = metadata["name"] in ("kube-public", "kube-node-lease")
    return not (is_excluded or is_generated or "deletionTimestamp" in metadata)
