"""Where the pages and sections are that the manual and the messages of releases name.

Stored conditions and the commands of other machines still print these names.
"""

from __future__ import annotations

from typing import Final

FORMER_NAMES: Final = {
    "all-machines": "upgrade#all-machines-at-once",
    "backup#etcd-was-emptied-or-restored": "snapshots#etcd-was-emptied-or-restored",
    "compose#unnamed-volumes": "application-reference#unnamed-volumes",
    "default-backups": "backup#the-default-schedule",
    "deploy": "custom-installation",
    "upgrade-from-039e062e": "older-versions",
    "upgrade-from-a9347073": "older-versions",
    "upgrade-from-f73360d": "older-versions",
}


def current_name(name: str) -> tuple[str, str]:
    """Return the page and the anchor that `PAGE` or `PAGE#SECTION` means."""
    page, _, anchor = FORMER_NAMES.get(name, name).partition("#")
    if page in FORMER_NAMES:
        return FORMER_NAMES[page].partition("#")[0], anchor
    return page, anchor
