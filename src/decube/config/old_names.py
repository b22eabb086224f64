"""The settings of 0.7.0 and 0.8.0 that were renamed or removed.

The server rejects them with their new name. An upgrade rewrites them: `installation.old_settings`.
"""

from __future__ import annotations

from typing import Final

from decube.config.keys import variable_of
from decube.config.sections.notifications import NotificationSettings

OLD_SECTION: Final = "jobs.notifications"
RENAMED: Final = {
    f"{OLD_SECTION}.{name}": f"notifications.{name}"
    for name in NotificationSettings.__struct_fields__
}
REMOVED: Final = (
    "snapshot.anonymous_count_max",
    "snapshot.anonymous_bytes_max",
    "snapshot.anonymous_retention",
)


def hint_for_old_name(name: str) -> str:
    """Return what to do about an old key, section or variable; "" for any other name."""
    for old, new in {OLD_SECTION: "notifications", **RENAMED}.items():
        if name == old:
            return f"; rename it to {new}"
        if name == variable_of(old):
            return f"; rename it to {variable_of(new)}"
    if name in REMOVED or name in map(variable_of, REMOVED):
        return "; delete it: in guarded mode, every new snapshot needs a token"
    return ""
